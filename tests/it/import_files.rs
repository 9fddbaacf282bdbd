//! `ringraft import` of spoilt files, and of files from servers that the tests cannot run.

use std::process::Output;

use ringraft_tests::steps::{connect, lines, one_node, refused, run, succeeded};
use testkit::client::{Value, encode};
use testkit::process::{Cluster, data_dir};

const LIBRARY: &[u8] = b"#!lua name=shop\nredis.register_function('one', function() return 1 end)";
/// The bits 1, 6 and 9 as a roaring bitmap, behind the length of their string: "B@\0".
const BITMAP: &[u8] =
    b"\x03\x22\x01\0\0\0\0\0\0\0\0\0\0\0\x3a\x30\0\0\x01\0\0\0\0\0\x02\0\x10\0\0\0\x01\0\x06\0\x09\0";

/// Appends the checksum of RDB data.
fn sealed(bytes: &[u8]) -> Vec<u8> {
    let shift = |sum: u64, _| (sum >> 1) ^ ((sum & 1) * 0x95ac_9329_ac4b_c9b5);
    let sum = bytes.iter().fold(0, |sum, byte| (0..8).fold(sum ^ u64::from(*byte), shift));
    [bytes, &sum.to_le_bytes()].concat()
}

fn rdb(header: &str, records: &[&[u8]]) -> Vec<u8> {
    sealed(&[header.as_bytes(), &records.concat(), b"\xff"].concat())
}

/// A short string behind its length.
fn text(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let [low, high] = u16::try_from(bytes.as_ref().len()).expect("it is short").to_le_bytes();
    [&[0x40 | high, low], bytes.as_ref()].concat()
}

fn property(name: &str, value: &str) -> Vec<u8> {
    [vec![0xfa], text(name), text(value)].concat()
}

fn commands(lines: &[&[&[u8]]]) -> Vec<u8> {
    lines.iter().flat_map(|words| encode(words)).collect()
}

/// Runs an import of these bytes.
fn import(cluster: &Cluster, bytes: &[u8], flags: &[&str]) -> Output {
    let dir = data_dir().expect("a directory");
    let (path, target) = (dir.path().join("data"), cluster.address(1).to_string());
    std::fs::write(&path, bytes).expect("room for a file");
    run(&[&["import", "--json", "--target", &target, path.to_str().expect("text")], flags].concat())
}

/// Compares the words of each command's reply with the wanted ones, and then empties the cluster.
#[track_caller]
fn assert_answers(cluster: &Cluster, wanted: &[(&str, &str)]) {
    fn words(value: &Value) -> String {
        match (value, value.items()) {
            (Value::Integer(number), _) => number.to_string(),
            (_, Some(items)) => Vec::from_iter(items.iter().map(words)).join(" "),
            _ => value.text().unwrap_or_default().to_string(),
        }
    }
    let client = &mut connect(cluster.address(1));
    for (line, reply) in wanted {
        assert_eq!(words(&lines(client, line)), *reply, "{line}");
    }
    lines(client, "FLUSHALL; FUNCTION FLUSH");
}

#[test]
fn the_deadlines_of_keydbs_fields_arrive_and_those_of_its_members_are_named() {
    let cluster = one_node(1);
    let expire =
        |member, at| [property("keydb-subexpire-key", member), property("keydb-subexpire-when", at)].concat();
    let hash = [
        &b"\x04\x01h\x03\x01a\x011\x01b\x012\x01c\x013"[..],
        &expire("a", "5"),
        &expire("b", "4000000000000"),
    ];
    let set = [&b"\x02\x01s\x02\x01a\x01b"[..], &expire("a", "4000000000000"), &expire("b", "5")];
    let file = rdb("REDIS0009", &[&hash.concat(), &set.concat()]);
    refused(&import(&cluster, &file, &[]), 1, &["key \"s\"", "a member with a time to live"]);
    let summary = succeeded(&import(&cluster, &file, &["--skip-unsupported"]));
    assert_eq!([&summary["keys"], &summary["unsupported"]], [1, 1]);
    assert_answers(&cluster, &[("KEYS *", "h"), ("HPEXPIRETIME h FIELDS 3 a b c", "-2 4000000000000 -1")]);
}

