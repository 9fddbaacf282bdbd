//! Users, settings and scripts in backups, and a backup as one stream.

use ringraft_tests::steps::{
    PATIENCE, assert_error, connect, lines, one_node, refused, shell, start, succeeded,
};
use testkit::client::{Client, Value};
use testkit::process::{Cluster, Options, data_dir};

use super::import::{assert_same, contents, fill_field_deadlines, fill_types};

const SETUP: &str =
    "ACL SETUSER shop on >pw ~shop:* +@read (+set ~log:*); ACL SETUSER keeper on >pw ~* +ringraft;
    CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru notify-keyspace-events Ex";

fn second_cluster() -> Cluster {
    start(Options { nodes: 1, groups: Some(3), ..Options::default() })
}

fn setup_of(client: &mut Client) -> [Value; 2] {
    ["ACL LIST", "CONFIG GET maxmemory* notify*"].map(|line| lines(client, line))
}

#[test]
fn the_whole_service_comes_back_through_a_stream() {
    let mut old = start(Options { nodes: 1, groups: Some(2), pages: true, ..Options::default() });
    let (new, dir, client) =
        (second_cluster(), data_dir().expect("a directory"), &mut connect(old.address(1)));
    let (from, to, run) = (old.address(1), new.address(1), |line: &str| shell(dir.path(), line));
    fill_types(from);
    fill_field_deadlines(from);
    let sha = lines(client, &format!("{SETUP}; SCRIPT LOAD return(7)")).text().expect("a name").to_string();
    refused(&run(&format!("$R backup --target {from} --out - > /dev/full")), 1, &["standard output"]);
    assert!(
        old.page(1, "/metrics")
            .expect("a page")
            .contains("\nringraft_last_backup_timestamp_seconds{shard=\"0\"} 0\n")
    );
    refused(&run(&format!("$R backup --target {from} --out - > b.tar")), 0, &["2 groups"]);
    refused(&run(&format!("head -c 500000 b.tar | $R restore --from - --target {to}")), 5, &["archive"]);
    assert_eq!(
        succeeded(&run(&format!("gzip -1 < b.tar | $R restore --json --from - --target {to}")))["scripts"],
        1
    );
    assert_eq!(run("ls").stdout, b"b.tar\n", "no temporary file stays");
    assert_same(&contents(to, &[]), &contents(from, &[]));
    assert_eq!(setup_of(&mut connect(to)), setup_of(client));
    assert_eq!(lines(&mut connect(to), &format!("EVALSHA {sha} 0")), Value::Integer(7));

    // The archive is the directory, and the time of the backup outlasts a restart.
    let began = run("mkdir b && tar -xf b.tar -C b && sed -n 's/began_unix_s =//p' b/backup.toml").stdout;
    old.kill_all();
    old.start_all().expect("it starts");
    old.wait_leaders(PATIENCE).expect("it leads");
    let metric = format!(
        "\nringraft_last_backup_timestamp_seconds{{shard=\"0\"}} {}\n",
        began.trim_ascii().escape_ascii()
    );
    let shows_it = || old.page(1, "/metrics").is_ok_and(|page| page.contains(&metric));
    assert!(testkit::poll::until(std::time::Instant::now() + PATIENCE, shows_it), "{metric}");
    succeeded(&run("$R restore --json --check --from b"));
    refused(&run("sed -i s/shop/chop/ b/setup.txt; $R restore --check --from b"), 5, &["setup.txt"]);
}

#[test]
fn the_rights_that_the_guide_names_suffice_and_a_missing_one_ends_a_backup_at_once() {
    let (cluster, dir) = (one_node(1), data_dir().expect("a directory"));
    let (address, run) = (cluster.address(1), |line: &str| shell(dir.path(), line));
    let as_user = |rules: &str, tool: &str| {
        lines(&mut connect(address), &format!("ACL SETUSER tool reset on >pw {rules}"));
        run(&format!("$R {tool} --target {address} --user tool --password pw"))
    };
    lines(&mut connect(address), "SET a 1; RPUSH b 1; SELECT 1; SET c 1");
    let rows =
        include_str!("../../docs/guide/backups.md").lines().filter_map(|line| line.strip_prefix("| `"));
    let rows = Vec::from_iter(rows.filter_map(|row| row.strip_suffix("` |")?.split_once("` | `")));
    assert_eq!(rows.len(), 4);
    for (number, (tool, rules)) in rows.into_iter().enumerate() {
        let place = match tool.starts_with("backup") {
            true => format!("--out b{number}"),
            false => "--from b0 --into-existing".to_owned(),
        };
        refused(&as_user(&rules.replace('\\', ""), &format!("{tool} {place}")), 0, &[]);
    }
    let confined = as_user("~shop:* +@all", "backup --out confined");
    refused(&confined, 1, &["NOPERM", "%R~*"]);
    assert!(!String::from_utf8_lossy(&confined.stderr).contains("again"), "{confined:?}");
}

#[test]
fn a_stopped_node_gives_its_users_and_the_target_keeps_its_own() {
    let (mut old, new, dir) = (one_node(1), second_cluster(), data_dir().expect("a directory"));
    let (from, to, run) = (old.address(1), new.address(1), |line: &str| shell(dir.path(), line));
    let client = &mut connect(from);
    lines(client, &format!("SET a 1; {SETUP}; AUTH keeper pw"));
    assert_error(client, "RINGRAFT ADDSETUP x", "NOPERM");
    let backup = format!("$R backup --target {from} --user keeper --password pw --out b");
    refused(&run(&backup), 1, &["NOPERM", "--only data"]);
    assert!(!dir.path().join("b").exists());
    refused(&run(&format!("{backup} --only data")), 0, &[]);
    let open = run(&format!("find b -perm /077; find {}/shard-* -prune -perm /077", old.data(1).display()));
    assert!(open.status.success() && open.stdout.is_empty(), "{open:?}");
    lines(&mut connect(from), "CONFIG SET requirepass old");
    old.stop(1).expect("it stops");

    lines(&mut connect(to), "CONFIG SET maxmemory 2gb requirepass new");
    let restore = format!("$R restore --json --from {} --target {to} --password new", old.data(1).display());
    succeeded(&run(&format!("{restore} --only data")));
    let client = &mut connect(to);
    assert_eq!(lines(client, "AUTH new; INCR a; ACL GETUSER shop"), Value::Null);
    let said = [
        "keeps its own user default",
        "keeps its own setting maxmemory\n",
        "restored: setting maxmemory-policy",
    ];
    refused(&run(&format!("{restore} --only setup")), 0, &said);
    assert_eq!(lines(client, "AUTH shop pw; AUTH default new; GET a"), Value::Bulk(b"2".into()));
}
