//! One setting guards all ways into a node: certificates, TLS and the password, from this host and from
//! others.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use ringraft::cli::certificates::Certificates;
use ringraft_tests::steps::{lines, refused, shell};
use ringraft_tests::switch::Switch;
use testkit::needs;
use testkit::process::{Cluster, Options, Spec, data_dir, find_ringraft, free_ports};

use super::{ask, connect, shown, soon, starts_with};

const SERVER_TLS: &str = "--tls-cert node.pem --tls-key node.key";
const CLIENT_CERTIFICATE: &str = "--cert node.pem --key node.key";

/// Starts node 1 with these flags in place of `--insecure`. The files that they name are in `dir`.
fn start(options: Options, dir: &Path, flags: &str) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes: 1, pages: true, ..options }).unwrap();
    let mut spec = cluster.spec(1);
    spec.args.retain(|arg| arg != "--insecure");
    let word =
        |word: &str| if dir.join(word).is_file() { dir.join(word).into_os_string() } else { word.into() };
    spec.args.extend(flags.split_whitespace().map(word));
    cluster.launch_as(1, spec).unwrap();
    cluster.wait_ready(1).unwrap();
    cluster
}

/// The HTTP status of a page, or 000 without an answer. `url` has the host `localhost`, as the certificates
/// do.
fn status_of(cluster: &Cluster, dir: &Path, url: &str) -> String {
    let flags = "-s -m 30 -o /dev/null -w '%{http_code}' --noproxy '*' --cacert ca.pem";
    let line = format!("curl {flags} --connect-to ::{} {url}", cluster.pages_address(1));
    String::from_utf8(shell(dir, &line).stdout).unwrap()
}

/// The command by which node `id` joins at node 1's peer port.
fn joining(cluster: &Cluster, id: u16, password: Option<&str>) -> Spec {
    let mut spec = cluster.spec(id);
    let own = cluster.peer_address(id);
    for (old, new, value) in
        [("--node", "--join", cluster.peer_address(1)), ("--cluster", "--peer-listen", own)]
    {
        let at = spec.args.iter().position(|arg| arg == old).expect("every node has the flag");
        spec.args.splice(at..at + 2, [new.into(), value.to_string().into()]);
    }
    spec.args.extend(password.map(|password| format!("--password={password}").into()));
    spec
}

fn member_count(cluster: &Cluster, password: &str) -> usize {
    ask(cluster.address(1), &[password], "RINGRAFT MEMBER LIST").matches("incarnation").count()
}

#[test]
fn a_demanded_certificate_is_demanded_at_every_port() {
    let dir = data_dir().unwrap();
    Certificates::make(dir.path()).unwrap();
    let sentinel = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
    let flags = format!("{SERVER_TLS} --tls-client-ca ca.pem --sentinel {sentinel}");
    let cluster = start(Options { spare: 1, ..Options::default() }, dir.path(), &flags);
    let status = format!("$R status --wait 60s --tls-ca ca.pem --target {}", cluster.address(1));
    refused(&shell(dir.path(), &format!("{status} {SERVER_TLS}")), 0, &[]);
    for address in [cluster.address(1), sentinel] {
        starts_with(address, &[], "PING", "ERR this node serves clients under TLS only").unwrap();
    }
    let spec = joining(&cluster, 2, None);
    refused(&Command::new(spec.program).args(spec.args).output().unwrap(), 2, &["--secret-file"]);
    if needs::program("curl").is_some() {
        let urls = ["http://localhost/healthz", "http://localhost/status", "https://localhost/status"];
        assert_eq!(urls.map(|url| status_of(&cluster, dir.path(), url)), ["200", "403", "000"]);
        assert_eq!(status_of(&cluster, dir.path(), &format!("{CLIENT_CERTIFICATE} {}", urls[2])), "200");
    }

    let optional = format!("{SERVER_TLS} --tls-client-ca ca.pem --tls-client-certs optional");
    assert_eq!(ask(start(Options::default(), dir.path(), &optional).address(1), &[], "PING"), "PONG");
}

#[test]
fn the_pages_take_no_password_in_the_clear_where_the_client_port_takes_none() {
    let (Some(_), dir) = (needs::program("curl"), data_dir().unwrap()) else { return };
    Certificates::make(dir.path()).unwrap();
    let urls = [
        "http://localhost/healthz",
        "https://localhost/healthz",
        "http://localhost/metrics",
        "-u default:word http://localhost/metrics",
        "https://localhost/metrics",
        "-u default:word https://localhost/metrics",
    ];
    for (flag, expected) in [
        ("", ["200", "200", "401", "200", "401", "200"]),
        ("--tls-only", ["200", "200", "403", "403", "401", "200"]),
    ] {
        let cluster = start(Options::default(), dir.path(), &format!("{SERVER_TLS} --password word {flag}"));
        assert_eq!(urls.map(|url| status_of(&cluster, dir.path(), url)), expected, "{flag}");
    }
}

