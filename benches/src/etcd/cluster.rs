//! A cluster of etcd members on loopback.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use testkit::poll;
use testkit::process::{Process, Spec, free_ports};

use super::client::{self, connect};
use super::messages::StatusResponse;
use super::{ANSWER_TIME_MAX, LEADER_TIME};
use crate::callers::{Callers, Load};
use crate::cell::Target;
use crate::load::{Run, Shape};

/// What a database may grow to: etcd keeps all old values, and refuses to write more than 2 GB unless told.
const QUOTA_BYTES: u64 = 8 << 30;

struct Member {
    address: SocketAddr,
    process: Process,
}

/// A running cluster with default settings. Dropping it kills it.
pub(crate) struct Etcd {
    members: Vec<Member>,
    callers: Callers,
}

impl Etcd {
    /// Starts members in a directory that the caller keeps, and waits for their leader.
    pub(crate) fn start(
        program: &Path,
        dir: &Path,
        members: usize,
        callers: Callers,
    ) -> anyhow::Result<Etcd> {
        let address = |_| SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
        let peers: Vec<SocketAddr> = (0..members).map(address).collect();
        let list: Vec<String> =
            peers.iter().enumerate().map(|(at, peer)| format!("m{at}=http://{peer}")).collect();
        let start = |(at, peer): (usize, &SocketAddr)| -> anyhow::Result<Member> {
            let (name, client) = (format!("m{at}"), address(at));
            let mut data = OsString::from("--data-dir=");
            data.push(dir.join(&name));
            let args = [
                format!("--name={name}"),
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={}", list.join(",")),
                format!("--quota-backend-bytes={QUOTA_BYTES}"),
            ];
            let spec = Spec {
                program: program.to_path_buf(),
                args: args.into_iter().map(OsString::from).chain([data]).collect(),
                log: dir.join(format!("{name}.log")),
                name: format!("etcd {name}"),
            };
            Ok(Member { address: client, process: Process::start(spec).map_err(anyhow::Error::msg)? })
        };
        let members = peers.iter().enumerate().map(start).collect::<anyhow::Result<_>>()?;
        let etcd = Etcd { members, callers };
        etcd.leader()?;
        Ok(etcd)
    }

    fn statuses(&self) -> anyhow::Result<Vec<StatusResponse>> {
        let status = |member: &Member| self.callers.wait(ANSWER_TIME_MAX, client::status(member.address));
        self.members.iter().map(status).collect()
    }

    /// The address of the leader, once all members agree on it.
    pub(super) fn leader(&self) -> anyhow::Result<SocketAddr> {
        let agreed = || {
            let statuses = self.statuses().ok()?;
            let leader = statuses.first()?.leader;
            let is_leader = |status: &StatusResponse| {
                status.header.as_ref().is_some_and(|header| header.member_id == leader)
            };
            let at = statuses.iter().position(is_leader)?;
            statuses.iter().all(|status| status.leader == leader).then(|| self.members[at].address)
        };
        let found = poll::until_some(Instant::now() + LEADER_TIME, agreed);
        found.with_context(|| self.members[0].process.explain("has no leader"))
    }

    /// Writes every key, then reads all of them.
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
        let leader = self.leader()?;
        self.callers.fill(async || connect(leader).await)
    }

    /// How many keys there are.
    pub(super) fn count(&self) -> anyhow::Result<u64> {
        self.callers.wait(ANSWER_TIME_MAX, client::count(self.leader()?))
    }
}

impl Target for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn processes(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.process.id()).collect()
    }

    /// All clients talk to the leader, which is looked up each time: a load on a follower takes a detour.
    fn load(&self, shape: Shape, requests: u64) -> anyhow::Result<Run> {
        let leader = self.leader()?;
        self.callers.run(async || connect(leader).await, Load::random(shape, requests)?)
    }

    fn wait_applied(&self, time: Duration) -> anyhow::Result<()> {
        let applied = || {
            let statuses = self.statuses().ok()?;
            let last = statuses.iter().map(|status| status.raft_index).max()?;
            statuses.iter().all(|status| status.raft_applied_index == last).then_some(())
        };
        poll::until_some(Instant::now() + time, applied).context("a member of etcd has not applied its log")
    }
}

#[cfg(test)]
mod tests {
    use testkit::process::data_dir;

    use super::*;
    use crate::callers::PER_CONNECTION;
    use crate::cell::Times;
    use crate::disk::Device;
    use crate::load::Operation;
    use crate::turns::Turns;

    #[test]
    fn a_member_of_etcd_keeps_keys_and_is_measured() {
        let Some(program) = testkit::needs::program("etcd") else {
            return;
        };
        let dir = data_dir().unwrap();
        let etcd = Etcd::start(&program, dir.path(), 1, Callers::new(PER_CONNECTION).unwrap()).unwrap();
        let leader = etcd.leader().unwrap();
        etcd.callers.check_operations(async || connect(leader).await);
        assert_eq!(etcd.count().unwrap(), 40);

        let device = Device::of(dir.path()).unwrap();
        let times = Times { warm_up: Duration::from_millis(50), measured: Duration::from_millis(300) };
        let shape = Shape { operation: Operation::Set, connections: 20, pipeline: 1 };
        let cell = Turns::new(1, times).cell(&etcd, shape, &device).unwrap();
        assert!(cell.rate > 10.0 && cell.p50_ms > 0.0 && cell.p99_ms >= cell.p50_ms, "{cell:?}");
        assert!(cell.cpu_micros > 0.0 && cell.client_core > 0.0, "{cell:?}");
    }
}
