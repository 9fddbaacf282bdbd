//! The rows of the [operators' commands](node::operators), and RINGRAFT IN.

use net::resp::parse_integer;
use node::base::placement::Placement;
use node::operators::Operation;
use node::request::Kind;
use redis::table::Row;
use redis::{Ask, Asked, Gather, Plan, Way, refuse};

const fn row(name: &'static str, full_name: &'static str, arity: i8, front: redis::table::Front) -> Row {
    Row::sub(name, full_name, arity, front).flags("admin stale").for_tools()
}

const CHANGES: &str = "nondeterministic_output";

/// The commands beyond Redis's.
pub static COMMANDS: [Row; 1] = [Row::new("ringraft", -2, redis::container)
    .about("server", "7.0.0", "Commands beyond Redis")
    .secrets(&[("addsetup", 1)])
    .with(&[
        row("addsetup", "ringraft|addsetup", 3, redis::transfer::add)
            .about("", "7.0.0", "Adds the users and settings that RINGRAFT GETSETUP gave: SETUP"),
        row("balance", "ringraft|balance", 3, |ask| carry_out(Operation::balance(ask.args[2], ask.view.level()), ask))
            .hints("", CHANGES)
            .about("", "7.0.0", "Lets groups split and merge by themselves: ON, OFF, STATUS, or HOLD for some seconds"),
        row("files", "ringraft|files", 3, operate)
            .on_all_keys()
            .hints("", CHANGES)
            .about("", "7.0.0", "The snapshot files of a group, kept for RINGRAFT READ: GROUP"),
        row("getsetup", "ringraft|getsetup", 2, redis::transfer::get)
            .about("", "7.0.0", "The users and settings, for a backup"),
        row("group", "ringraft|group", -3, regroup).about("", "7.0.0", "Splits and merges groups in the background: SPLIT SLOT, MERGE GROUP INTO, CANCEL GROUP"),
        row("help", "ringraft|help", 2, redis::help)
            .flags("loading stale")
            .about("", "7.0.0", "Lists the subcommands"),
        row("in", "ringraft|in", -4, within)
            .flags("write")
            .about("", "7.0.0", "Carries out one command in a database, whatever SELECT says: DB COMMAND [ARGUMENT ...]"),
        row("member", "ringraft|member", -3, member)
            .hints("", CHANGES)
            .about("", "7.0.0", "Changes the nodes and what they hold: ADD NODE=IP:PORT, REMOVE NODE, KEEP NODE, LIST, REPLICAS COUNT, MOVE GROUP FROM TO, CANCEL GROUP"),
        row("moment", "ringraft|moment", 2, moment)
            .on_all_keys()
            .hints("", CHANGES)
            .about("", "7.0.0", "Saves all groups of this node at one moment, for RINGRAFT FILES on this connection"),
        row("read", "ringraft|read", 5, operate)
            .on_all_keys()
            .hints("", CHANGES)
            .about("", "7.0.0", "Bytes of a file that RINGRAFT FILES named: FILE OFFSET BYTES"),
        row("skip", "ringraft|skip", 4, operate).about(
            "",
            "7.0.0",
            "Has all replicas of a group step over an entry at which it has stopped on every node: GROUP INDEX",
        ),
        row("snapshot", "ringraft|snapshot", -2, operate).about(
            "",
            "7.0.0",
            "Saves all groups of this node in the background, or one of them: [GROUP]",
        ),
        row("status", "ringraft|status", -2, operate)
            .flags("loading stale")
            .hints("", CHANGES)
            .about("", "7.0.0", "Nodes, shards and groups"),
        row("transfer", "ringraft|transfer", 4, operate)
            .about("", "7.0.0", "Hands the leadership of a group to a node: GROUP NODE"),
        row("upgrade", "ringraft|upgrade", 3, operate)
            .about("", "7.0.0", "Raises the feature level of the cluster, once every node supports it: LEVEL"),
    ])];

fn within<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let db = parse_integer(ask.args[2]).and_then(|db| u8::try_from(db).ok());
    let Some(db) = db.filter(|db| *db < redis::DATABASES) else {
        return refuse(ask.out, format_args!("ERR DB index is out of range"));
    };
    if ask.args[3].eq_ignore_ascii_case(b"ringraft") {
        return refuse(ask.out, format_args!("ERR RINGRAFT IN takes a command of Redis"));
    }
    let chosen = std::mem::replace(&mut ask.session.db, db);
    let plan = redis::plan(ask.session, &ask.args[3..], ask.view, ask.out);
    if ask.session.db == db {
        ask.session.db = chosen;
    }
    plan
}

fn member<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.args[2].eq_ignore_ascii_case(b"add") && !ask.session.may_add_nodes() {
        return refuse(
            ask.out,
            format_args!("NOPERM a new node gets all keys and users, so this user also needs +acl|setuser"),
        );
    }
    operate(ask)
}

