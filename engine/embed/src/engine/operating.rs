//! The members of the cluster and the leaders of its groups, through the library: the same on every node, as every request finds
//! its leader.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::handshake::Address;
use raft::{GroupId, NodeId};

use crate::engine::Engine;
use crate::error::{AddMemberError, MembersError, RemoveMemberError, TransferError, UpgradeError};
use client::link::Link;
use machine::call::completion::Completion;
use node::base::level::Level;
use node::members::{Ask, Command, Member, Members, Verdict};
use node::observe::metrics::{self, Metric};
use node::observe::status::EngineStatus;
use node::request::CallAnswer;
use node::request::control::{Control, ControlAnswer, OLDER_LEADER, version_in_answer};
use node::request::{Kind, Outcome};

/// How long the rise of a version may take, through an election.
const RAISE_WITHIN: Duration = Duration::from_secs(10);

type Answer = Option<CallAnswer>;

impl Engine {
    /// Adds node `node`, whose shard 0 listens for peers at `peer`. It is to be started with an empty data directory
    /// and a list of peers that has some members and itself; it then gets all data, and a vote in every group, while
    /// the cluster goes on serving. `Ok` says that the cluster has taken it down, durably, and will go on with it after
    /// any crash; [`Engine::members`] shows how far it is. To add a node that joins already changes nothing.
    ///
    /// # Errors
    /// See [`AddMemberError`].
    pub fn add_member(
        &self,
        node: u16,
        peer: SocketAddr,
    ) -> impl Future<Output = Result<(), AddMemberError>> + Send + use<> {
        self.add_member_named(node, &SocketAddr::new(peer.ip(), peer.port()).to_string())
    }

    /// [`Engine::add_member`] with a host name, as `host:port`.
    ///
    /// # Errors
    /// As [`Engine::add_member`].
    pub fn add_member_named(
        &self,
        node: u16,
        peer: &str,
    ) -> impl Future<Output = Result<(), AddMemberError>> + Send + use<> {
        let asked = self.ask_to_add(node, peer);
        async move { added(NodeId(node), asked?.await) }
    }

    /// [`Engine::add_member`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::add_member`].
    pub fn add_member_blocking(&self, node: u16, peer: SocketAddr) -> Result<(), AddMemberError> {
        client::wait(self.add_member(node, peer))
    }

    fn ask_to_add(&self, node: u16, peer: &str) -> Result<Completion<CallAnswer>, AddMemberError> {
        let peer: Address = peer.parse().map_err(|_| AddMemberError::Impossible)?;
        if node == 0
            || peer.port() == 0
            || peer.host().parse().is_ok_and(|ip: std::net::IpAddr| ip.is_unspecified())
        {
            return Err(AddMemberError::Impossible);
        }
        if self.is_solitary {
            return Err(AddMemberError::NoPort);
        }
        let command = Command::Add { node: NodeId(node), peer };
        Ok(self.link.ask(GroupId(0), Kind::Write, command.encode()))
    }

    /// Removes node `node`: it leaves every group, hands over what it leads, and ends once it hears that it is out.
    /// Its data directory is refused from then on; the same id may be added again with an empty one. `Ok` says that
    /// the cluster has taken it down, durably. To remove a node that is leaving already changes nothing.
    ///
    /// # Errors
    /// See [`RemoveMemberError`].
    pub fn remove_member(
        &self,
        node: u16,
    ) -> impl Future<Output = Result<(), RemoveMemberError>> + Send + use<> {
        let asked = self.ask_to_remove(node);
        async move { removed(NodeId(node), asked.await) }
    }

    /// [`Engine::remove_member`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::remove_member`].
    pub fn remove_member_blocking(&self, node: u16) -> Result<(), RemoveMemberError> {
        removed(NodeId(node), self.ask_to_remove(node).wait())
    }

    fn ask_to_remove(&self, node: u16) -> Completion<CallAnswer> {
        self.link.ask(GroupId(0), Kind::Write, Command::Remove { node: NodeId(node) }.encode())
    }