#[test]
fn files_of_newer_servers_and_of_forks_give_their_keys() {
    let cluster = one_node(2);
    let newest = rdb(
        "REDIS0017",
        &[
            b"\xf2\x05\x02\x01f\x01g",
            b"\xfc\0\x40\x94\x52\xa3\x03\0\0\xf1\xf3\x01ABCD\x02\x07\0\x20\x01h\x05\x011\x012",
            b"\x1e\x01p\x0d\x0d\0\0\0\x03\0\x05\x01\x03\x01\x04\x01\xff",
            b"\x21\x01b",
            BITMAP,
            b"\x23\x01s\0\0\0\0\0\0\0\0\x01\0\x01m",
        ],
    );
    assert_eq!(succeeded(&import(&cluster, &newest, &[]))["keys"], 4);
    let wanted = [
        ("HGETALL h", "f 1 g 2"),
        ("PEXPIRETIME h", "4000000000000"),
        ("HGETALL p", "f 3 g 4"),
        ("PEXPIRETIME p", "-1"),
        ("GET b", "B@\0"),
        ("SMEMBERS s", "m"),
    ];
    assert_answers(&cluster, &wanted);

    // Redis Enterprise, and a candidate of Redis 7.4.
    let hash = b"\x6b\x40\x43\x79\x07\x16\x01h\x02\0\x01a\x011\x81\0\0\x03\xa3\x52\x94\x40\0\x01b\x012";
    succeeded(&import(&cluster, &rdb("REDIS0012", &[hash]), &[]));
    assert_answers(&cluster, &[("HPEXPIRETIME h FIELDS 2 a b", "-1 4000000000000")]);

    let of_dragonfly = property("df-ver", "1.30");
    let sticky = b"\xdc\x01\0\0\0\0\x01k\x01v\xdc\x03\0\0\0\x09\0\0\0\x1f\x01h\x01\x01a\x011\x0a2000000000";
    succeeded(&import(&cluster, &rdb("REDIS0009", &[&of_dragonfly, sticky]), &[]));
    assert_answers(&cluster, &[("GET k", "v"), ("HPEXPIRETIME h FIELDS 1 a", "3675209600000")]);
    let summary = rdb("REDIS0009", &[&of_dragonfly, &property("shard-count", "4")]);
    refused(&import(&cluster, &summary, &[]), 2, &["SAVE RDB"]);

    // Redis 8.10 and later write such values into append-only files as payloads.
    let hash = sealed(b"\x1f\x01\x01\x01f\x01v\x11\0");
    let bitmap = sealed(&[b"\x21", BITMAP, b"\x11\0"].concat());
    let file = commands(&[
        &[b"RESTORE", b"h", b"0", &hash],
        &[b"RESTORE", b"b", b"0", &bitmap],
        &[b"BITCONVERT", b"b"],
        &[b"BLESS", b"SET", b"h", b"NO-EVICT"],
    ]);
    succeeded(&import(&cluster, &file, &[]));
    assert_answers(&cluster, &[("HGETALL h", "f v"), ("GET b", "B@\0"), ("DBSIZE", "2")]);
}

