//! Backups, recovery, members and the tools, for a program's machine.

use ringraft::{Fatal, Map, MemberState, RestoreError, Simple, SimpleMachine, wait};

use super::*;

fn bytes_in(path: &Path) -> u64 {
    let of_file = |_| std::fs::metadata(path).map_or(0, |found| found.len());
    std::fs::read_dir(path).map_or_else(of_file, |all| all.map(|one| bytes_in(&one.unwrap().path())).sum())
}

#[test]
fn a_guest_takes_little_and_its_removal_leaves_the_host_alive() {
    let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<2>());
    let [stays, goes] =
        [1, 2].map(|id| wait(node(id, dir.path(), &peers).start_async(Map::machine)).unwrap());
    goes.map().unwrap().put("a", "b").wait().unwrap();
    assert_eq!((goes.shards(), goes.groups()), (1, 1));
    assert!(bytes_in(&dir.path().join("node-1")) < 4 << 20);
    stays.remove_member_blocking(2).unwrap();
    assert!(matches!(wait(goes.ended()), Some(Fatal::NoMember(_))));
    assert_says(goes.map().unwrap().get("a").wait(), "the engine has stopped");
    let ended = stays.ended();
    [goes, stays].into_iter().for_each(|engine| wait(engine.shutdown_async()).unwrap());
    assert!(wait(ended).is_none());
}

#[test]
fn one_surviving_directory_becomes_a_cluster_again() {
    let (old, new, peers) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), addresses::<3>());
    let nodes =
        [1, 2, 3].map(|id| node(id, old.path(), &peers).shards(2).groups(3).start(account::<1>).unwrap());
    checkpoint(&nodes[1], send(&nodes[0], &Command::Deposit { amount: 100 }).1);
    nodes[0].remove_member_blocking(3).unwrap();
    wait(nodes[2].ended());
    let once = |engine: &Engine| {
        wait(engine.handle::<Account<1>>().unwrap().propose_once("id", &Command::Withdraw { amount: 30 }))
            .unwrap()
    };
    let in_third = |engine: &Engine| {
        engine.machine::<Account<1>>(3).unwrap().propose_blocking(&Command::Deposit { amount: 1 }).unwrap().0
    };
    let (reply, _) = (once(&nodes[0]), in_third(&nodes[0]));
    let restored = |peers| node(1, new.path(), peers).restore_from(old.path().join("node-2"));
    assert_says(restored(&peers[..1]).start(account::<1>), "stop it first");
    drop(nodes);

    assert_says(restored(&peers).start(account::<1>), "list only this node");
    assert_says(restored(&peers[..1]).start(Map::machine), "account");
    assert_says(
        node(1, old.path(), &peers[..1]).restore_from(old.path().join("node-2")).start(account::<1>),
        "needs an empty directory",
    );
    let first = restored(&peers[..1]).start(account::<2>).unwrap();
    assert_eq!((balance(&first), once(&first), in_third(&first)), (70, reply, 2));
    let (left, index) = send(&first, &Command::Withdraw { amount: 10 });
    assert!(left == 60 && index > reply.1, "version 1 is still in force, and indexes go on");
    first.add_member_blocking(2, peers[1]).unwrap();
    let second = node(2, new.path(), &peers[..2]).groups(3).start(account::<2>).unwrap();
    wait(second.caught_up(PATIENCE)).unwrap();
    assert!(second.status().groups.iter().all(|group| group.config.voters.len() == 2));
    until(|| first.status().members.iter().filter(|member| member.state == MemberState::Active).count() == 2);
    drop(first);
    let first = restored(&peers[..2]).start(account::<2>).unwrap();
    assert_eq!(
        [&first, &second].map(|engine| balance(make_leader(engine))),
        [60; 2],
        "a later start restores nothing"
    );
}

#[test]
fn a_node_that_is_not_ready_names_a_wrong_secret_or_list_of_peers() {
    for (secret, listed, cause) in
        [("another secret of the cluster", 2, "secret"), ("the secret of the cluster", 3, "list")]
    {
        let (dir, peers) = (tempfile::tempdir().unwrap(), addresses::<3>());
        let one =
            node(1, dir.path(), &peers[..2]).secret("the secret of the cluster").start(Map::machine).unwrap();
        let two = node(2, dir.path(), &peers[..listed]).secret(secret).start(Map::machine).unwrap();
        let said = |engine: &Engine| engine.ready_blocking(Duration::ZERO).unwrap_err().to_string();
        testkit::poll::until(Instant::now() + PATIENCE, || {
            said(&one).contains(cause) && said(&two).contains(cause)
        });
        [one, two].iter().for_each(|engine| assert_says(engine.ready_blocking(Duration::ZERO), cause));
    }
}

