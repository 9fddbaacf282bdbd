//! Connections belong to the cluster: its settings limit them, and its commands reach them at any node.

use ringraft_tests::steps;
use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options};

use crate::closing::{PATIENCE, client, soon};
use crate::service::wait_serves;

fn start() -> Cluster {
    let cluster = Cluster::start(&Options { shards: 2, groups: Some(2), ..Options::default() }).unwrap();
    wait_serves(&cluster, &[1, 2, 3], PATIENCE, "the start");
    cluster
}

/// The hundredths of a second until the kernel probes a client's connection from the node's side.
fn keepalive(client: &mut Client) -> Option<u64> {
    let info = client.line("CLIENT INFO").unwrap().text().unwrap();
    let port = |field| info.split(field).nth(1).unwrap().split(' ').next().unwrap().parse::<u16>().unwrap();
    let ends = format!(":{:04X} 0100007F:{:04X} ", port(" laddr=127.0.0.1:"), port(" addr=127.0.0.1:"));
    let mut timer = String::new();
    // The timer of retransmission, 01, hides that of keepalive, 02.
    soon("an acknowledged reply", || {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        timer = table.split(&ends).nth(1).and_then(|rest| rest.split(' ').nth(2)).unwrap_or("01").to_owned();
        !timer.starts_with("01")
    });
    timer.strip_prefix("02:").map(|ticks| u64::from_str_radix(ticks, 16).unwrap())
}

#[test]
fn settings_of_the_cluster_limit_the_connections_of_each_node() {
    let cluster = start();
    let (mut operator, address) =
        (client(cluster.address(1), &["CONFIG SET tcp-keepalive 60"]), cluster.address(2));
    assert!(keepalive(&mut client(address, &[])).is_some_and(|left| left <= 6000));
    operator.line("CONFIG SET tcp-keepalive 0").unwrap();
    assert_eq!(keepalive(&mut client(address, &[])), None);

    let mut idle = client(address, &[]);
    soon("one client", || {
        idle.line("INFO clients").unwrap().text().unwrap().contains("connected_clients:1\r")
    });
    operator.line("CONFIG SET maxclients 3").unwrap();
    let (mut subscriber, mut blocked) = (client(address, &["SUBSCRIBE news"]), client(address, &["PING"]));
    assert_eq!(
        client(address, &[]).receive().unwrap(),
        Value::Error("ERR max number of clients reached".into())
    );

    let targets = format!("--target={address},{}", cluster.address(3));
    assert!(
        steps::run(&["status", "--check", "--wait=60s", &targets]).status.success(),
        "it passes a full node by"
    );

    blocked.send(b"BRPOP jobs 0\r\n").unwrap();
    operator.line("CONFIG SET timeout 1").unwrap();
    assert_eq!(idle.receive_to_end().unwrap(), b"");
    let mut writer = client(cluster.address(1), &["CONFIG SET timeout 0", "RPUSH jobs a"]);
    assert_eq!(writer.line("PUBLISH news m").unwrap(), Value::Integer(1));
    assert!(
        [&mut subscriber, &mut blocked].iter_mut().all(|client| client.receive().unwrap().items().is_some())
    );
}

fn id_of(client: &mut Client) -> i64 {
    let Value::Integer(id) = client.line("CLIENT ID").unwrap() else { panic!("an id is a number") };
    id
}

#[test]
fn commands_about_connections_cover_all_nodes() {
    let mut cluster = start();
    let mut operator = client(cluster.address(1), &["ACL SETUSER app on nopass +@all ~* &*"]);
    let of_app = |address| client(address, &["AUTH app x", "CLIENT SETNAME worker"]);
    let mut workers: Vec<Client> = cluster.addresses().into_iter().map(of_app).collect();
    let ids: std::collections::BTreeSet<i64> = workers.iter_mut().map(id_of).collect();
    let mut listed = |what| operator.line("CLIENT LIST").unwrap().text().unwrap().matches(what).count();
    assert_eq!((ids.len(), listed(" name=worker ")), (6, 6));

    let blocked = id_of(&mut workers[5]);
    workers[5].send(b"BRPOP jobs 0\r\n").unwrap();
    soon("a blocked client", || listed(" flags=b ") == 1);
    assert_eq!(operator.line(&format!("CLIENT UNBLOCK {blocked} ERROR")).unwrap(), Value::Integer(1));
    assert_eq!(workers[5].receive().unwrap().error_code(), Some("UNBLOCKED"));

    // A node that is gone is left out.
    cluster.kill(2);
    assert_eq!(operator.line("CLIENT KILL USER app").unwrap(), Value::Integer(4));
    assert!(workers.iter_mut().all(|worker| worker.line("PING").is_err()));
    assert_eq!(operator.line("CLIENT KILL 127.0.0.1:1").unwrap(), Value::Error("ERR No such client".into()));
}

