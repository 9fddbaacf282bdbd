//! Clients that are no members.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use futures_util::future::join_all;
use ringraft::{Client, ConnectError, Map, MapError, QueryError, wait};

use super::*;

/// Passes one connection on to `node` until that has answered `bytes`, and then swallows its answers.
fn falls_silent(node: SocketAddr, bytes: u64) -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let kept = listener.try_clone().unwrap();
    std::thread::spawn(move || {
        let (client, node) = (listener.accept().unwrap().0, TcpStream::connect(node).unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| (std::io::copy(&mut &client, &mut &node), node.shutdown(Shutdown::Both)));
            drop(std::io::copy(&mut (&node).take(bytes), &mut &client));
            drop(std::io::copy(&mut &node, &mut std::io::sink()));
        });
    });
    kept
}

#[test]
fn commands_and_watches_outlive_a_silent_node_and_a_restart_of_every_node() {
    let mut cluster = three_with_70(|node| node.shards(2).groups(2));
    let first = falls_silent(cluster.node(1).client_address().unwrap(), 5000);
    let client = wait(Client::to([first.local_addr().unwrap()]).timeout(PATIENCE).connect()).unwrap();
    for group in [2, 1] {
        let handle = ringraft::Handle::<Account<1>>::new(client.group(group).unwrap());
        let (mut events, before) =
            (handle.watch("", wait(handle.revision()).unwrap()), handle.query_blocking(&()).unwrap());
        let mut balances = Vec::new();
        for node in 0..=if group == 2 { 3 } else { 0 } {
            let replies: Vec<_> =
                (0..3000).map(|_| handle.propose(&Command::Deposit { amount: 1 })).collect();
            if node > 0 {
                ready(cluster.restart(node, account::<1>).unwrap());
            }
            balances.extend(replies.into_iter().map(|reply| wait(reply).unwrap()));
            first.set_nonblocking(true).unwrap();
            assert!(
                (group, node) != (2, 0) || first.accept().is_err(),
                "the other nodes come before the silent one"
            );
        }
        for (expected, (balance, revision)) in (before + 1..).zip(&balances) {
            let event = wait(events.recv()).unwrap();
            let watched = BALANCE.decode_value(event.changes[0].1.as_ref().unwrap());
            assert_eq!((*balance, watched, event.revision), (expected, Ok(expected), *revision));
        }
        assert_eq!(handle.query_blocking(&()), Ok(balances[balances.len() - 1].0));
    }
}