    /// The nodes of the cluster, linearizably: every change acknowledged before the call is in it.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub fn members(&self) -> impl Future<Output = Result<Vec<Member>, MembersError>> + Send + use<> {
        let asked = self.link.ask(GroupId(0), Kind::Read, Ask::List.encode());
        async move { listed(asked.await) }
    }

    /// [`Engine::members`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::members`].
    pub fn members_blocking(&self) -> Result<Vec<Member>, MembersError> {
        let asked = self.link.ask(GroupId(0), Kind::Read, Ask::List.encode());
        listed(asked.wait())
    }

    /// Has the leader of `group` hand over to node `to` (thesis 3.10): it waits until that one has caught up and then
    /// lets it campaign. `Ok` says that this has begun, or that `to` leads already; [`Engine::leader`] tells when it is
    /// done. That takes one round trip and one election, or up to a minute if `to` has just started and must apply its log
    /// first. It never happens if `to` fails meanwhile.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub fn transfer_leader(
        &self,
        group: GroupId,
        to: u16,
    ) -> impl Future<Output = Result<(), TransferError>> + Send + use<> {
        let asked = self.ask_to_transfer(group, to);
        async move { handed_over(NodeId(to), asked?.await) }
    }

    /// [`Engine::transfer_leader`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::transfer_leader`].
    pub fn transfer_leader_blocking(&self, group: GroupId, to: u16) -> Result<(), TransferError> {
        handed_over(NodeId(to), self.ask_to_transfer(group, to)?.wait())
    }

    fn ask_to_transfer(&self, group: GroupId, to: u16) -> Result<Completion<CallAnswer>, TransferError> {
        if !self.running.directory.table().has(group) {
            return Err(TransferError::NoSuchGroup(group));
        }
        Ok(self.link.ask(group, Kind::Control, Control::Transfer(NodeId(to)).encode()))
    }

    /// Raises the feature level of the cluster, once every member runs a release that supports `to`. From then on the cluster may
    /// use what is new in these releases, and older ones refuse its data directories: there is no way back. A cluster that was
    /// founded by nodes of one release has that release's level without this. `Ok` says that it has begun, or that the cluster has the
    /// level; [`EngineStatus::level`] tells when it is done, for which all members have to be there.
    ///
    /// # Errors
    /// See [`UpgradeError`].
    pub fn upgrade(&self, to: Level) -> impl Future<Output = Result<(), UpgradeError>> + Send + use<> {
        let asked = self.link.ask(GroupId(0), Kind::Control, Control::RaiseLevel(to).encode());
        async move { raised(asked.await) }
    }

    /// [`Engine::upgrade`] for plain threads.
    ///
    /// # Errors
    /// As [`Engine::upgrade`].
    pub fn upgrade_blocking(&self, to: Level) -> Result<(), UpgradeError> {
        let asked = self.link.ask(GroupId(0), Kind::Control, Control::RaiseLevel(to).encode());
        raised(asked.wait())
    }

    /// The cluster's feature level, as far as this node knows.
    pub fn level(&self) -> Level {
        self.running.directory.level()
    }

    /// What this node knows now of itself, its groups and the cluster, without asking another node.
    pub fn status(&self) -> EngineStatus {
        EngineStatus::of(&self.running.directory)
    }

    /// Puts the [version of the machine](crate::Machine::VERSION) in force that all members run, and returns it. Commands that this
    /// node takes from then on are of that version, and programs with an older one do not start any more.
    ///
    /// # Errors
    /// See [`UpgradeError`]: it names a node that is away, or runs an older version than another.
    pub fn raise_version(&self) -> impl Future<Output = Result<u32, UpgradeError>> + Send + use<> {
        let link = Arc::clone(&self.link);
        async move {
            let began = Instant::now();
            while began.elapsed() < RAISE_WITHIN {
                let asked = link.ask(GroupId(0), Kind::Control, Control::RaiseVersion.encode());
                if let (Outcome::Done, answer) = asked.await.ok_or(UpgradeError::Dead)? {
                    let version = version_in_answer(&answer).map_err(UpgradeError::NotYet)?;
                    if link.directory.machine.versions.get().current >= version {
                        return Ok(version);
                    }
                }
                link.tasks().back_off().await;
            }
            Err(UpgradeError::Unavailable)
        }
    }

    /// All metrics of this node, for the program's own registry.
    pub fn metrics(&self) -> Vec<Metric> {
        metrics::typed(&self.running.directory)
    }

    /// The same in Prometheus's text format, with a label for each shard, for the program's own page.
    pub fn metrics_text(&self) -> String {
        metrics::as_text(&self.running.directory)
    }
}

