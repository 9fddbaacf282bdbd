//! Users and their rights on a cluster.

use std::process::Command;

use ringraft_tests::steps::{assert_error, connect, lines, start};
use testkit::process::Options;

#[test]
fn rights_hold_at_once_on_all_nodes_in_scripts_and_after_a_restart() {
    let mut cluster = start(Options { groups: Some(1), shards: 2, ..Options::default() });
    let [admin, app, listener] = &mut [1, 2, 3].map(|node| connect(cluster.address(node)));
    assert_error(admin, "ACL SETUSER default off", "ERR nobody could");
    assert_error(
        admin,
        "ACL SETUSER app +gett",
        "ERR Error in ACL SETUSER modifier '+gett': Unknown command",
    );
    lines(
        admin,
        "ACL SETUSER root on >root-secret ~* &* +@all; AUTH root root-secret; ACL SETUSER default reset",
    );
    lines(admin, "ACL SETUSER app on >app-secret ~a* &news +@all -@admin -debug (%R~b +get)");
    lines(app, "AUTH app app-secret; SET a 1; GET b; EVAL redis.call('incr','a') 0");
    lines(listener, "AUTH app app-secret; SUBSCRIBE news");
    assert_error(app, "SET b 1", "NOPERM");
    assert_error(app, "RINGRAFT IN 0 SET b 1", "NOPERM");
    assert_error(app, "SORT a GET *", "ERR GET option of SORT denied");
    for start in ["", "RINGRAFT IN 0 "] {
        assert_error(
            app,
            &format!("{start}EVAL redis.call('set','b',1) 0"),
            "ERR ACL failure in script: No permissions to access a key",
        );
    }
    lines(app, "MULTI; EVAL redis.call('set','b',1) 0; INCR a");
    lines(admin, "ACL SETUSER app -incr resetchannels");
    let replies = lines(app, "EXEC");
    let codes: Vec<_> = replies.items().expect("an array").iter().map(|reply| reply.error_code()).collect();
    assert_eq!(codes, [Some("ERR"), Some("NOPERM")]);
    assert!(listener.line("PING").is_err(), "it may not listen any more");
    lines(admin, "ACL DELUSER app");
    assert!(app.line("PING").is_err(), "its user is gone");

    let users = lines(admin, "RINGRAFT SNAPSHOT; ACL SETUSER late on nopass; ACL LIST");
    cluster.kill_all();
    cluster.start_all().expect("they start");
    for node in 1..=3 {
        let client = &mut connect(cluster.address(node));
        assert_error(client, "GET a", "NOAUTH");
        assert_error(client, "AUTH app app-secret", "WRONGPASS");
        assert_eq!(lines(client, "AUTH root root-secret; ACL LIST"), users);
        assert!(!cluster.log(node).contains("root-secret"));
    }
    lines(&mut connect(cluster.address(1)), "AUTH root root-secret; GET a");
    let target = cluster.address(1).to_string();
    let arguments = ["member", "ls", "--user", "root", "--password", "root-secret", "--target", &target];
    let listed = Command::new(cluster.binary()).args(arguments).output().expect("it runs");
    assert!(listed.status.success(), "{listed:?}");
}