#[derive(Default)]
struct Notes(Vec<u8>);

impl SimpleMachine for Notes {
    fn apply(&mut self, command: &[u8], _: &mut Vec<u8>) {
        self.0.extend(command);
    }
    fn query(&self, _: &[u8], reply: &mut Vec<u8>) {
        self.save(reply);
    }
    fn save(&self, out: &mut Vec<u8>) {
        out.extend(&self.0);
    }
    fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.0 = bytes.to_vec();
        Ok(())
    }
}

#[test]
fn any_machine_is_backed_up_and_neither_damage_nor_half_a_restore_is_served() {
    let (dir, peer, notes) =
        (tempfile::tempdir().unwrap(), addresses::<1>(), |_| Simple::from(Notes::default()));
    let (cluster, backup) =
        (LocalCluster::new(3, |node| node.groups(2), notes).unwrap(), dir.path().join("backup"));
    let (client, text) =
        (wait(cluster.client().timeout(PATIENCE).connect()).unwrap(), b"note".repeat(1 << 20));
    client.group(2).unwrap().propose_blocking(text.clone()).unwrap();
    wait(cluster.node(3).backup(&backup)).unwrap();
    assert_says(wait(cluster.node(3).backup(&backup)), "is not empty");

    let file = std::fs::read_dir(backup.join("group-00002")).unwrap().next().unwrap().unwrap().path();
    let (whole, settings) = (std::fs::read(&file).unwrap(), node(1, dir.path(), &peer));
    std::fs::write(&file, [&whole[..9000], b"?", &whole[9001..]].concat()).unwrap();
    assert_says(settings.clone().restore_from(&backup).start(notes), file.to_str().unwrap());
    assert!(!dir.path().join("node-1").exists());
    std::fs::write(&file, whole).unwrap();
    // A taken port ends the start behind the restore, whose last step is then undone.
    let taken = std::net::TcpListener::bind(peer[0]).unwrap();
    assert_says(settings.clone().restore_from(&backup).start(notes), "cannot listen");
    drop(taken);
    std::fs::write(dir.path().join("node-1/restored"), "begun\n").unwrap();
    assert_says(settings.clone().start(notes), "restore again");
    let restored = settings.restore_from(&backup).start(notes).unwrap();
    assert!(restored.group(2).unwrap().query_blocking([]).unwrap() == text);
}

#[cfg(feature = "cli")]
#[test]
fn the_tools_operate_a_cluster_of_a_program() {
    let (mut cluster, dir) =
        (three_with_70(|node| node.password("a password")), tempfile::tempdir().unwrap());
    let target = format!("--target={}", cluster.node(2).client_address().unwrap());
    let run = |line: &str| tool(dir.path(), line);
    let ask = |line: &str| run(&format!("{line} {target}"));
    assert!(ask("status --check --wait=60s").unwrap().contains(r#"machine "account", version 1"#));
    assert_eq!(ask("member ls").unwrap().matches("active").count(), 3);
    [1, 2, 3].into_iter().for_each(|node| _ = ready(cluster.restart(node, account::<2>).unwrap()));
    until(|| ask("upgrade --machine").is_ok_and(|said| said.contains("version 2")));

    drop(cluster.node(2).handle::<Account<2>>().unwrap().propose(&Command::Panic));
    until(|| cluster.nodes().iter().all(|node| node.status().groups[1].stopped.is_some()));
    assert_says(cluster.node(1).ready_blocking(PATIENCE), "as told");
    assert_says(ask("status --check"), "does not serve");
    let entry = cluster.node(1).applied(GroupId(1)).unwrap().0 + 1;
    until(|| ask(&format!("skip --group=1 --entry={entry}")).is_ok());
    [1, 2, 3].into_iter().for_each(|node| _ = cluster.restart(node, account::<2>).unwrap());
    assert_eq!(send(ready(cluster.node(2)), &Command::Charge).0, 69);

    ask("backup --out=backup").unwrap();
    assert!(run("restore --from=backup --check").unwrap().contains("all as written"));
    assert_says(ask("restore --from=backup"), "give --data");
    run("restore --from=backup --data=node-1").unwrap();
    let peers = addresses::<2>();
    assert_says(node(1, dir.path(), &peers).start(account::<2>), "list only this node");
    assert_says(node(1, dir.path(), &peers[..1]).start(account::<1>), "version 2");
    assert_eq!(send(&node(1, dir.path(), &peers[..1]).start(account::<2>).unwrap(), &Command::Charge).0, 68);
}