pub(super) fn verdict(answer: &CallAnswer) -> Option<Verdict> {
    match answer {
        (Outcome::Done, bytes) => bytes.first().copied().and_then(Verdict::from_byte),
        _ => None,
    }
}

fn added(node: NodeId, answer: Answer) -> Result<(), AddMemberError> {
    match verdict(&answer.ok_or(AddMemberError::Dead)?) {
        Some(Verdict::Done) => Ok(()),
        Some(Verdict::AlreadyMember) => Err(AddMemberError::AlreadyMember(node)),
        Some(Verdict::StillLeaving) => Err(AddMemberError::StillLeaving(node)),
        Some(Verdict::TooMany) => Err(AddMemberError::TooMany),
        Some(Verdict::AddressTaken) => Err(AddMemberError::AddressTaken),
        Some(Verdict::NoNode) => Err(AddMemberError::Impossible),
        Some(_) | None => Err(AddMemberError::Unavailable),
    }
}

fn removed(node: NodeId, answer: Answer) -> Result<(), RemoveMemberError> {
    match verdict(&answer.ok_or(RemoveMemberError::Dead)?) {
        Some(Verdict::Done) => Ok(()),
        Some(Verdict::NotMember) => Err(RemoveMemberError::NotMember(node)),
        Some(Verdict::LastNode) => Err(RemoveMemberError::LastNode(node)),
        _ => Err(RemoveMemberError::Unavailable),
    }
}

fn listed(answer: Answer) -> Result<Vec<Member>, MembersError> {
    match answer.ok_or(MembersError::Dead)? {
        (Outcome::Done, bytes) => {
            Members::decode(&bytes).map(|members| members.list()).ok_or(MembersError::Newer)
        }
        _ => Err(MembersError::Unavailable),
    }
}

fn handed_over(to: NodeId, answer: Answer) -> Result<(), TransferError> {
    match answer.ok_or(TransferError::Dead)? {
        (Outcome::Done, bytes) => match bytes.first().copied().map(ControlAnswer::from_byte) {
            Some(ControlAnswer::Begun) => Ok(()),
            Some(ControlAnswer::NotAVoter) => Err(TransferError::NotAVoter(to)),
            Some(ControlAnswer::NotUnderstood | ControlAnswer::Refused) | None => {
                Err(TransferError::Unavailable)
            }
        },
        _ => Err(TransferError::Unavailable),
    }
}

fn raised(answer: Answer) -> Result<(), UpgradeError> {
    match answer.ok_or(UpgradeError::Dead)? {
        (Outcome::Done, bytes) => {
            match bytes.split_first().map(|(code, reason)| (ControlAnswer::from_byte(*code), reason)) {
                Some((ControlAnswer::Begun, _)) => Ok(()),
                Some((ControlAnswer::Refused, reason)) => {
                    Err(UpgradeError::NotYet(String::from_utf8_lossy(reason).into_owned()))
                }
                Some(_) => Err(UpgradeError::NotYet(OLDER_LEADER.to_owned())),
                None => Err(UpgradeError::Unavailable),
            }
        }
        _ => Err(UpgradeError::Unavailable),
    }
}
