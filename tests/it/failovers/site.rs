//! A cluster behind a switch, with HAProxy and the programs in the clients' namespace.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use ringraft_tests::fuse_disk::{self, Disk};
use ringraft_tests::steps::{PATIENCE, run};
use ringraft_tests::switch::{Inside, Switch};
use testkit::process::{Cluster, Options, Process, Share, Spec, TempDir, data_dir, free_ports};
use testkit::{needs, poll};

use super::journal::now_ms;
use super::programs::{Program, Run, Way};
use crate::service::{START, up};

/// The time in which a program must work again. Some double their pause after each failed attempt to connect.
pub const RECOVERY: Duration = Duration::from_secs(90);
/// It is free, because each node has a network namespace of its own.
const SENTINEL_PORT: u16 = 26379;
const DISK_BYTES: u64 = 512 << 20;

/// How the nodes are started.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    Default,
    SingleMaster,
    /// Each node has a disk that can freeze.
    TestDisks,
}

/// All that an event acts on. The fields are dropped in this order.
pub struct Site {
    /// The programs that have not failed for good.
    pub runs: Vec<Run>,
    /// The broken promises.
    pub faults: Vec<String>,
    /// The name of the present event.
    pub during: &'static str,
    /// The times at which nodes were killed or cut off.
    crashes: Vec<u64>,
    _proxies: Vec<Process>,
    pub cluster: Cluster,
    /// The disks of [`Setup::TestDisks`], in the order of the nodes.
    pub disks: Vec<Disk>,
    _dir: TempDir,
    _inside: Inside,
    pub switch: Switch,
}

impl Site {
    /// Starts everything, and waits until all programs work. `None`: not possible here.
    pub fn start(setup: Setup, programs: &[&Program], ways: &[&Way]) -> Option<Site> {
        needs::program("setpriv")?;
        if setup == Setup::TestDisks && !fuse_disk::available() {
            return None;
        }
        let switch = Switch::start(3, 0)?;
        let _inside = switch.enter();
        let dir = data_dir().expect("a folder for data and logs");
        let (disks, cluster) = start_cluster(setup, &switch, dir.path());
        let (mut runs, mut proxies) = (Vec::new(), Vec::new());
        for &&way in ways {
            let mut addresses = cluster.addresses();
            if matches!(way, Way::Ports | Way::Random | Way::Single) {
                addresses.iter_mut().for_each(|address| address.set_port(SENTINEL_PORT));
            }
            if matches!(way, Way::Haproxy | Way::Random) {
                let Some((proxy, address)) = start_haproxy(&cluster, way, &addresses, dir.path()) else {
                    continue;
                };
                proxies.push(proxy);
                addresses = vec![address];
            }
            runs.extend(
                programs.iter().filter_map(|program| Run::start(program, way, &addresses, dir.path())),
            );
        }
        let (faults, crashes) = (Vec::new(), Vec::new());
        let mut site = Site {
            runs,
            faults,
            during: "start",
            crashes,
            _proxies: proxies,
            cluster,
            disks,
            _dir: dir,
            _inside,
            switch,
        };
        if site.runs.is_empty() {
            return None;
        }
        site.settle();
        Some(site)
    }

    /// Waits until every program has done new work and all its earlier jobs. A program that ends or fails to is noted and dropped,
    /// so that the others go on.
    pub fn settle(&mut self) {
        self.settle_ways(|_| true);
    }

    /// The same for the programs of some ways.
    pub fn settle_ways(&mut self, is_awaited: impl Fn(Way) -> bool) {
        let (since, deadline) = (now_ms(), Instant::now() + RECOVERY);
        let Site { runs, faults, during, crashes, .. } = self;
        runs.retain_mut(|run| {
            if !is_awaited(run.way) {
                return true;
            }
            let (mut fault, mut has_ended) = (None, false);
            poll::until(deadline, || {
                run.listen();
                let ended = run.processes.iter_mut().find_map(Process::exited);
                let owed = run.jobs_owed(crashes, since);
                has_ended = ended.is_some();
                fault = match ended {
                    Some(status) => Some(format!("has ended with {status}")),
                    None if !run.journal.works_since(since) => Some("does not work again".to_owned()),
                    None => (!owed.is_empty()).then(|| format!("has lost the jobs {owed:?}")),
                };
                has_ended || fault.is_none()
            });
            let Some(fault) = fault else { return true };
            faults.push(format!("{during}: {} {fault}", run.name));
            run.processes.iter().for_each(|process| {
                println!("{}", process.explain("belongs to a program that has failed; its log ends:"))
            });
            false
        });
        runs.iter_mut().for_each(Run::listen);
    }

    /// Notes that a node was just killed or cut off.
    pub fn note_crash(&mut self) {
        self.crashes.push(now_ms());
    }

