//! The state of group 0: the nodes, the removed disks, the table of groups, and the settings of the whole cluster.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use net::forming::{FOUNDERS_MAX, MEMBERS_MAX, REMOVED_MAX, Record, Roster, Tombstone};
use net::handshake::Address;
use net::slot::SLOT_COUNT;
use raft::NodeId;

use super::command::{Command, SetupChange, Verdict};
use super::encoding::{Fields, Malformed, put_address, put_text, put_u16, put_u64};
use super::table::{Table, TableChange};
use crate::app::SharedSetup;

/// The version of the state's bytes.
const VERSION: u8 = 1;
/// That of a state with a table of groups.
const VERSION_WITH_TABLE: u8 = 2;

/// The most settings that a cluster may have. Each release uses only a handful.
const SETTINGS_MAX: usize = 64;
/// The same in a placed cluster, whose nodes have two settings each.
const PLACED_SETTINGS_MAX: usize = SETTINGS_MAX + 2 * MEMBERS_MAX;

/// The stage of a node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MemberState {
    /// Added, and not yet a voter of every group.
    Joining,
    /// A voter of every group.
    Active,
    /// Removed, and not yet out of every group.
    Leaving,
}

impl MemberState {
    /// The state's name, as `RINGRAFT MEMBER LIST` shows it.
    pub fn word(self) -> &'static str {
        match self {
            MemberState::Joining => "joining",
            MemberState::Active => "active",
            MemberState::Leaving => "leaving",
        }
    }
}

/// A node of the cluster, as group 0 has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// The id of the node's disk; 0 until a joining node has made contact.
    pub incarnation: u64,
    /// Where its shard 0 listens for peers.
    pub peer: String,
    /// Where clients reach its shard 0, once the node has made contact.
    pub client: Option<String>,
    /// The number of its shards; 0 until the node has made contact.
    pub shards: u16,
    /// The stage of its membership.
    pub state: MemberState,
}

/// One node of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub(crate) node: NodeId,
    /// 0 until a joining node has made contact.
    pub(crate) incarnation: u64,
    /// 0 while the incarnation is 0.
    pub(crate) shards: u16,
    pub(crate) peer: Address,
    pub(crate) client: Option<Address>,
    pub(crate) state: MemberState,
}

impl Node {
    /// Whether the node's disk is known.
    pub(crate) fn is_identified(&self) -> bool {
        self.incarnation != 0
    }
}

/// The node directory: the state of group 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The index of the newest entry that changed the directory; 0 if none has since the cluster formed.
    pub version: u64,
    /// The newest format that nodes of this cluster write.
    pub format: u16,
    /// The nodes by ascending id. Empty only until the forming record is known.
    pub nodes: Vec<Node>,
    /// Disks that were removed, the newest last.
    pub removed: Vec<Tombstone>,
    pub(crate) settings: BTreeMap<String, String>,
    /// The table of groups, from its first change on.
    pub table: Option<Arc<Table>>,
    /// The users and settings of the clients.
    pub setup: SharedSetup,
}

impl Members {
    /// The directory of a newly formed cluster. It is the same on all nodes, because the forming record is.
    pub(crate) fn founded(record: &Record) -> Members {
        let node = |member: &net::forming::Member| Node {
            node: member.node,
            incarnation: member.incarnation,
            shards: member.shard_count,
            peer: member.peer.clone(),
            client: Some(member.client.clone()),
            state: MemberState::Active,
        };
        Members { nodes: record.members.iter().map(node).collect(), ..Members::default() }
    }

    /// Whether the directory is still empty, without even the founding nodes.
    pub(crate) fn is_unfounded(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(crate) fn node(&self, node: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|known| known.node == node)
    }

    /// Whether a node is joining or leaving.
    pub(crate) fn is_changing(&self) -> bool {
        self.nodes.iter().any(|node| node.state != MemberState::Active)
    }

