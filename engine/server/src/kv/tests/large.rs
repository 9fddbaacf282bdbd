//! Large strings, and requests that travel through a stage.

use std::time::Duration;

use redis::stages::{LOST, Staging, for_leader};
use redis::{Asked, Parts, Plan, plan};
use runtime::pulse;

use super::fixture::{FakeCluster, carry_out};
use super::limits::{cluster, last};

#[test]
fn a_sparse_bitmap_takes_little_room_and_a_command_costs_what_it_touches() {
    let mut cluster = cluster(3, 32 << 20);
    (0..1000_u64).for_each(|at| drop(cluster.line(&format!("SETBIT b {} 1", 4_294_000 * at))));
    assert!(cluster.groups[0].counts.bytes() < 100_000);
    for line in
        ["SETBIT b 77 1", "APPEND b x", "SETRANGE b 300000000 x", "GETRANGE b -9 -1", "INCR b", "RENAME b b"]
    {
        let before = pulse::counted();
        let script = format!("EVAL return(redis.pcall('{}')) 0", line.replace(' ', "','"));
        last(&mut cluster, &format!("{line};MULTI;{line};EXEC;{script}"));
        assert!(pulse::counted() - before < 5000, "{line}: {}", pulse::counted() - before);
    }
    assert_eq!(cluster.line("BITCOUNT b"), ":1017\r\n");
}

#[test]
fn a_string_that_no_reply_holds_stays_as_it_is() {
    for lines in [
        "GETDEL s",
        "GETSET s v",
        "SET s v GET",
        "GETEX s PXAT 1",
        "MULTI;MGET s;DEL s;EXEC",
        "MULTI;DUMP s;DEL s;EXEC",
    ] {
        for (reply_bytes, fits) in [(32 << 20, false), (64 << 20, true)] {
            let mut cluster = cluster(3, reply_bytes);
            let reply = last(&mut cluster, &format!("SETRANGE s 33999999 x;{lines}"));
            assert!(
                if fits { reply.len() > 34_000_000 } else { reply.contains("longer than 32 MiB") },
                "{lines}: {reply:.99}"
            );
            assert_eq!(cluster.line("STRLEN s") != ":34000000\r\n", fits, "{lines}");
        }
    }
}

fn ask(cluster: &mut FakeCluster, Asked { group, way, bytes }: Asked) -> Vec<u8> {
    carry_out(&mut cluster.groups, cluster.view.now, group, way, bytes)
}

/// Fills a stage with the request of a command. Each piece is sent twice.
fn staged(cluster: &mut FakeCluster, line: &str) -> Staging {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let planned = plan(&mut cluster.session, &args, &cluster.view, &mut Vec::new());
    let Plan::Ask(asked, _) = for_leader(planned, &args) else { panic!("{line} has no request") };
    let mut staging = Staging::new(asked.group, asked.bytes, 7);
    assert!(staging.hear(&ask(cluster, staging.step())));
    while !staging.is_deciding() {
        ask(cluster, staging.step());
        assert!(staging.hear(&ask(cluster, staging.step())));
    }
    staging
}

fn has_parts(cluster: &FakeCluster) -> bool {
    (0..20).any(|id| cluster.groups[0].parts(id, 0).next().is_some())
}

#[test]
fn a_staged_transaction_takes_effect_at_its_last_step_and_leaves_nothing() {
    let mut cluster = cluster(3, 32 << 20);
    last(
        &mut cluster,
        "MULTI;SET a one;GET a;INCR a;EVAL redis.call('append','a',ARGV[1]) 0 two;SELECT 1;RPUSH l x y;SELECT 0",
    );
    let staging = staged(&mut cluster, "EXEC");
    assert_eq!(cluster.line("DBSIZE"), ":0\r\n");
    assert!(ask(&mut cluster, staging.step()).ends_with(b"range\r\n$-1\r\n:2\r\n") && has_parts(&cluster));
    ask(&mut cluster, staging.end().unwrap());
    assert_eq!(cluster.line("GET a") + &last(&mut cluster, "SELECT 1;LLEN l"), "$6\r\nonetwo\r\n:2\r\n");
    assert!(!has_parts(&cluster));
}

#[test]
fn no_reply_of_a_staged_script_has_it_run_again() {
    let mut cluster = cluster(3, 32 << 20);
    for script in ["return{err='lost'}", "return{ok='|lost'}", "return{ok='OK'}", "return(1)"] {
        let mut staging = staged(&mut cluster, &format!("EVAL {script} 0"));
        assert!(!staging.hear(&ask(&mut cluster, staging.step())), "{script}");
    }
}

#[test]
fn the_stage_of_a_dead_node_lapses() {
    let mut cluster = cluster(3, 32 << 20);
    let mut staging = staged(&mut cluster, "MSET a 1 b 2");
    cluster.view.now += Duration::from_secs(60);
    assert_eq!(ask(&mut cluster, staging.step()), LOST);
    assert!(cluster.groups[0].is_empty() && !has_parts(&cluster));
    assert!(staging.hear(LOST) && !staging.is_deciding(), "a node that lives begins anew");
}