#[test]
fn invalidations_are_redirected_to_another_node_and_pass_a_blocked_command() {
    let cluster = start();
    let mut cache = client(cluster.address(3), &["HELLO 3"]);
    let id = id_of(&mut cache);
    cache.send(b"BRPOP jobs 0\r\n").unwrap();
    let tracking = format!("CLIENT TRACKING on REDIRECT {id}");
    let mut reader = client(cluster.address(2), &["HELLO 3", &tracking, "GET first", "GET second"]);
    let mut writer = client(cluster.address(1), &["SET first 1"]);
    assert!(cache.receive_until(b"first\r\n").unwrap().starts_with(b">2\r\n$10\r\ninvalidate\r\n"));
    assert_eq!(writer.line(&format!("CLIENT KILL ID {id}")).unwrap(), Value::Integer(1));
    writer.line("SET second 1").unwrap();
    let broken = format!("tracking-redir-broken\r\n:{id}\r\n");
    assert!(reader.receive_until(broken.as_bytes()).unwrap().ends_with(broken.as_bytes()));
}

#[test]
fn messages_of_scripts_and_transactions_keep_their_order_and_count_their_receivers() {
    let mut cluster = start();
    let mut subscribers = [(1, "SUBSCRIBE news"), (2, "SUBSCRIBE news"), (2, "PSUBSCRIBE n*")]
        .map(|(id, line)| client(cluster.address(id), &[line]));
    let script = |channel: &str, message: usize| {
        format!(
            "EVAL \"redis.call('incr',KEYS[1]);return(redis.call('publish','{channel}',{message}))\" 1 k{message}\r\n"
        )
    };
    let mut publisher = client(cluster.address(3), &[]);
    let mut pipeline = String::new();
    for number in (0..900).step_by(3) {
        pipeline += &format!("PUBLISH news {number}\r\n{}", script("news", number + 1));
        pipeline += &format!("MULTI\r\nINCR t{number}\r\nPUBLISH news {}\r\nEXEC\r\n", number + 2);
    }
    let counts = |publisher: &mut Client, count| {
        (0..4).all(|key| {
            publisher.send(script("none", key).as_bytes()).unwrap();
            publisher.receive().unwrap() == Value::Integer(count)
        })
    };
    let mut late = client(cluster.address(2), &["SUBSCRIBE none"]);
    soon("the counts at all leaders", || counts(&mut publisher, 2));
    assert_eq!(late.line("UNSUBSCRIBE").unwrap().error_code(), None);
    publisher.send(pipeline.as_bytes()).unwrap();
    for _ in 0..300 {
        let replies = [(); 6].map(|()| publisher.receive().unwrap());
        assert_eq!(replies[..2], [Value::Integer(3), Value::Integer(3)]);
        assert_eq!(replies[5], Value::Array(vec![Value::Integer(1), Value::Integer(3)]));
    }
    for subscriber in &mut subscribers {
        let next = || match subscriber.receive().unwrap() {
            Value::Array(words) => words[words.len() - 2..].iter().map(|word| word.text().unwrap()).collect(),
            other => panic!("{other:?}"),
        };
        let news =
            std::iter::repeat_with::<Vec<String>, _>(next).filter(|words| words[0] == "news").take(900);
        assert!(news.map(|words| words[1].clone()).eq((0..900).map(|number| number.to_string())));
    }

    // A node that starts again learns the counts, and the subscribers of a dead node do not count.
    cluster.kill(1);
    cluster.start_node(1).unwrap();
    wait_serves(&cluster, &[1, 2, 3], PATIENCE, "the restart");
    soon("the counts after a restart", || counts(&mut publisher, 1));
    cluster.kill(2);
    soon("the counts without that node", || counts(&mut publisher, 0));
}

