//! The control of the stand-in client: each of its modes also works with Redis and real Sentinels.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Instant;

use testkit::client::Client;
use testkit::process::{Process, Redis, data_dir, free_ports};
use testkit::{needs, poll};

use super::journal::now_ms;
use super::programs::{PROGRAMS, Run, Way};
use super::site::{RECOVERY, spawn};
use crate::service::PATIENCE;

fn start_sentinel(program: &Path, master: SocketAddr, dir: &Path) -> (Process, SocketAddr) {
    let port = free_ports(1);
    let (name, file) = (format!("sentinel-{port}"), dir.join(format!("{port}.conf")));
    let settings = format!(
        "bind 127.0.0.1\nport {port}\nsentinel monitor mymaster 127.0.0.1 {} 2\n\
         sentinel down-after-milliseconds mymaster 2000\nsentinel failover-timeout mymaster 5000\n",
        master.port()
    );
    std::fs::write(&file, settings).expect("the settings are written");
    (
        spawn(&name, [program.into(), file.into(), "--sentinel".into()], dir),
        (Ipv4Addr::LOCALHOST, port).into(),
    )
}

fn wait_for_info(address: SocketAddr, text: &str) {
    let info = || Client::connect(address, PATIENCE).ok()?.line("INFO").ok()?.text();
    let has_it = poll::until(Instant::now() + RECOVERY, || info().is_some_and(|info| info.contains(text)));
    assert!(has_it, "no {text} in {:?}", info());
}

fn wait_for_work(run: &mut Run, since: u64) {
    let works = poll::until(Instant::now() + RECOVERY, || {
        run.listen();
        run.journal.works_since(since)
    });
    assert!(works && run.journal.faults(0).count() == 0, "{}", run.processes[0].explain("does not work"));
}

#[test]
fn the_stand_in_outlives_a_kill_of_redis() {
    let Some(program) = needs::program("setpriv").and_then(|_| needs::program("redis-server")) else {
        return;
    };
    let [dir, replica_dir] = [(); 2].map(|()| data_dir().unwrap());
    let mut master = Redis::start_in(&program, dir.path(), &["--repl-diskless-sync-delay", "0"]).unwrap();
    let port = master.address().port().to_string();
    let replica =
        Redis::start_in(&program, replica_dir.path(), &["--replicaof", "127.0.0.1", &port]).unwrap();
    wait_for_info(replica.address(), "master_link_status:up");
    let (_sentinels, addresses): (Vec<_>, Vec<_>) =
        (0..3).map(|_| start_sentinel(&program, master.address(), dir.path())).unzip();
    addresses.iter().for_each(|address| wait_for_info(*address, "slaves=1,sentinels=3"));

    let modes = PROGRAMS.iter().filter(|program| program.is_stand_in());
    let mut runs =
        Vec::from_iter(modes.filter_map(|mode| Run::start(mode, Way::Single, &addresses, dir.path())));
    runs.iter_mut().for_each(|run| wait_for_work(run, 0));
    master.kill();
    let killed = now_ms();
    for run in &mut runs {
        wait_for_work(run, killed);
        println!("  {:<20} longest pause {:>6} ms", run.name, run.journal.longest_pause(killed, now_ms()));
        assert_ne!(run.journal.switches(killed), 0, "{} reports the failover", run.name);
        assert_eq!(
            run.journal.switches(0),
            run.journal.switches(killed),
            "{} reports no earlier one",
            run.name
        );
    }
}
