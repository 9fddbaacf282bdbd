//! The commands and options that only Valkey has.

use net::resp::Reply;
use redis::{Redirect, key_slot};

use super::{FakeCluster, Redis, parsed};

const LINES: &str = "set s foobar;bitcount s 2;bitcount s -1;bitcount s 99;script load return;\
script show 63143b6f8007b98c53ca2149822777b3566f9241;script show none;commandlog get 1 none;commandlog get -2 slow;\
commandlog reset large-reply;commandlog len large-reply;config set commandlog-slow-execution-max-len 7;config get slowlog-max-len;\
client setname me;client capa redirect;client list name other;client list not-name me;client list skipme yes;client list db 1;\
client list not-ip 127.0.0.1;client list not-capa r;client list idle 100;client list idle 0;client list flags P;client list flags z;\
client list type primary;client list user none;client list lib-name x;client list name;client kill id 900 901;client kill name me;\
geosearch g bypolygon 2 0 0 9 0;geosearch g bypolygon 4 0 0 9 0 0 9;geosearch g fromlonlat 1 1 bypolygon 3 0 0 9 0 0 9";

#[test]
fn commands_of_valkey_answer_as_it_does() {
    let Some(mut valkey) = Redis::valkey() else { return };
    let (mut ours, mut random) =
        (FakeCluster::new(1, Redirect::Proxy).at_level(3), fastrand::Rng::with_seed(1));
    let mut point = || format!("{:.4} {:.4}", random.f64() * 20.0 - 10.0, random.f64() * 20.0 + 30.0);
    let mut lines: Vec<String> = (0..200).map(|member| format!("geoadd g {} {member}", point())).collect();
    for corners in (3..8).cycle().take(30) {
        let points: Vec<String> = (0..corners).map(|_| point()).collect();
        lines.push(format!("geosearch g bypolygon {corners} {} asc withdist", points.join(" ")));
    }
    let last = "client kill name me db 0 flags N capa r not-type pubsub skipme no";
    for line in lines.iter().map(String::as_str).chain(LINES.split(';')).chain([last]) {
        let theirs = valkey.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert_eq!(ours.line(line), String::from_utf8_lossy(&theirs), "{line}");
    }
}

#[test]
fn a_cluster_scan_finds_each_key_of_all_groups_or_of_one_slot_once() {
    let mut cluster = FakeCluster::new(5, Redirect::Proxy);
    (0..300).for_each(|key| drop(cluster.line(&format!("SET {{{}}}{key} v", key % 30))));
    for (options, count) in
        [("", 300), ("MATCH *7", 30), ("TYPE list", 0), (&format!("SLOT {}", key_slot(b"7")), 10)]
    {
        let (mut cursor, mut found) = (None, Vec::new());
        while cursor.as_deref() != Some("0") {
            let reply =
                cluster.line(&format!("CLUSTERSCAN {} COUNT 4 {options}", cursor.as_deref().unwrap_or("0")));
            let Reply::Array(parts) = parsed(reply.as_bytes()) else { panic!("{reply}") };
            let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else { panic!("{reply}") };
            assert!(keys.iter().all(|key| !found.contains(key)));
            found.extend(keys.iter().cloned());
            cursor = String::from_utf8(next.clone()).ok();
        }
        assert_eq!(found.len(), count, "{options}");
    }
}
