//! Keyspace notifications and client-side caching on a cluster.

use ringraft_tests::steps::{self, assert_error, connect, lines, start};
use testkit::client::{Client, Value};
use testkit::process::Options;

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
