//! The passwords that hold after a start: the cluster's newest, or those of a changed file.

use std::os::unix::fs::PermissionsExt;

use ringraft_tests::steps::{lines, start};
use testkit::process::{Cluster, Options, data_dir};

use super::{ask, attempt, connect, file, shown, soon, starts_with};

/// Changes the users while node 3 is down, and starts it while the others are paused, so that a client gets
/// its commands in before the node can know of the change. Returns the client's replies.
fn replies_after_return(cluster: &mut Cluster, login: &str, change: &str, commands: &[&str]) -> Vec<String> {
    cluster.stop(3).unwrap();
    lines(&mut connect(cluster.address(1)), &format!("{login}{change}"));
    [1, 2].into_iter().for_each(|id| cluster.pause(id));
    cluster.start_node(3).unwrap();
    let mut client = connect(cluster.address(3));
    lines(&mut client, &format!("{login}SELECT 0"));
    client.send((commands.join("\r\n") + "\r\n").as_bytes()).unwrap();
    [1, 2].into_iter().for_each(|id| cluster.resume(id));
    commands.iter().map_while(|_| client.receive().ok().map(shown)).collect()
}

#[test]
fn a_returning_node_serves_nothing_by_the_users_of_its_last_run() {
    let mut cluster = start(Options { args: vec!["--deadline=30s".into()], ..Options::default() });
    lines(&mut connect(cluster.address(1)), "SET k private");
    let commands = ["GET k", "SET k changed", "ACL SETUSER intruder on nopass +@all"];
    let is_refusal =
        |reply: &String| ["NOAUTH", "NOPERM", "CLUSTERDOWN"].iter().any(|code| reply.starts_with(code));
    for (login, change, password) in [
        ("", "CONFIG SET requirepass first", "first"),
        ("AUTH first;", "CONFIG SET requirepass second; ACL SETUSER ann on >word ~* +@all", "second"),
    ] {
        let replies = replies_after_return(&mut cluster, login, change, &commands);
        assert!(replies.iter().all(is_refusal), "after {change}: {replies:?}");
        soon(|| attempt(cluster.address(3), password, "GET k", "private"));
        assert_eq!(ask(cluster.address(3), &[password], "ACL GETUSER intruder"), "Null");
    }
    let replies =
        replies_after_return(&mut cluster, "AUTH ann word;", "ACL SETUSER ann resetkeys", &["GET k"]);
    assert!(replies.iter().all(is_refusal), "{replies:?}");
}

#[test]
fn a_changed_password_file_replaces_the_password_and_an_unchanged_one_does_not() {
    let dir = data_dir().unwrap();
    let args = vec!["--password-file".into(), file(dir.path(), "password", "leaked\n")];
    let mut cluster = Cluster::start(&Options { args, ..Options::default() }).unwrap();
    let holds_alone = |cluster: &Cluster, new: &str, old: &str| {
        for address in cluster.addresses() {
            soon(|| attempt(address, new, "SET k v", "OK"));
            starts_with(address, &[old], "GET k", "WRONGPASS").unwrap();
        }
    };
    let restart = |cluster: &mut Cluster, id| cluster.stop(id).and_then(|_| cluster.start_node(id)).unwrap();
    holds_alone(&cluster, "leaked", "fresh");
    let stored = cluster.data(2).join("passwords");
    soon(|| {
        std::fs::set_permissions(&stored, std::fs::Permissions::from_mode(0o644)).map_err(|e| e.to_string())
    });

    file(dir.path(), "password", "fresh\n");
    restart(&mut cluster, 2);
    assert_eq!(
        stored.metadata().unwrap().permissions().mode() & 0o077,
        0,
        "a start makes the digests private"
    );
    starts_with(cluster.address(2), &["leaked"], "GET k", "WRONGPASS").unwrap();
    holds_alone(&cluster, "fresh", "leaked");

    assert_eq!(ask(cluster.address(1), &["fresh"], "CONFIG SET requirepass third"), "OK");
    restart(&mut cluster, 2);
    holds_alone(&cluster, "third", "fresh");

    cluster.stop(2).unwrap();
    assert_eq!(ask(cluster.address(1), &["third"], "CONFIG SET requirepass fourth"), "OK");
    file(dir.path(), "password", "late\n");
    cluster.start_node(2).unwrap();
    holds_alone(&cluster, "fourth", "late");
    assert!(cluster.log(2).contains("they hold, and not this node's"), "{}", cluster.log(2));
}