    /// Waits until `ringraft status` with `flags` passes at a node.
    pub fn status(&self, id: u16, flags: &str) {
        let line = format!("status --wait 60s --target {} {flags}", self.cluster.address(id));
        let output = run(&line.split_whitespace().collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Starts a node. The last one that was missing waits until all are ready.
    pub fn start_node(&mut self, id: u16) {
        self.cluster.start_node(id).expect("it starts");
        if up(&self.cluster).len() == self.cluster.ids().count() {
            self.cluster.ids().for_each(|id| self.status(id, ""));
        }
    }

    pub fn others(&self, id: u16) -> Vec<u16> {
        self.cluster.ids().filter(|other| *other != id).collect()
    }

    /// Makes the master that the Sentinels name the leader of all groups, once the others can do without it, and returns it.
    pub fn lead_at_master(&self) -> u16 {
        let named = || {
            let reply = self.cluster.ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
            let host = reply.items()?.first()?.text()?;
            self.cluster.ids().find(|id| self.cluster.address(*id).ip().to_string() == host)
        };
        let id = poll::until_some(Instant::now() + START, named).expect("a master");
        self.status(id, &format!("--may-stop {id}"));
        self.lead_at(id);
        id
    }

    /// Makes a node the leader of all groups.
    pub fn lead_at(&self, id: u16) {
        let leads = poll::until(Instant::now() + START, || {
            let groups = self.cluster.status(id).expect("a running node").groups;
            let elsewhere = groups.iter().filter(|group| group.leader != Some(id.into()));
            elsewhere
                .map(|group| self.cluster.ask(&format!("RINGRAFT TRANSFER {} {id}", group.group)))
                .count()
                == 0
        });
        assert!(leads, "node {id} does not lead: {:?}", self.cluster.status(id));
    }

    /// Makes the node with the most clients the leader of all groups, once the others can do without it, and returns it.
    pub fn lead_at_busiest(&mut self) -> u16 {
        let clients = |id: &u16| {
            let info = self.cluster.client(*id).ok()?.line("INFO clients").ok()?.text()?;
            info.lines().find_map(|line| line.strip_prefix("connected_clients:")?.parse::<u64>().ok())
        };
        let id =
            self.cluster.ids().max_by_key(|id| clients(id).expect("a count of clients")).expect("a node");
        self.status(id, &format!("--may-stop {id}"));
        self.lead_at(id);
        id
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // A process cannot end while it waits for a frozen disk.
        self.disks.iter_mut().for_each(Disk::calm);
    }
}

/// Starts three nodes behind the switch, and waits for their leaders.
fn start_cluster(setup: Setup, switch: &Switch, dir: &Path) -> (Vec<Disk>, Cluster) {
    let mut options = Options {
        pages: true,
        args: vec![format!("--sentinel=0.0.0.0:{SENTINEL_PORT}")],
        places: switch.places(),
        share: Share::Machine,
        dir: Some(dir.into()),
        ..Options::default()
    };
    match setup {
        Setup::Default => {}
        Setup::SingleMaster => options.args.push("--single-master".into()),
        Setup::TestDisks => options.has_small_segments = true,
    }
    let mut disks = Vec::new();
    let mut cluster = Cluster::prepare(&options).expect("a cluster");
    for id in cluster.ids().filter(|_| setup == Setup::TestDisks) {
        std::fs::create_dir_all(cluster.data(id)).expect("a mount point");
        disks.push(Disk::start(&cluster.data(id), DISK_BYTES).expect("a disk"));
    }
    cluster
        .start_all()
        .and_then(|()| cluster.wait_leaders(PATIENCE))
        .unwrap_or_else(|error| panic!("{error}"));
    (disks, cluster)
}

/// Starts a process that the kernel kills if the test's thread ends without dropping it.
pub fn spawn(name: &str, words: impl IntoIterator<Item = OsString>, dir: &Path) -> Process {
    let args = ["--pdeathsig", "KILL"].map(OsString::from).into_iter().chain(words).collect();
    let spec =
        Spec { name: name.to_owned(), program: "setpriv".into(), args, log: dir.join(format!("{name}.log")) };
    Process::start(spec).unwrap_or_else(|error| panic!("{error}"))
}

/// Starts HAProxy in front of `targets`, one for each node. It uses those whose nodes are ready. `None`: it is not installed.
fn start_haproxy(
    cluster: &Cluster,
    way: Way,
    targets: &[SocketAddr],
    dir: &Path,
) -> Option<(Process, SocketAddr)> {
    let program = needs::program("haproxy")?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)));
    let choice = if way == Way::Random {
        "balance random(1)"
    } else {
        "stick-table type ipv6 size 100k\n  stick on src"
    };
    let server = |(id, target)| {
        let pages = cluster.pages_address(id).port();
        format!("  server node{id} {target} check port {pages} inter 1s on-marked-down shutdown-sessions\n")
    };
    let settings = format!(
        "global\n  maxconn 400\nlisten ringraft\n  mode tcp\n  bind {address}\n  timeout connect 1s\n  timeout client 1d\n  \
         timeout server 1d\n  option redispatch 1\n  option httpchk GET /readyz\n  {choice}\n{}",
        cluster.ids().zip(targets).map(server).collect::<String>()
    );
    let file = dir.join(format!("{}.cfg", way.name()));
    std::fs::write(&file, settings).expect("the settings are written");
    // HAProxy takes a node for down if its first check fails.
    assert!(poll::until(Instant::now() + START, || cluster
        .ids()
        .all(|id| cluster.page(id, "/readyz").is_ok())));
    let process = spawn(way.name(), [program.into(), "-db".into(), "-f".into(), file.into()], dir);
    let listens = poll::until(Instant::now() + START, || TcpStream::connect(address).is_ok());
    assert!(listens, "{}", process.explain("does not listen"));
    Some((process, address))
}