#[test]
fn a_port_for_other_hosts_wants_a_login_unless_the_program_says_otherwise() {
    let (dir, [peer, client]) = (tempfile::tempdir().unwrap(), addresses());
    let open = SocketAddr::from(([0, 0, 0, 0], client.port()));
    assert_says(
        Engine::builder(1, dir.path()).peer(1, peer).client(open).start(Map::machine),
        "Builder::password",
    );
    assert_says(
        Engine::builder(1, dir.path()).peer(1, peer).peer_listen(open).start(Map::machine),
        "Builder::secret",
    );
    assert_says(node(1, dir.path(), &[peer]).client(open).start(Map::machine), "Builder::password");
    assert_says(node(1, dir.path(), &[peer]).peer_listen(open).start(Map::machine), "Builder::secret");
    assert_says(node(1, dir.path(), &[peer]).peers("2=nowhere:none").start(Map::machine), "2=nowhere:none");
    drop(node(1, dir.path(), &[peer]).client(open).insecure().start(Map::machine).unwrap());

    let settings = node(1, dir.path(), &[peer]).client(client).password("first password");
    assert!(!format!("{settings:?}").contains("first password"));
    let _engine = settings.start(Map::machine).unwrap();
    let connect = |password: &str| wait(Client::to([client]).timeout(PATIENCE).password(password).connect());
    assert_says(wait(Client::to([client]).connect()), "NOAUTH");
    assert!(matches!(connect("wrong"), Err(ConnectError::Refused(why)) if why.contains("WRONGPASS")));
    assert_says(connect("first password").unwrap().handle::<Account<1>>(), r#"is "map""#);
    assert_says(wait(Client::to([peer]).timeout(Duration::ZERO).connect()), "not that for its peers");
    let mut tool = TcpStream::connect(client).unwrap();
    tool.write_all(b"RINGRAFT STATUS\r\n*2\r\n$4\r\nAUTH\r\n$14\r\nfirst password\r\nCONFIG SET requirepass second\r\nGET a\r\n").unwrap();
    tool.shutdown(Shutdown::Write).unwrap();
    let said = std::io::read_to_string(tool).unwrap();
    assert!(
        said.starts_with("-NOAUTH")
            && said.contains("\n+OK\r\n+OK\r\n-ERR this node runs the machine \"map\""),
        "{said}"
    );
    assert!(connect("second").is_ok() && connect("first password").is_err());
}

#[test]
fn a_returning_node_obeys_no_password_that_was_withdrawn_meanwhile() {
    let (dir, peers, ports) = (tempfile::tempdir().unwrap(), addresses::<3>(), addresses::<3>());
    let start = |id: u16| {
        let settings = node(id, dir.path(), &peers).client(ports[usize::from(id) - 1]).password("old");
        settings.start(Map::machine).unwrap()
    };
    let send = |at: usize, lines: &str| {
        let mut tool = TcpStream::connect(ports[at]).unwrap();
        tool.write_all(lines.as_bytes()).and_then(|()| tool.shutdown(Shutdown::Write)).unwrap();
        tool
    };
    let said = |tool| std::io::read_to_string(tool).unwrap();
    let [one, two, three] = [1, 2, 3].map(start);
    ready(&three);
    drop(three);
    until(|| said(send(0, "AUTH old\r\nCONFIG SET requirepass new\r\n")).starts_with("-WRONGPASS"));
    drop((one, two));

    let three = start(3);
    let early = send(2, "AUTH old\r\nCONFIG SET requirepass taken\r\n");
    let _others = [1, 2].map(start);
    let replies = said(early);
    assert!(replies.starts_with("+OK\r\n-"), "{replies}");
    ready(&three);
    until(|| said(send(2, "AUTH new\r\n")) == "+OK\r\n");
}

#[cfg(feature = "cli")]
#[test]
fn the_tool_replaces_the_passwords_of_a_program() {
    let (dir, [peer, client]) = (tempfile::tempdir().unwrap(), addresses());
    let settings = node(1, dir.path(), &[peer]).client(client).password("a password");
    let engine = settings.start(Map::machine).unwrap();
    ready(&engine);
    let connect = |password: &str| wait(Client::to([client]).timeout(PATIENCE).password(password).connect());
    let replace = |count| {
        let lines = String::from_iter((0..count).map(|number| format!("password-{number}\n")));
        std::fs::write(dir.path().join("new"), lines).unwrap();
        tool(dir.path(), &format!("password --new-file new --target {client}"))
    };
    assert_says(replace(17), "16 passwords");
    assert!(connect("a password").is_ok());
    replace(16).unwrap();
    assert_eq!(
        ["password-0", "password-15", "a password"].map(|own| connect(own).is_ok()),
        [true, true, false]
    );
}

#[test]
fn large_values_and_many_watches_travel_through_tls() {
    let (dir, [peer, address]) = (tempfile::tempdir().unwrap(), addresses());
    // As `openssl req -x509` makes them.
    let [(ours, key), (other, _)] = [(); 2].map(|()| {
        let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    });
    let [cert, key, other] = [("cert", ours), ("key", key), ("other", other)].map(|(name, text)| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name)
    });
    let settings = node(1, dir.path(), &[peer])
        .client(address)
        .options(|all| (all.tls_cert, all.tls_key) = (Some(cert.clone()), Some(key)));
    let _engine = settings.start(Map::machine).unwrap();
    let connect = |ca| wait(Client::to([address]).timeout(PATIENCE).tls_ca(ca).unwrap().connect());
    assert_says(connect(other), "certificate");
    let (map, large) = (connect(cert).unwrap().map().unwrap(), vec![7; 16 << 20]);
    map.put("large", large.clone()).wait().unwrap();
    let reads: Vec<_> = (0..12).map(|_| map.get("large")).collect();
    assert!(reads.into_iter().all(|read| read.wait().unwrap().unwrap() == large));
    let after = map.revision().wait().unwrap();
    let count = testkit::needs::size(1000, 10_000);
    let watches: Vec<_> = (0..count).map(|number| map.watch(format!("{number}/"), after)).collect();
    let all = (0..count).fold(ringraft::Batch::new(), |batch, number| batch.put(format!("{number}/"), ""));
    map.commit(all).wait().unwrap();
    assert!(watches.into_iter().all(|mut watch| wait(watch.recv()).unwrap().changes.len() == 1));
}