/// RINGRAFT MOMENT. It names no entries where no transactions span the groups.
fn moment<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    if ask.view.spans_groups()
        || !ask.view.ranges().has_several() && net::steps::CROSS_GROUP.allowed_at(ask.view.level()).is_ok()
    {
        return Plan::Cut;
    }
    net::resp::reply::array_header(ask.out, 0);
    Plan::Done
}

fn regroup<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let view = ask.view;
    let shards = view.nodes().iter().find(|node| node.id == view.own().node).map_or(1, |node| node.shards);
    let placement = Placement { shards, groups: view.slot_map().groups().into() };
    carry_out(Operation::change_groups(&ask.args[2..], placement, view.level()), ask)
}

fn operate<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    carry_out(Operation::parse(ask.args[1], &ask.args[2..], &ask.view.ranges(), ask.view.level()), ask)
}

fn carry_out<'a>(operation: Result<Operation, String>, ask: Ask<'a, '_>) -> Plan<'a> {
    match operation {
        Ok(Operation::Ask(group, kind, bytes, in_words)) => {
            let way = match kind {
                Kind::Read => Way::Read,
                Kind::Write => Way::Write,
                _ => Way::Control,
            };
            Plan::Ask(Asked { group, way, bytes }, Gather::words(in_words))
        }
        Ok(Operation::Files(asked)) => Plan::Files(asked),
        Ok(Operation::CheckpointAll) => Plan::CheckpointAll,
        Ok(Operation::Status) => Plan::Status(&ask.args[2..]),
        Err(error) => refuse(ask.out, format_args!("{error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::fixture::{FakeCluster, FakeView};
    use net::handshake::Address;
    use net::resp::Proto;
    use node::members::{Ask as Question, Command, Members, Verdict};
    use node::request::control::Control;
    use raft::{GroupId, NodeId};
    use redis::{FilesAsk, READ_BYTES_MAX, Redirect, Session, plan};
    use std::time::Duration;

    fn session() -> Session {
        let address = "127.0.0.1:1".parse().unwrap();
        Session::new(1, address, address, Duration::ZERO)
    }

    fn asked(line: &str) -> Result<(Asked, Gather), String> {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut out = Vec::new();
        match plan(&mut session(), &args, &FakeView::new(16, Redirect::Moved), &mut out) {
            Plan::Ask(asked, gather) => Ok((asked, gather)),
            Plan::Done => Err(String::from_utf8(out).unwrap()),
            other => panic!("{other:?}"),
        }
    }

    fn words(line: &str, answer: &[u8]) -> String {
        let (_, mut gather) = asked(line).expect("a question");
        assert!(gather.add(0, answer), "one part is all");
        let mut out = Vec::new();
        gather.finish(Proto::Resp3, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn members_are_asked_for_in_group_0() {
        let (add, _) = asked("RINGRAFT MEMBER ADD 4=127.0.0.1:7401").unwrap();
        assert_eq!((add.group, add.way), (GroupId(0), Way::Write));
        let peer = Address::new("127.0.0.1", 7401).unwrap();
        assert_eq!(add.bytes, Command::Add { node: NodeId(4), peer }.encode());
        let (remove, _) = asked("ringraft member remove 2").unwrap();
        assert_eq!(remove.bytes, Command::Remove { node: NodeId(2) }.encode());
        let (list, _) = asked("ringraft member LIST").unwrap();
        assert_eq!((list.way, list.bytes), (Way::Read, Question::List.encode()));
        let (transfer, _) = asked("RINGRAFT TRANSFER 3 2").unwrap();
        assert_eq!((transfer.group, transfer.way), (GroupId(3), Way::Control));
        assert_eq!(transfer.bytes, Control::Transfer(NodeId(2)).encode());
    }

    #[test]
    fn nonsense_is_refused_on_the_spot() {
        for (line, error) in [
            ("RINGRAFT MEMBER ADD", "-ERR syntax error"),
            ("RINGRAFT MEMBER ADD 4", "-ERR --cluster: \"4\" is not NODE=IP:PORT"),
            ("RINGRAFT MEMBER ADD 0=127.0.0.1:7401", "-ERR --cluster"),
            ("RINGRAFT MEMBER ADD 4=0.0.0.0:7401", "-ERR node 4 has the address 0.0.0.0:7401"),
            ("RINGRAFT MEMBER REMOVE 0", "-ERR a node is a number"),
            ("RINGRAFT MEMBER REMOVE two", "-ERR a node is a number"),
            ("RINGRAFT MEMBER LIST all", "-ERR syntax error"),
            ("RINGRAFT MEMBER PROMOTE 4", "-ERR syntax error"),
            ("RINGRAFT MEMBER", "-ERR wrong number of arguments for 'ringraft|member' command"),
            ("RINGRAFT TRANSFER 17 2", "-ERR a group is a number from 0 to 16"),
            ("RINGRAFT TRANSFER 3 x", "-ERR a node is a number"),
            ("RINGRAFT SKIP 0 7", "-ERR a group is a number from 1 to 16"),
            ("RINGRAFT SKIP 3 -7", "-ERR an entry is a number"),
            ("RINGRAFT UPGRADE 0", "-ERR a feature level is a number from 1 on"),
            ("RINGRAFT UPGRADE", "-ERR wrong number of arguments for 'ringraft|upgrade' command"),
        ] {
            let refused = asked(line).expect_err(line);
            assert!(refused.starts_with(error), "{line}: {refused}");
        }
    }

    #[test]
    fn answers_are_put_into_words() {
        let add = "RINGRAFT MEMBER ADD 4=127.0.0.1:7401";
        assert_eq!(words(add, &[Verdict::Done as u8]), "+OK\r\n");
        for byte in 1..=9 {
            let text = words(add, &[byte]);
            assert!(text.starts_with('-') && text.ends_with("\r\n"), "{text}");
        }
        assert!(words(add, &[31]).starts_with("-ERR a part"));
        assert_eq!(words(add, b"-TIMEOUT outcome unknown\r\n"), "-TIMEOUT outcome unknown\r\n");
        assert_eq!(words("RINGRAFT TRANSFER 3 2", &[0]), "+OK\r\n");
        assert!(words("RINGRAFT TRANSFER 3 2", &[1]).starts_with("-NOVOTER "));
        assert_eq!(words("RINGRAFT SKIP 3 7", &[0]), "+OK\r\n");
        let applied = words("RINGRAFT SKIP 3 7", &[9, 2, 0, 3, 0]);
        assert!(
            applied.starts_with("-APPLIED the group has not stopped at this entry on node 2, 3"),
            "{applied}"
        );
        assert_eq!(words("RINGRAFT UPGRADE 2", &[0]), "+OK\r\n");
        assert_eq!(words("RINGRAFT UPGRADE 2", b"\x03node 2 is old"), "-LEVEL node 2 is old\r\n");
        assert!(
            words("RINGRAFT UPGRADE 2", &[2]).starts_with("-LEVEL the node that leads"),
            "the first release"
        );
        let members = Members::default();
        assert_eq!(words("RINGRAFT MEMBER LIST", &members.encode()), "$2\r\n[]\r\n");
    }

    fn planned(line: &str) -> Result<FilesAsk, String> {
        let (view, mut session) =
            (FakeView::new(4, Redirect::Proxy), FakeCluster::new(4, Redirect::Proxy).session);
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut out = Vec::new();
        match redis::plan(&mut session, &args, &view, &mut out) {
            Plan::Files(asked) => Ok(asked),
            Plan::Done => Err(String::from_utf8(out).unwrap()),
            other => panic!("{line} is planned as {other:?}"),
        }
    }

    #[test]
    fn groups_and_files_are_asked_for() {
        assert_eq!(planned("RINGRAFT FILES 1"), Ok(FilesAsk::List(GroupId(1))));
        assert_eq!(planned("ringraft snapshot 4"), Ok(FilesAsk::Save(GroupId(4))));
        let name = "g3-i42-t7-b0".parse().unwrap();
        assert_eq!(
            planned("RINGRAFT READ g3-i42-t7-b0.run 4096 1048576"),
            Ok(FilesAsk::Read { name, offset: 4096, bytes: READ_BYTES_MAX })
        );
    }

    #[test]
    fn malformed_requests_for_files_are_refused() {
        for (line, reason) in [
            ("RINGRAFT FILES 0", "a number from 1 to 4"),
            ("RINGRAFT FILES 5", "a number from 1 to 4"),
            ("RINGRAFT SNAPSHOT x", "a number from 1 to 4"),
            ("RINGRAFT FILES", "wrong number of arguments"),
            ("RINGRAFT SNAPSHOT 1 2", "wrong number of arguments"),
            ("RINGRAFT READ ../node.toml 0 1", "named as RINGRAFT FILES names it"),
            ("RINGRAFT READ g3-i42-t7-b0.run.tmp 0 1", "named as RINGRAFT FILES names it"),
            ("RINGRAFT READ g3-i42-t7-b0.run -1 1", "a number from 0"),
            ("RINGRAFT READ g3-i42-t7-b0.run 99999999999999999999 1", "a number from 0"),
            ("RINGRAFT READ g3-i42-t7-b0.run 0 0", "1 to 1048576 bytes"),
            ("RINGRAFT READ g3-i42-t7-b0.run 0 1048577", "1 to 1048576 bytes"),
        ] {
            let refused = planned(line).expect_err(line);
            assert!(refused.starts_with("-ERR ") && refused.contains(reason), "{line}: {refused}");
        }
    }
}
