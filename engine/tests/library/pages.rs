//! The pages of a node, as tools and people read them.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use ringraft::{Engine, Fatal, GroupId, RestoreError, Simple, SimpleMachine, StartError};
use testkit::poll::{until, until_some};

const SOON: Duration = Duration::from_secs(30);

use crate::free_address;

/// What comes back, until the other side closes.
fn exchange(address: SocketAddr, sent: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(sent.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn get(address: SocketAddr, path: &str) -> String {
    exchange(address, &format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
}

#[test]
fn a_node_serves_its_pages_as_long_as_it_lives() {
    let dir = tempfile::tempdir().unwrap();
    let [peer, client, http, other] = [(); 4].map(|()| free_address());
    let start = |node: u16| {
        let builder = Engine::builder(node, dir.path().join(node.to_string())).shards(1).groups(2);
        builder.peer(1, peer).peer(2, other)
    };
    let one = start(1).client(client).http(http).start_kv().unwrap();
    assert_eq!(one.http_address(), Some(http));
    assert!(get(http, "/healthz").starts_with("HTTP/1.1 200 OK\r\n"));
    let waits = get(http, "/readyz");
    assert!(waits.starts_with("HTTP/1.1 503 ") && !waits.ends_with("ready\n"), "{waits}");

    let two = start(2).start_kv().unwrap();
    one.ready_blocking(SOON).unwrap();
    assert!(until(Instant::now() + SOON, || get(http, "/readyz").ends_with("\r\n\r\nready\n")));
    let needed = get(http, "/stopz");
    assert!(needed.starts_with("HTTP/1.1 503 ") && needed.contains("of 2 voters and needs 2"), "{needed}");
    assert!(
        exchange(client, "SET a 1\r\nGET a\r\nGET b\r\nMGET a b\r\nQUIT\r\n")
            .contains("$1\r\n1\r\n$-1\r\n*2\r\n")
    );
    let metrics = get(http, "/metrics?x=1");
    assert!(metrics.contains("\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"));
    assert!(metrics.contains("\n# TYPE ringraft_hits_total counter\n"));
    let open = exchange(http, "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text\r\n\r\n");
    assert!(
        open.contains("\r\nContent-Type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n")
    );
    assert!(open.contains("\n# TYPE ringraft_hits counter\n"));
    for line in ["ringraft_hits_total{shard=\"0\"} 2", "ringraft_misses_total{shard=\"0\"} 2", "# EOF"] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }
    assert!(get(http, "/status").contains("\"metrics\":{\"ringraft_groups_led\":"));
    assert!(get(http, "/").contains("<title>ringraft</title>"));
    let head = exchange(http, "HEAD / HTTP/1.0\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n") && head.ends_with("\r\n\r\n"), "{head}");

    assert!(get(http, "/nothing").starts_with("HTTP/1.1 404 "));
    let posted = exchange(http, "POST / HTTP/1.1\r\n\r\n");
    assert!(posted.starts_with("HTTP/1.1 405 ") && posted.contains("\r\nAllow: GET, HEAD\r\n"), "{posted}");
    let idle: Vec<_> = (0..100).map(|_| TcpStream::connect(http).unwrap()).collect();
    for path in ["/healthz", "http://localhost/healthz", "/metrics"] {
        assert!(get(http, path).starts_with("HTTP/1.1 200 OK\r\n"), "{path} beside idle connections");
    }
    drop(idle);
    assert!(exchange(http, "*1\r\n$4\r\nPING\r\n\r\n").starts_with("HTTP/1.1 400 "));
    assert!(
        exchange(http, &format!("GET /{} HTTP/1.1\r\n", "a".repeat(20_000))).starts_with("HTTP/1.1 400 ")
    );

    let second = start(2).http(http).start_kv().map(drop);
    assert!(second.is_err(), "its directory is in use");
    one.shutdown().unwrap();
    assert!(TcpStream::connect(http).is_err(), "nobody listens any more");
    let _held = TcpListener::bind(http).unwrap();
    let refused = start(1).http(http).start_kv().map(drop);
    assert!(matches!(refused, Err(StartError::Bind { purpose: "pages", .. })), "{refused:?}");
    two.shutdown().unwrap();
}

/// A machine whose queries wait for a lock.
struct Stuck(Arc<RwLock<()>>);

impl SimpleMachine for Stuck {
    fn apply(&mut self, _command: &[u8], _reply: &mut Vec<u8>) {}

    fn query(&self, _query: &[u8], _reply: &mut Vec<u8>) {
        drop(self.0.read());
    }

    fn save(&self, _out: &mut Vec<u8>) {}

    fn restore(&mut self, _bytes: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

#[test]
fn a_hung_shard_loses_its_group_fails_the_probes_and_does_not_hold_up_a_stop() {
    let (dir, lock) = (tempfile::tempdir().unwrap(), Arc::new(RwLock::new(())));
    let peers = [(); 3].map(|()| free_address());
    let start = |node: u16| {
        let builder = Engine::builder(node, dir.path().join(node.to_string())).shards(1).groups(1);
        let builder = (1..).zip(peers).fold(builder, |builder, (peer, address)| builder.peer(peer, address));
        let lock = Arc::clone(&lock);
        builder.http(free_address()).start(move |_| Simple::from(Stuck(Arc::clone(&lock)))).unwrap()
    };
    let mut engines: Vec<Engine> = (1..=3).map(start).collect();
    engines.iter().for_each(|engine| engine.ready_blocking(SOON).unwrap());
    let held = lock.write().unwrap();
    let leads = |engine: &Engine| engine.leader(GroupId(1)) == Some(engine.node());
    let leader = until_some(Instant::now() + SOON, || engines.iter().position(leads)).unwrap();
    // A call at the leader itself is not repeated at the next one.
    let _never_answered = engines[leader].group(1).unwrap().query("");

    let fails =
        |engine: &Engine, path| get(engine.http_address().unwrap(), path).starts_with("HTTP/1.1 503 ");
    let place = until_some(Instant::now() + SOON, || engines.iter().position(|one| fails(one, "/healthz")));
    let hung = engines.remove(place.expect("a node says that it hangs"));
    assert!(fails(&hung, "/readyz") && !engines.iter().any(|other| fails(other, "/healthz")));
    assert!(until(Instant::now() + SOON, || engines[0].group(1).unwrap().propose_blocking("").is_ok()));
    let ended = hung.shutdown().unwrap_err();
    assert!(
        matches!(ended, Fatal::Hung { shard: 0, .. }) && ended.to_string().contains("group 1"),
        "{ended}"
    );
    drop(held);
}