#[test]
fn nonsense_at_the_port_ends_at_most_its_own_connection() {
    let cluster = LocalCluster::new(1, |node| node, Map::machine).unwrap();
    let (map, random) = (
        wait(cluster.client().timeout(PATIENCE).connect()).unwrap().map().unwrap(),
        &mut fastrand::Rng::with_seed(1),
    );
    let packet = |kind: u8, body: &[u8]| {
        testkit::client::encode(&[b"MACHINE", &[&[kind][..], &[0; 8], &1_u64.to_le_bytes(), body].concat()])
    };
    // The only entry in the log of a test, behind its length.
    let test = ringraft::Test::new(ringraft::map::MapMachine);
    Map::new(test.group()).lock("name", PATIENCE).wait().map(std::mem::forget).unwrap();
    let log = test.log();
    let command = &log[28..][..log[24].into()];
    for _ in 0..300 {
        let mut bytes = packet(0, b"");
        for _ in 0..20 {
            let mut body = command.to_vec();
            (0..random.u8(..3)).for_each(|_| body[random.usize(..command.len())] = random.u8(..));
            bytes.extend(packet(random.u8(1..6), &body[..random.usize(..4 * body.len()).min(body.len())]));
        }
        let at = random.usize(..bytes.len());
        bytes[at] = random.u8(..);
        let mut stranger = TcpStream::connect(cluster.node(1).client_address().unwrap()).unwrap();
        drop(stranger.write_all(&bytes).and_then(|()| stranger.shutdown(Shutdown::Write)));
        drop(std::io::copy(&mut stranger, &mut std::io::sink()));
    }
    assert!(map.holder("name").wait().unwrap().is_some(), "some commands were sound, and the group goes on");
}

#[test]
fn a_lock_passes_on_when_the_node_of_its_holder_has_gone() {
    let mut cluster = LocalCluster::new(3, |node| node.deadline(PATIENCE), Map::machine).unwrap();
    let [near, far] = [1, 2].map(|node| cluster.node(node).map().unwrap());
    let first =
        make_leader(cluster.node(1)).map().unwrap().lock("job", Duration::from_secs(3)).wait().unwrap();
    let (second, mut watch) = (far.lock("job", PATIENCE), near.watch("nothing", 0));
    cluster.stop(1).unwrap();
    assert_eq!(wait(watch.recv()), Err(MapError::Read(QueryError::Dead)));
    assert!(second.wait().unwrap().token() > first.token());
    wait(first.lost());
    assert_eq!(far.put_leased("late", "", first.lease()).wait(), Err(MapError::LeaseLost));
}

#[test]
fn thousands_of_leases_live_together_and_a_long_queue_gets_its_lock_in_order() {
    let cluster = LocalCluster::new(3, |node| node.deadline(PATIENCE), Map::machine).unwrap();
    let map = wait(cluster.client().timeout(PATIENCE).connect()).unwrap().map().unwrap();
    let leases = wait(join_all((0..testkit::needs::size(2000, 3000)).map(async |number| {
        let lease = map.lease(PATIENCE).await.unwrap();
        map.put_leased(format!("leased/{number}"), "", &lease).await.map(|_| lease).unwrap()
    })));
    let tokens = std::sync::Mutex::new(Vec::new());
    wait(join_all((0..testkit::needs::size(100, 300)).map(async |_| {
        let lock = map.lock("one", PATIENCE).await.unwrap();
        tokens.lock().unwrap().push(lock.token());
    })));
    let count = || map.page(ringraft::Prefix::new("leased/"), 5000).wait().unwrap().len();
    assert!(tokens.lock().unwrap().is_sorted() && count() == leases.len());
    drop(leases);
    until(|| count() == 0);
}

#[test]
fn a_watch_ends_when_another_cluster_answers() {
    let (dir, [peer, client]) = (tempfile::tempdir().unwrap(), addresses());
    let start = |name| node(1, &dir.path().join(name), &[peer]).client(client).start(Map::machine).unwrap();
    let first = start("first");
    let map = wait(Client::to([client]).timeout(PATIENCE).connect()).unwrap().map().unwrap();
    let mut watch = map.watch("", map.revision().wait().unwrap());
    drop(first);
    let _second = start("second");
    assert_eq!(wait(watch.recv()), Err(MapError::OtherCluster));
}