#[test]
fn a_refusal_of_a_file_names_the_true_cause() {
    let cluster = one_node(1);
    let sound = rdb("REDIS0012", &[b"\0\x01k\x01v"]);
    let unknown_form = rdb("REDIS0012", &[b"\x12\x01l\x01\x07\x01x"]);
    let mut rotten = unknown_form.clone();
    *rotten.last_mut().expect("a checksum") ^= 1;
    let sets = commands(&[&[&b"SET"[..], b"k", b"v"][..]; 20]);
    let replaced = |old: &str, new: &str| String::from_utf8_lossy(&sets).replace(old, new).into_bytes();
    for (bytes, code, words) in [
        (unknown_form, 1, "has the right checksum"),
        (rotten, 5, "damaged RDB data"),
        (rdb("REDIS0012", &[b"\x63\x3f"]), 1, "byte 10: type or record 99 of RDB version 12"),
        (sound.repeat(2), 2, "several RDB files"),
        (Vec::new(), 2, "is empty"),
        ([b"\xef\xbb\xbf", &sets[..]].concat(), 2, "neither an RDB file nor an append-only file"),
        (replaced("\r\n", "\n"), 5, "do not end with CR LF"),
        (replaced("\r\n", "\n").repeat(500), 5, "do not end with CR LF"),
        (replaced("\r\n", "\r"), 5, "do not end with CR LF"),
        (replaced("$1\r\nv", "$9000\r\nv"), 5, "reaches over later commands"),
        (commands(&[&[b"SET", b"a", b"1"], &[b"LMOVEM", b"a", b"b"]]), 1, "LMOVEM"),
    ] {
        for flag in ["--check", "--skip-unsupported"] {
            refused(&import(&cluster, &bytes, &[flag]), code, &[words]);
        }
    }
    assert_answers(&cluster, &[("DBSIZE", "0")]);
    refused(&import(&cluster, &sets[..sets.len() - 4], &["--check"]), 0, &["ends inside a command"]);
}

#[test]
fn the_check_refuses_the_libraries_and_commands_that_the_cluster_would() {
    let cluster = one_node(2);
    let restored = sealed(&[b"\xf5", &text(LIBRARY)[..], b"\x0a\0"].concat());
    let of_candidate = sealed(b"\xf6\x01l\x03LUA\0\x01x\x0a\0");
    for (odd, words) in [
        (&[&b"FUNCTION"[..], b"RESTORE", &of_candidate][..], "FUNCTION RESTORE"),
        (&[b"FUNCTION", b"LOAD", b"#!lua name=broken\nreturn +"], "name=broken"),
        (&[b"SET", b"odd", b"1", b"SOMEHOW"], "key \"odd\""),
    ] {
        let restore: &[&[u8]] = &[b"FUNCTION", b"RESTORE", &restored];
        let delete: &[&[u8]] = &[b"FUNCTION", b"DELETE", b"broken"];
        let file = commands(&[&[b"SET", b"a", b"1"], restore, odd, delete, restore, &[b"INCR", b"a"]]);
        refused(&import(&cluster, &file, &["--check"]), 1, &[words, "--skip-unsupported"]);
        refused(&import(&cluster, &file, &[]), 1, &[words]);
        assert_answers(&cluster, &[("DBSIZE", "0")]);
        refused(&import(&cluster, &file, &["--skip-unsupported"]), 0, &["left out", words]);
        assert_answers(&cluster, &[("KEYS *", "a"), ("GET a", "2"), ("FCALL one 0", "1")]);
    }
}

#[test]
fn no_older_version_stays_in_the_place_of_a_library_that_is_left_out() {
    let cluster = one_node(2);
    let skip = |lines: &[&[&[u8]]]| import(&cluster, &commands(lines), &["--skip-unsupported"]);
    let load: &[&[u8]] =
        &[b"FUNCTION", b"LOAD", b"#!lua name=l\nredis.register_function('f', function() end)"];
    let unreadable = sealed(b"\xf6\x01l\x03LUA\0\x01x\x0a\0");
    for newer in [
        &[&b"FUNCTION"[..], b"LOAD", b"REPLACE", b"#!lua name=l\nreturn +"][..],
        &[b"FUNCTION", b"LOAD", b"REPLACE", b"#!other name=l\n"],
        &[b"FUNCTION", b"RESTORE", &unreadable, b"FLUSH"],
    ] {
        refused(&skip(&[load, newer]), 0, &["left out"]);
        assert_answers(&cluster, &[("FUNCTION LIST", "")]);
        // Now the older version is from an earlier import.
        succeeded(&skip(&[load]));
        refused(&skip(&[newer]), 0, &["left out"]);
        assert_answers(&cluster, &[("FUNCTION LIST", "")]);
    }
    refused(&skip(&[load, &[b"FUNCTION", b"RESTORE", &unreadable, b"REPLACE"]]), 1, &["unknown libraries"]);
}
