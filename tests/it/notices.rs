//! Keyspace notifications and client-side caching on a cluster.

use ringraft_tests::steps::{self, PATIENCE, assert_error, connect, lines, repeated, start};
use ringraft_tests::switch::Switch;
use testkit::client::{Client, Value};
use testkit::process::Options;

use crate::closing::{client, soon};

fn last(value: &Value) -> String {
    value.items().and_then(<[Value]>::last).map_or_else(|| value.text().unwrap_or_default(), last)
}

fn next(client: &mut Client) -> String {
    last(&client.receive().expect("a message"))
}

#[test]
fn a_write_at_one_node_reaches_the_listeners_and_caches_of_another() {
    let cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    let [mut writer, mut listener, mut reader, mut cache] =
        [1, 2, 3, 3].map(|node| connect(cluster.address(node)));
    lines(&mut writer, "CONFIG SET notify-keyspace-events KA");
    lines(&mut listener, "SUBSCRIBE __keyspace@0__:h");
    let Value::Integer(id) = lines(&mut cache, "CLIENT ID") else { panic!("an id") };
    lines(&mut cache, "SUBSCRIBE __redis__:invalidate");
    lines(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}; HGET h f; GET {{h}}last"));
    lines(&mut writer, "SET {h}unread 1; HSET h f v; HDEL h f; SADD h m; PEXPIRE h 50; SET {h}last 1");
    assert_eq!([(); 6].map(|()| next(&mut listener)), ["hset", "hdel", "del", "sadd", "expire", "expired"]);
    assert_eq!([next(&mut cache), next(&mut cache)], ["h", "{h}last"], "a reader is told once");
    lines(&mut reader, &format!("GET k; CLIENT KILL ID {id}"));
    assert_error(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}"), "ERR The client ID");
}

#[test]
fn the_tracking_table_keeps_to_its_setting() {
    let cluster = steps::one_node(1);
    let (client, other) = (&mut connect(cluster.address(1)), &mut connect(cluster.address(1)));
    lines(other, "CLIENT TRACKING on; GET c");
    for (line, keys, items) in [
        ("CLIENT TRACKING on; MGET a b c", 3, 4),
        ("CONFIG SET tracking-table-max-keys 1", 1, 2),
        ("FLUSHALL", 0, 0),
    ] {
        lines(client, line);
        lines(client, "DBSIZE");
        let info = lines(client, "INFO stats").text().expect("text");
        assert!(
            info.contains(&format!("tracking_total_keys:{keys}\r\ntracking_total_items:{items}\r\n")),
            "{line}: {info}"
        );
    }
}

#[test]
fn a_start_repeats_no_event() {
    let mut cluster = steps::one_node(2);
    let writer = &mut connect(cluster.address(1));
    lines(writer, "CONFIG SET notify-keyspace-events E$");
    for batch in 0..20 {
        lines(writer, &format!("MSET {}", repeated(1000, |key| format!("{{{batch}}}{key} 1"))));
    }
    cluster.kill(1);
    cluster.start_node(1).unwrap();
    let mut listener = None;
    soon("a subscription", || {
        listener = Client::connect(cluster.address(1), PATIENCE).ok();
        listener.as_mut().is_some_and(|listener| listener.line("PSUBSCRIBE __keyevent@0__:*").is_ok())
    });
    lines(&mut connect(cluster.address(1)), "SET later 1");
    assert_eq!(next(&mut listener.unwrap()), "later");
}

#[test]
fn an_invalidation_comes_before_a_later_pong_and_with_the_reply_to_its_own_write() {
    let cluster = start(Options { groups: Some(2), shards: 2, ..Options::default() });
    for node in cluster.ids() {
        let mut cache = client(cluster.address(node), &["HELLO 3", "CLIENT TRACKING ON"]);
        let mut writer = connect(cluster.address(node % 3 + 1));
        for key in ["b", "d"].into_iter().cycle().take(20) {
            assert_eq!(cache.line(&format!("EXISTS {key}")).unwrap().items(), None);
            lines(&mut writer, &format!("SET {key} theirs"));
            cache.send(b"PING\r\n").unwrap();
            assert_eq!([next(&mut cache), next(&mut cache)], [key, "PONG"]);
            // ECHO waits for no notice.
            cache.send(format!("GET {key}\r\nSET {key} own\r\n").as_bytes()).unwrap();
            assert_eq!([next(&mut cache), next(&mut cache)], ["theirs", "OK"]);
            cache.send(b"ECHO next\r\n").unwrap();
            assert_eq!([next(&mut cache), next(&mut cache)], [key, "next"]);
        }
    }
}

#[test]
fn a_broken_link_closes_the_subscribers_that_miss_a_message() {
    let Some(switch) = Switch::start(3, 0) else { return };
    let _inside = switch.enter();
    let cluster = start(Options { groups: Some(1), places: switch.places(), ..Options::default() });
    let [mut near, mut beyond] = [2, 3].map(|node| client(cluster.address(node), &["SUBSCRIBE news"]));
    switch.cut(&[1], &[3]);
    let mut publisher = connect(cluster.address(1));
    soon("a message for one subscriber", || {
        publisher.line("PUBLISH news lost").unwrap() == Value::Integer(1)
    });
    assert_eq!(beyond.receive_to_end().unwrap(), b"");
    lines(&mut publisher, "PUBLISH news last");
    while next(&mut near) != "last" {}
}