#[test]
fn a_node_without_a_replica_serves_calls_watches_and_backups() {
    let cluster =
        LocalCluster::new(4, |node| node.options(|all| all.replicas = Some(3)), account::<1>).unwrap();
    let mut guest = None;
    let has_guest = || {
        let voters = |node: &Engine| {
            node.status()
                .groups
                .iter()
                .find(|group| group.group == GroupId(1))
                .map(|group| group.config.voters.clone())
        };
        guest = cluster.nodes().iter().find(|node| {
            voters(node).is_some_and(|voters| voters.len() == 3 && !voters.contains(&node.node()))
        });
        guest.is_some()
    };
    assert!(testkit::poll::until(std::time::Instant::now() + PATIENCE, has_guest));
    let handle = guest.unwrap().handle::<Account<1>>().unwrap();
    let mut events = handle.watch("", wait(handle.revision()).unwrap());
    for (expected, node) in (1..).zip(cluster.nodes()) {
        let (balance, revision) = send(node, &Command::Deposit { amount: 1 });
        assert_eq!(
            (balance, wait(events.recv()).unwrap().revision, handle.query_blocking(&())),
            (expected, revision, Ok(expected))
        );
    }

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    wait(guest.unwrap().backup(&backup)).unwrap();
    let restored = node(1, dir.path(), &addresses::<1>()).restore_from(&backup).start(account::<1>).unwrap();
    assert_eq!(balance(ready(&restored)), 4);
}

#[test]
fn a_lock_does_not_outlive_a_restore_and_later_tokens_are_higher() {
    let (dir, [peer, client]) = (tempfile::tempdir().unwrap(), addresses());
    let (builder, backup) =
        (|name| node(1, &dir.path().join(name), &[peer]).client(client), dir.path().join("backup"));
    let first = builder("first").start(Map::machine).unwrap();
    let map = wait(Client::to([client]).timeout(PATIENCE).connect()).unwrap().map().unwrap();
    let saved = map.lease(10 * PATIENCE).wait().unwrap();
    wait(first.backup(&backup)).unwrap();
    (0..20).for_each(|_| drop(map.put("k", "").wait()));
    let old = map.lock("M", 10 * PATIENCE).wait().unwrap();
    drop(first);
    let _second = builder("second").restore_from(backup).start(Map::machine).unwrap();
    assert_eq!(map.page(.., 9).wait(), Ok(Vec::new()));
    let new = map.lock("M", 10 * PATIENCE).wait().unwrap();
    assert!(new.lease().id() > old.lease().id() && new.token() > 1 << 50);
    let holds = |lock| map.commit(ringraft::Batch::new().require_lock(lock).put("k", "")).wait().unwrap();
    assert!(holds(&new) && !holds(&old));
    assert_eq!(map.put_leased("late", "", &saved).wait(), Err(MapError::LeaseLost));
    wait(old.lost());
    old.unlock().wait().unwrap();
    assert_eq!(map.holder("M").wait().unwrap().map(|holder| holder.token), Some(new.token()));

    map.page(.., 9).wait().unwrap().into_iter().for_each(|(key, _)| drop(map.delete(key).wait()));
    wait(new.lost());
    assert!(new.lease().is_lost(), "its key was deleted");
}

#[test]
fn a_program_joins_a_cluster_and_no_other() {
    let (dir, [one, two, other]) = (tempfile::tempdir().unwrap(), addresses());
    let [first, _other] = [("one", one), ("other", other)]
        .map(|(name, peer)| node(1, &dir.path().join(name), &[peer]).start(Map::machine).unwrap());
    ready(&first);
    first.map().unwrap().put("k", "v").wait().unwrap();
    let join = |member: SocketAddr| {
        ringraft::Engine::embedded(2, dir.path().join("two"))
            .peer_listen(two)
            .join(&member.to_string())
            .deadline(PATIENCE)
            .start(Map::machine)
    };
    for _start in 0..2 {
        let second = join(one).unwrap();
        ready(&second);
        assert_eq!(second.map().unwrap().get("k").wait(), Ok(Some(b"v".to_vec())));
    }
    until(|| join(other).is_err_and(|error| error.to_string().contains("join with an empty directory")));
}

#[test]
fn a_program_that_joins_asks_again_if_the_member_hangs_up() {
    let (dir, [one, two]) = (tempfile::tempdir().unwrap(), addresses());
    let first = node(1, dir.path(), &[one]).start(Map::machine).unwrap();
    ready(&first).map().unwrap().put("k", "v").wait().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let member = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().skip(1).map(Result::unwrap) {
            let node = TcpStream::connect(one).unwrap();
            std::thread::scope(|scope| {
                scope.spawn(|| (std::io::copy(&mut &client, &mut &node), node.shutdown(Shutdown::Both)));
                drop(std::io::copy(&mut &node, &mut &client));
            });
        }
    });
    let second = node(2, dir.path(), &[]).peer(2, two).join(&member).start(Map::machine).unwrap();
    assert_eq!(ready(&second).map().unwrap().get("k").wait(), Ok(Some(b"v".to_vec())));
}