#[test]
fn a_client_with_noloop_hears_only_of_the_writes_of_others() {
    let cluster = start();
    for (id, mode) in [1, 2, 3].into_iter().flat_map(|id| [(id, "OPTOUT"), (id, "BCAST")]) {
        let tracking = format!("CLIENT TRACKING on NOLOOP {mode}");
        let (own, other) = (format!("{{{id}{mode}}}own"), format!("{{{id}{mode}}}other"));
        let mut cache = client(cluster.address(id), &["HELLO 3", &tracking, &format!("MGET {own} {other}")]);
        let script = format!("EVAL \"return(redis.call('incr',KEYS[1]))\" 1 {own}");
        cache
            .send(
                format!("SET {own} 1\r\n{script}\r\nMULTI\r\nINCR {own}\r\nEXEC\r\nGET {own}\r\n").as_bytes(),
            )
            .unwrap();
        let mut heard = cache.receive_until(b"$1\r\n3\r\n").unwrap();
        let mut writer = client(cluster.address(id), &[&format!("SET {other} 1")]);
        heard.extend(cache.receive_until(format!("{other}\r\n").as_bytes()).unwrap());
        assert!(!String::from_utf8_lossy(&heard).contains(&own), "{}", heard.escape_ascii());
        writer.line(&format!("SET {own} 4")).unwrap();
        cache.receive_until(format!("{own}\r\n").as_bytes()).unwrap();
    }
}

#[test]
fn the_calls_of_a_script_count_at_the_node_of_its_client() {
    let cluster = start();
    let script = "EVAL redis.call('sadd',KEYS[1],1);redis.pcall('llen',KEYS[1]) 1 k";
    for mut client in [1, 2, 3].map(|id| client(cluster.address(id), &[script])) {
        let info = client.line("INFO commandstats errorstats").unwrap().text().unwrap();
        for count in ["cmdstat_sadd:calls=1,", "cmdstat_llen:calls=1,", "errorstat_WRONGTYPE:count=1\r"] {
            assert!(info.contains(count), "{count} in {info}");
        }
    }
}

#[test]
fn a_script_publishes_among_many_subscriptions_and_after_its_client_has_gone() {
    let cluster = start();
    let mut subscriber = client(cluster.address(1), &[]);
    for first in (0..100_000).step_by(1000) {
        let channels: String = (first..first + 1000).map(|number| format!(" c{number}")).collect();
        subscriber.send(format!("SUBSCRIBE{channels}\r\n").as_bytes()).unwrap();
        (0..1000).for_each(|_| drop(subscriber.receive().unwrap()));
    }
    let script = |message: &str| {
        format!(
            "EVAL redis.call([[incr]],KEYS[1]);return(redis.call([[publish]],[[c99999]],[[{message}]])) 1 k"
        )
    };
    for id in [1, 2, 3] {
        let mut publisher = client(cluster.address(id), &[]);
        soon("the count", || publisher.line(&script("early")).unwrap() == Value::Integer(1));
        publisher.send(format!("{}\r\n", script("last")).as_bytes()).unwrap();
        drop(publisher);
        while subscriber.receive().unwrap().items().unwrap()[2].text().unwrap() != "last" {}
    }
}

#[test]
fn large_messages_of_many_clients_at_once_all_arrive() {
    let cluster = start();
    let mut subscriber = client(cluster.address(2), &["SUBSCRIBE news"]);
    let mut publishers = [(); 24].map(|()| client(cluster.address(1), &[]));
    let start = format!("*3\r\n$7\r\nPUBLISH\r\n$4\r\nnews\r\n$400000\r\n{}", "m".repeat(400_000));
    publishers.iter_mut().for_each(|publisher| publisher.send(start.as_bytes()).unwrap());
    publishers.iter_mut().for_each(|publisher| publisher.send(b"\r\n").unwrap());
    for _ in &publishers {
        assert_eq!(subscriber.receive().unwrap().items().unwrap()[2].text().unwrap().len(), 400_000);
    }
}
