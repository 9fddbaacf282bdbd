//! SAVE and BGSAVE write `dump.rdb` into the data directory, and LASTSAVE and INFO describe that file.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Instant;

use ringraft_tests::fuse_disk::{self, Disk};
use ringraft_tests::steps::{PATIENCE, assert_error, call, connect, lines, one_node, repeated, start};
use testkit::client::{Client, Value};
use testkit::poll;
use testkit::process::{Cluster, Options, REDIS_8, data_dir};

use crate::export::loaded;
use crate::import::{assert_same, contents, fill_types};

/// A field of `INFO persistence`, without its prefix.
fn rdb_field(client: &mut Client, name: &str) -> String {
    let (info, start) = (lines(client, "INFO persistence").text().expect("a text"), format!("rdb_{name}:"));
    info.lines().find_map(|line| line.strip_prefix(&start)).expect("the field is there").to_owned()
}

fn await_field(client: &mut Client, name: &str, is_wanted: impl Fn(&str) -> bool) {
    assert!(poll::until(Instant::now() + PATIENCE, || is_wanted(&rdb_field(client, name))), "{name}");
}

#[test]
fn the_file_of_any_node_has_all_earlier_writes_of_its_pipeline() {
    let cluster = start(Options { shards: 2, groups: Some(3), ..Options::default() });
    fill_types(cluster.address(1));
    let (node, dir) = (cluster.address(2), cluster.data(2));
    let (client, copy) = (&mut connect(node), data_dir().expect("a directory"));
    assert_eq!(lines(client, "LASTSAVE"), Value::Integer(0), "there is no file");
    for (round, command, reply) in [(1, "SAVE", "OK"), (2, "BGSAVE", "Background saving started")] {
        let writes = repeated(300, |number| format!("SET key{number} {round};"));
        assert_eq!(lines(client, &format!("{writes} {command}")).text().as_deref(), Some(reply));
        if command == "BGSAVE" {
            await_field(client, "bgsave_in_progress", |value| value == "0");
        }
        assert_eq!(rdb_field(client, "saves"), round.to_string(), "{}", cluster.log(2));
        assert_eq!(rdb_field(client, "last_bgsave_status"), "ok");
        let file = dir.join("dump.rdb").metadata().expect("it is there");
        assert_eq!(file.mode() & 0o777, 0o600);
        assert!(matches!(lines(client, "LASTSAVE"), Value::Integer(time) if time >= file.mtime()));
        assert!(!dir.join("dump.tmp").exists() && !cluster.data(1).join("dump.rdb").exists());
        fs::copy(dir.join("dump.rdb"), copy.path().join("dump.rdb")).expect("it is copied");
        loaded(REDIS_8, copy.path()).inspect(|found| assert_same(found, &contents(node, &[])));
    }
}

#[test]
fn the_file_has_a_fixed_place_needs_the_right_to_all_keys_and_outlasts_a_kill() {
    let mut cluster = one_node(1);
    let (dir, client) = (cluster.data(1), &mut connect(cluster.address(1)));
    let mut setting = |name| lines(client, &format!("CONFIG GET {name}")).items()?.get(1)?.text();
    let path = [setting("dir"), setting("dbfilename")].map(|word| word.expect("it is named")).join("/");
    assert_eq!(path, dir.join("dump.rdb").display().to_string());
    for line in ["CONFIG SET dir elsewhere", "CONFIG SET dbfilename node.toml"] {
        assert_error(client, line, "ERR CONFIG SET failed");
    }

    lines(client, "ACL SETUSER shop on nopass +@all ~shop:*; ACL SETUSER reader on nopass +@all %R~*");
    let user = &mut connect(cluster.address(1));
    lines(user, "AUTH shop any");
    ["SAVE", "BGSAVE"].into_iter().for_each(|line| assert_error(user, line, "NOPERM"));
    assert!(!dir.join("dump.rdb").exists());
    lines(client, "SET key 1");
    lines(user, "AUTH reader any");
    lines(user, "SAVE");
    assert_eq!(rdb_field(client, "changes_since_last_save"), "0");
    lines(client, "SET key 2");
    await_field(client, "changes_since_last_save", |count| count != "0");

    let saved = fs::read(&path).expect("it is there");
    cluster.kill(1);
    fs::create_dir_all(dir.join("dump.tmp/backup")).expect("the folder of a save");
    fs::write(dir.join("dump.tmp/dump.rdb"), &saved[..saved.len() / 2]).expect("half a file");
    cluster.start_all().and_then(|()| cluster.wait_leaders(PATIENCE)).expect("the directory opens");
    let client = &mut connect(cluster.address(1));
    assert_eq!(lines(client, "GET key").text().as_deref(), Some("2"), "the file is not loaded");
    assert!(!dir.join("dump.tmp").exists() && fs::read(&path).is_ok_and(|bytes| bytes == saved));
    assert_eq!(lines(client, "LASTSAVE"), Value::Integer(fs::metadata(&path).expect("it stays").mtime()));
}

#[test]
fn a_save_fails_before_it_takes_the_room_for_writes() {
    if !fuse_disk::available() {
        return;
    }
    let (dir, args) =
        (data_dir().expect("a directory"), ["--segment-bytes", "2097152"].map(String::from).into());
    let options = Options { nodes: 1, args, dir: Some(dir.path().into()), ..Options::default() };
    let mut cluster = Cluster::prepare(&options).expect("free ports");
    let _disk = Disk::start(&cluster.data(1), 20 << 20).expect("a disk");
    cluster.start_all().and_then(|()| cluster.wait_leaders(PATIENCE)).expect("it starts");
    let (client, path) = (&mut connect(cluster.address(1)), cluster.data(1).join("dump.rdb"));
    let before = (lines(client, "SET key 1; SAVE; LASTSAVE"), fs::read(&path).expect("it is there"));

    // A sparse string takes no room in the node's files, and its whole length in the RDB file.
    call(client, &[b"SETRANGE", b"sparse", (20 << 20).to_string().as_bytes(), b"x"]);
    assert_error(client, "SAVE", "ERR dump.rdb was not written: ");
    lines(client, "BGSAVE");
    await_field(client, "bgsave_in_progress", |value| value == "0");
    assert_eq!(rdb_field(client, "last_bgsave_status"), "err");
    let log = cluster.log(1);
    assert!(log.matches("no room to spare").count() == 2 && !log.contains("the disk is full"), "{log}");
    assert_eq!((lines(client, "SET key 2; LASTSAVE"), fs::read(&path).expect("it stays")), before);
    assert!(!cluster.data(1).join("dump.tmp").exists());

    lines(client, "DEL sparse; SAVE");
    assert_eq!(rdb_field(client, "last_bgsave_status"), "ok");
    cluster.kill(1);
}