#[test]
fn other_hosts_see_the_pages_only_if_they_are_served_as_clients() {
    let (Some(_), Some(switch)) = (needs::program("curl"), Switch::start(1, 1)) else { return };
    let (_inside, dir) = (switch.enter(), data_dir().unwrap());
    Certificates::make(dir.path()).unwrap();
    let node =
        |flags: &str| start(Options { places: switch.places(), ..Options::default() }, dir.path(), flags);
    let pages = |cluster: &Cluster| {
        ["http://localhost/healthz", "http://localhost/status"].map(|url| status_of(cluster, dir.path(), url))
    };
    let secret = "--secret the-secret-of-this-cluster";

    let protected = node(secret);
    assert!(shown(connect(protected.address(1)).receive().unwrap()).starts_with("DENIED"));
    assert_eq!(pages(&protected), ["200", "403"]);
    drop(protected);

    let open = node("--insecure");
    assert_eq!(pages(&open), ["200", "200"]);
    soon(|| starts_with(open.address(1), &[], "SET a 1", "OK"));
    drop(open);

    // A certificate takes the place of a password.
    let certified = node(&format!("{secret} {SERVER_TLS} --tls-client-ca ca.pem"));
    let flags =
        format!("--tls-ca ca.pem --tls-name localhost {SERVER_TLS} --target {}", certified.address(1));
    refused(&shell(dir.path(), &format!("$R status --wait 60s {flags}")), 0, &[]);
    assert_eq!(
        status_of(&certified, dir.path(), &format!("{CLIENT_CERTIFICATE} https://localhost/status")),
        "200"
    );
}

#[test]
fn protected_mode_says_whether_other_hosts_are_refused() {
    for (flag, expected) in [("", "yes"), ("--insecure", "no")] {
        let cluster = start(Options::default(), Path::new("/nowhere"), flag);
        let reply = lines(&mut connect(cluster.address(1)), "CONFIG GET protected-mode");
        let pair = ["protected-mode", expected].map(|word| testkit::client::Value::Bulk(word.into()));
        assert_eq!(reply, testkit::client::Value::Array(pair.into()));
    }
}

#[test]
fn without_a_secret_a_node_joins_by_the_present_password() {
    let mut cluster =
        start(Options { spare: 1, ..Options::default() }, Path::new("/nowhere"), "--password old");
    soon(|| starts_with(cluster.address(1), &["old"], "SET k private", "OK"));
    assert_eq!(ask(cluster.address(1), &["old"], "CONFIG SET requirepass new"), "OK");
    for password in [None, Some("old")] {
        let spec = joining(&cluster, 2, password);
        refused(&Command::new(spec.program).args(spec.args).output().unwrap(), 2, &["--password-file"]);
        assert_eq!(member_count(&cluster, "new"), 1);
    }
    cluster.launch_as(2, joining(&cluster, 2, Some("new"))).unwrap();
    cluster.wait_ready(2).unwrap();
    soon(|| super::attempt(cluster.address(2), "new", "GET k", "private"));
    assert_eq!(member_count(&cluster, "new"), 2);
}

#[test]
fn without_a_secret_a_process_of_another_user_is_no_peer() {
    const NOBODY: u32 = 65534;
    if !rustix::process::geteuid().is_root() {
        return needs::skip("namespaces", "only root can start a node as another user");
    }
    // The other user may not be able to enter the build's directory.
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    refused(&shell(dir.path(), "install -m 755 $R ringraft"), 0, &[]);
    let cluster = start(Options::default(), Path::new("/nowhere"), "--password word");
    soon(|| starts_with(cluster.address(1), &["word"], "SET k private", "OK"));
    let own = format!("--client 127.0.0.1:{} --peer-listen 127.0.0.1:{}", free_ports(1), free_ports(1));
    let words = format!(
        "serve --print-config --data new --shards 1 --password word {own} --join {}",
        cluster.peer_address(1)
    );
    let mut serve = Command::new(dir.path().join("ringraft"));
    serve.args(words.split(' ')).current_dir(dir.path());
    refused(&serve.output().unwrap(), 0, &[]);
    refused(&serve.uid(NOBODY).gid(NOBODY).output().unwrap(), 2, &["secret"]);
    soon(|| if cluster.log(1).contains("it runs as another user") { Ok(()) } else { Err(cluster.log(1)) });
}

#[test]
fn the_password_of_a_url_reaches_its_server_and_not_the_process_list() {
    let cluster = ringraft_tests::steps::one_node(1);
    for words in ["import --from", "export --follow"] {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut tool = Command::new(find_ringraft().unwrap())
            .args(words.split(' '))
            .arg(format!("redis://ann:sesame@{}", server.local_addr().unwrap()))
            .args(["--target", &cluster.address(1).to_string()])
            .spawn()
            .unwrap();
        server.set_nonblocking(true).unwrap();
        let deadline = std::time::Instant::now() + ringraft_tests::steps::PATIENCE;
        let caller = testkit::poll::until_some(deadline, || server.accept().ok());
        let mut login = [0; 200];
        let bytes = caller.as_ref().map(|(stream, _)| stream.peek(&mut login));
        let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", tool.id()));
        tool.kill().and_then(|()| tool.wait()).unwrap();
        let (login, arguments) =
            (String::from_utf8_lossy(&login[..bytes.unwrap().unwrap()]), arguments.unwrap());
        assert!(login.contains("ann") && login.contains("sesame"), "{words}: {login}");
        assert!(arguments.contains("(hidden)@") && !arguments.contains("sesame"), "{arguments}");
    }
}