    /// The active nodes, ascending.
    pub(crate) fn active(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.state == MemberState::Active).map(|node| node.node).collect()
    }

    /// The member list that is sent to other nodes: every node whose disk is known.
    pub(crate) fn roster(&self) -> Roster {
        let identified = self.nodes.iter().filter(|node| node.is_identified());
        let members = identified.map(|node| net::forming::Member {
            node: node.node,
            incarnation: node.incarnation,
            shard_count: node.shards,
            peer: self.peer_of(node),
            client: node.client.clone().unwrap_or_else(|| node.peer.clone()),
        });
        Roster { version: self.version, members: members.collect(), removed: self.removed.clone() }
    }

    /// The nodes, in the form of the public API.
    pub fn list(&self) -> Vec<Member> {
        let member = |node: &Node| Member {
            node: node.node,
            incarnation: node.incarnation,
            peer: self.peer_of(node).to_string(),
            client: node.client.as_ref().map(ToString::to_string),
            shards: node.shards,
            state: node.state,
        };
        self.nodes.iter().map(member).collect()
    }

    /// Carries out a command of entry `index`.
    pub(crate) fn carry_out(&mut self, index: u64, command: Command) -> Verdict {
        let before = self.clone();
        let verdict = match command {
            Command::Add { node, peer } => self.add(node, peer),
            Command::Remove { node } => self.remove(node),
            Command::Keep { node } => self.keep(node),
            Command::Identify { node, incarnation, shards, client } => {
                self.identify(node, incarnation, shards, client)
            }
            Command::Joined { node, incarnation } => self.joined(node, incarnation),
            Command::Left { node, incarnation } => self.left(node, incarnation),
            Command::Set { name, value } => self.set(name, value),
            Command::Unset { name } => {
                self.settings.remove(&name);
                Verdict::Done
            }
            Command::Stop { node, incarnation, stop } => self.stop(node, incarnation, stop),
            Command::Skip { group, index } => self.skip(group, index),
            Command::Passwords(change) => self.change_passwords(&change),
            Command::FirstPasswords(passwords) => self.take_first_passwords(passwords),
            Command::Table(change) => {
                self.change_table(change.founded(), |members, table| members.with_slots(table, &change))
            }
            Command::Placing { founded, change } => {
                self.change_table(founded, |members, table| members.with_placing(table, change))
            }
            Command::SplitByFiles { extractor, split } => self.split_by_files(index, extractor, *split),
            Command::Balance(is_on) => self.set_balance(is_on),
            Command::Shards { node, incarnation, shards } => self.set_shards(node, incarnation, shards),
            Command::Setup(_) => unreachable!("its answer is no verdict"),
        };
        if *self != before {
            self.version = index;
        }
        verdict
    }

    /// Applies the setup change of entry `index`, and writes its answer. `None`: the change is unknown.
    pub(super) fn change_setup(&mut self, index: u64, change: &SetupChange, out: &mut Vec<u8>) -> Option<()> {
        put_u64(out, index);
        (self.setup, self.version) = (self.setup.changed(index, &change.0, out)?, index);
        Some(())
    }

    /// The table after a change of its slots. A new group begins on the nodes of the group that it is split from.
    fn with_slots(&self, table: &Table, change: &TableChange) -> Result<Table, Verdict> {
        let holders = match *change {
            TableChange::Split { at: at @ ..SLOT_COUNT, .. } => table.placing.of(table.ranges.group(at)),
            TableChange::SplitAtKey { ref key, .. } => {
                table.group_of_key(key).and_then(|own| table.placing.of(own))
            }
            // A change of the members may wait for the unfounded group, so its successor cannot wait for that change.
            TableChange::Refound { group, .. } => {
                let stays = |(node, disk): &&(NodeId, u64)| {
                    self.node(*node)
                        .is_some_and(|node| node.state == MemberState::Active && node.incarnation == *disk)
                };
                let founders =
                    Vec::from_iter(table.founders(group).into_iter().flatten().filter(stays).copied());
                return table.changed(change, Some(founders).filter(|founders| !founders.is_empty()));
            }
            _ => None,
        };
        table.changed(
            change,
            self.founders(|node| holders.is_none_or(|holders| holders.voters.contains(&node))),
        )
    }

    fn split_by_files(&mut self, index: u64, extractor: NodeId, split: Command) -> Verdict {
        let was_free = self.table.as_ref().is_none_or(|table| table.order.is_none());
        let verdict = self.carry_out(index, split);
        if let Some(table) = self.table.as_mut().filter(|table| was_free && table.order.is_some()) {
            Arc::make_mut(table).leave_to(extractor);
        }
        verdict
    }

    /// Changes the table. If there is none yet, the cluster has the `founded` groups.
    fn change_table(
        &mut self,
        founded: u16,
        change: impl FnOnce(&Members, &Table) -> Result<Table, Verdict>,
    ) -> Verdict {
        let founded =
            || (1..=SLOT_COUNT).contains(&founded).then(|| Arc::new(Table::founded(founded.into())));
        let Some(table) = self.table.clone().or_else(founded) else { return Verdict::Outdated };
        match change(self, &table) {
            Ok(mut next) => {
                if let Some(before) = next.make_room() {
                    self.follow_slots(&before, &next.ranges);
                }
                self.table = Some(Arc::new(next));
                Verdict::Done
            }
            Err(verdict) => verdict,
        }
    }

    /// The most nodes that it may have.
    pub(super) fn nodes_max(&self) -> usize {
        if self.is_placed() { MEMBERS_MAX } else { FOUNDERS_MAX }
    }

    fn node_mut(&mut self, node: NodeId) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|known| known.node == node)
    }

    fn add(&mut self, node: NodeId, peer: Address) -> Verdict {
        if node.0 == 0 {
            return Verdict::NoNode;
        }
        match self.node(node) {
            Some(known) if known.state == MemberState::Leaving => return Verdict::StillLeaving,
            Some(known) if known.state == MemberState::Joining && known.peer == peer => return Verdict::Done,
            Some(_) => return Verdict::AlreadyMember,
            None => {}
        }
        // The level is part of this state, so older entries keep their effect.
        let follows_moves = self.level() >= crate::base::level::REUSED_ADDRESSES.needs;
        if self
            .nodes
            .iter()
            .any(|known| if follows_moves { self.peer_of(known) == peer } else { known.peer == peer })
        {
            return Verdict::AddressTaken;
        }
        if let Some(mut table) = self.table.as_deref().cloned() {
            if let Err(verdict) = self.place_for(self.staying() + 1, &mut table) {
                return verdict;
            }
            self.table = Some(Arc::new(table));
        }
        if self.nodes.len() >= self.nodes_max() {
            return Verdict::TooMany;
        }
        let state = MemberState::Joining;
        self.nodes.push(Node { node, incarnation: 0, shards: 0, peer, client: None, state });
        self.nodes.sort_by_key(|known| known.node);
        Verdict::Done
    }

    fn remove(&mut self, node: NodeId) -> Verdict {
        let stays = |known: &Node| known.node != node && known.state == MemberState::Active;
        let others = self.nodes.iter().any(stays);
        match self.node_mut(node) {
            None => Verdict::NotMember,
            // The node never made contact, so it is in no group.
            Some(known) if !known.is_identified() => {
                self.nodes.retain(|known| known.node != node);
                Verdict::Done
            }
            Some(known) if known.state == MemberState::Active && !others => Verdict::LastNode,
            Some(known) => {
                known.state = MemberState::Leaving;
                Verdict::Done
            }
        }
    }

    fn keep(&mut self, node: NodeId) -> Verdict {
        let Some(known) = self.node_mut(node) else { return Verdict::NotMember };
        if known.state == MemberState::Leaving {
            known.state = MemberState::Joining;
        }
        Verdict::Done
    }

    fn identify(&mut self, node: NodeId, incarnation: u64, shards: u16, client: Address) -> Verdict {
        let was_removed = self.removed.contains(&Tombstone { node, incarnation });
        match self.node_mut(node) {
            Some(known) if !known.is_identified() && !was_removed && incarnation != 0 && shards != 0 => {
                (known.incarnation, known.shards, known.client) = (incarnation, shards, Some(client));
                Verdict::Done
            }
            Some(known) if known.incarnation == incarnation && known.shards == shards => Verdict::Done,
            _ => Verdict::Outdated,
        }
    }

    fn set_shards(&mut self, node: NodeId, incarnation: u64, shards: u16) -> Verdict {
        let known = self
            .node_mut(node)
            .filter(|known| known.is_identified() && known.incarnation == incarnation && shards != 0);
        known.map(|known| known.shards = shards).map_or(Verdict::Outdated, |()| Verdict::Done)
    }

    fn joined(&mut self, node: NodeId, incarnation: u64) -> Verdict {
        match self.node_mut(node).filter(|known| known.is_identified() && known.incarnation == incarnation) {
            Some(known) if known.state != MemberState::Leaving => {
                known.state = MemberState::Active;
                Verdict::Done
            }
            _ => Verdict::Outdated,
        }
    }

    fn left(&mut self, node: NodeId, incarnation: u64) -> Verdict {
        let leaves = |known: &Node| {
            (known.node, known.incarnation, known.state) == (node, incarnation, MemberState::Leaving)
        };
        if !self.nodes.iter().any(leaves) {
            return Verdict::Outdated;
        }
        self.nodes.retain(|known| known.node != node);
        self.forget_stops(node);
        self.forget_zone(node);
        self.removed.push(Tombstone { node, incarnation });
        if self.removed.len() > REMOVED_MAX {
            self.removed.remove(0);
        }
        Verdict::Done
    }

    pub(super) fn set(&mut self, name: String, value: String) -> Verdict {
        let settings_max = if self.is_placed() { PLACED_SETTINGS_MAX } else { SETTINGS_MAX };
        if self.settings.len() >= settings_max && !self.settings.contains_key(&name) {
            return Verdict::TooMany;
        }
        self.settings.insert(name, value);
        Verdict::Done
    }

    /// The settings whose names begin with `prefix`.
    pub(super) fn settings_from<'m>(
        &'m self,
        prefix: &'m str,
    ) -> impl Iterator<Item = (&'m String, &'m String)> {
        self.settings
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// `[version 1][index 8][format 2][nodes 2 ..][removed 2 ..][settings 2 ..][setup ..]`; a node is its id 2, incarnation 8,
    /// shards 2, peer address, client address (empty: none), state 1. Version 2 has the [`Table`] before the setup.
    pub fn encode(&self) -> Vec<u8> {
        [self.encode_before_setup(), self.setup.encode()].concat()
    }

    pub(super) fn encode_before_setup(&self) -> Vec<u8> {
        let count = |len: usize| u16::try_from(len).expect("every list of the directory is bounded");
        let mut out = vec![if self.table.is_some() { VERSION_WITH_TABLE } else { VERSION }];
        put_u64(&mut out, self.version);
        put_u16(&mut out, self.format);
        put_u16(&mut out, count(self.nodes.len()));
        for node in &self.nodes {
            put_u16(&mut out, node.node.0);
            put_u64(&mut out, node.incarnation);
            put_u16(&mut out, node.shards);
            put_address(&mut out, Some(&node.peer));
            put_address(&mut out, node.client.as_ref());
            out.push(match node.state {
                MemberState::Joining => 1,
                MemberState::Active => 2,
                MemberState::Leaving => 3,
            });
        }
        put_u16(&mut out, count(self.removed.len()));
        for Tombstone { node, incarnation } in &self.removed {
            put_u16(&mut out, node.0);
            put_u64(&mut out, *incarnation);
        }
        put_u16(&mut out, count(self.settings.len()));
        for (name, value) in &self.settings {
            put_text(&mut out, name);
            put_text(&mut out, value);
        }
        out.extend(self.table.iter().flat_map(|table| table.encode()));
        out
    }

    /// Reads what [`Members::encode`] wrote. `None`: damaged, or of a newer version, or an impossible state.
    pub fn decode(bytes: &[u8]) -> Option<Members> {
        Members::read(bytes, &SharedSetup::default()).ok()
    }

    /// Decodes a state whose setup has the type of `like`.
    pub(super) fn read(bytes: &[u8], like: &SharedSetup) -> Result<Members, Malformed> {
        let mut fields = Fields(bytes);
        let has_table = match fields.byte()? {
            VERSION => false,
            VERSION_WITH_TABLE => true,
            _ => return Err(Malformed),
        };
        let mut members = Members { version: fields.u64()?, format: fields.u16()?, ..Members::default() };
        for _ in 0..fields.u16()? {
            members.nodes.push(Node {
                node: fields.node()?,
                incarnation: fields.u64()?,
                shards: fields.u16()?,
                peer: fields.some_address()?,
                client: fields.address()?,
                state: match fields.byte()? {
                    1 => MemberState::Joining,
                    2 => MemberState::Active,
                    3 => MemberState::Leaving,
                    _ => return Err(Malformed),
                },
            });
        }
        for _ in 0..fields.u16()? {
            members.removed.push(Tombstone { node: fields.node()?, incarnation: fields.u64()? });
        }
        for _ in 0..fields.u16()? {
            members.settings.insert(fields.text()?.to_owned(), fields.text()?.to_owned());
        }
        members.table = has_table.then(|| Table::read(&mut fields).map(Arc::new)).transpose()?;
        members.setup = like.decode(fields.0).ok_or(Malformed)?;
        members.migrate_passwords();
        let sound = members.nodes.is_sorted_by(|one, next| one.node < next.node)
            && members.nodes.len() <= members.nodes_max()
            && members.removed.len() <= REMOVED_MAX
            // The member list is sent to other nodes, so it must be valid.
            && (members.is_unfounded() || members.roster().is_possible());
        if sound { Ok(members) } else { Err(Malformed) }
    }
}
