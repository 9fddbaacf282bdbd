//! RINGRAFT MEMBER, TRANSFER, SKIP and UPGRADE: the operators' commands.

pub(crate) mod files;

use net::forming::MEMBERS_MAX;
use net::handshake::Address;
use net::resp::{parse_integer, reply};
use node::base::error::SkipError;
use node::base::level::{Level, SKIP};
use node::compat::peer_list::parse_member;
use node::members::{Ask as Question, Command, Members, Verdict, names_behind};
use node::request::control::{ControlAnswer, OLDER_LEADER, raise_request, transfer_request};
use raft::{GroupId, Index, NodeId};
use redis::table::Row;
use redis::{Ask, Asked, ClusterView, Gather, Plan, Way, refuse, syntax_error};

/// The node directory.
const DIRECTORY: GroupId = GroupId(0);

const fn row(name: &'static str, full_name: &'static str, arity: i8, front: redis::table::Front) -> Row {
    Row::sub(name, full_name, arity, front).flags("admin stale")
}

const CHANGES: &str = "nondeterministic_output";

/// The commands beyond Redis's.
pub(crate) static COMMANDS: [Row; 1] = [Row::new("ringraft", -2, redis::container)
    .about("server", "7.0.0", "Commands beyond Redis")
    .with(&[
        row("files", "ringraft|files", 3, files::list)
            .hints("", CHANGES)
            .about("", "7.0.0", "The snapshot files of a group of this shard, kept for RINGRAFT READ: GROUP"),
        row("help", "ringraft|help", 2, redis::help)
            .flags("loading stale")
            .about("", "7.0.0", "Lists the subcommands"),
        row("in", "ringraft|in", -4, within)
            .flags("write")
            .about("", "7.0.0", "Carries out one command in a database, whatever SELECT says: DB COMMAND [ARGUMENT ...]"),
        row("member", "ringraft|member", -3, member)
            .hints("", CHANGES)
            .about("", "7.0.0", "Adds, removes and lists nodes: ADD NODE=IP:PORT, REMOVE NODE, LIST"),
        row("read", "ringraft|read", 5, files::read)
            .hints("", CHANGES)
            .about("", "7.0.0", "Bytes of a file that RINGRAFT FILES named: FILE OFFSET BYTES"),
        row("skip", "ringraft|skip", 4, skip).about(
            "",
            "7.0.0",
            "Has all replicas of a group step over an entry at which it has stopped on every node: GROUP INDEX",
        ),
        row("snapshot", "ringraft|snapshot", -2, files::save).about(
            "",
            "7.0.0",
            "Saves all groups of this node in the background, or one of this shard: [GROUP]",
        ),
        row("status", "ringraft|status", -2, |ask| Plan::Status(&ask.args[2..]))
            .flags("loading stale")
            .hints("", CHANGES)
            .about("", "7.0.0", "Nodes, shards and groups"),
        row("transfer", "ringraft|transfer", 4, transfer)
            .about("", "7.0.0", "Hands the leadership of a group to a node: GROUP NODE"),
        row("upgrade", "ringraft|upgrade", 3, upgrade)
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
    let (args, out) = (ask.args, ask.out);
    let ask = |way, bytes, worded| Plan::Ask(Asked { group: DIRECTORY, way, bytes }, Gather::words(worded));
    match (&*args[2].to_ascii_lowercase(), &args[3..]) {
        (b"list", []) => ask(Way::Read, Question::List.encode(), list_in_words),
        (b"add", [member]) => match parse_addition(member) {
            Ok(command) => ask(Way::Write, command.encode(), verdict_in_words),
            Err(problem) => refuse(out, format_args!("ERR {problem}")),
        },
        (b"remove", [node]) => match parse_node(node) {
            Some(node) => ask(Way::Write, Command::Remove { node }.encode(), verdict_in_words),
            None => refuse(out, format_args!("ERR a node is a number from 1 to 65535")),
        },
        _ => syntax_error(out),
    }
}

fn transfer<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let out = &mut *ask.out;
    let group = match parse_group(ask.args, ask.view, 0) {
        Ok(group) => group,
        Err(problem) => return refuse(out, format_args!("ERR {problem}")),
    };
    let Some(node) = parse_node(ask.args[3]) else {
        return refuse(out, format_args!("ERR a node is a number from 1 to 65535"));
    };
    let asked = Asked { group, way: Way::Control, bytes: transfer_request(node) };
    Plan::Ask(asked, Gather::words(handover_in_words))
}

fn skip<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let out = &mut *ask.out;
    let group = match parse_group(ask.args, ask.view, 1) {
        Ok(group) => group,
        Err(problem) => return refuse(out, format_args!("ERR {problem}")),
    };
    let Some(index) = parse_integer(ask.args[3]).and_then(|index| u64::try_from(index).ok()) else {
        return refuse(
            out,
            format_args!("ERR an entry is a number, as `ringraft status` shows it before the @"),
        );
    };
    if let Err(too_low) = SKIP.allowed_at(ask.view.level()) {
        return refuse(out, format_args!("LEVEL {too_low}"));
    }
    let bytes = Command::Skip { group, index: Index(index) }.encode();
    Plan::Ask(Asked { group: DIRECTORY, way: Way::Write, bytes }, Gather::words(verdict_in_words))
}

/// Parses a command's group argument, which must be at least `first`.
fn parse_group(args: &[&[u8]], view: &dyn ClusterView, first: u32) -> Result<GroupId, String> {
    let groups = u32::from(view.slot_map().groups());
    let group = parse_integer(args[2]).and_then(|group| u32::try_from(group).ok());
    let group = group.filter(|group| (first..=groups).contains(group));
    group.map(GroupId).ok_or_else(|| format!("a group is a number from {first} to {groups}"))
}

fn upgrade<'a>(ask: Ask<'a, '_>) -> Plan<'a> {
    let out = &mut *ask.out;
    let level = parse_integer(ask.args[2]).and_then(|level| u16::try_from(level).ok());
    let Some(level) = level.filter(|level| *level >= Level::FIRST.0) else {
        return refuse(out, format_args!("ERR a feature level is a number from 1 on"));
    };
    let asked = Asked { group: DIRECTORY, way: Way::Control, bytes: raise_request(Level(level)) };
    Plan::Ask(asked, Gather::words(upgrade_in_words))
}

fn parse_node(word: &[u8]) -> Option<NodeId> {
    let number = parse_integer(word).and_then(|number| u16::try_from(number).ok())?;
    (number > 0).then_some(NodeId(number))
}

/// Parses `4=10.0.0.4:7401`. The client must resolve host names, as a look-up may block for a long time.
fn parse_addition(word: &[u8]) -> Result<Command, String> {
    let (node, address) = std::str::from_utf8(word)
        .map_err(|_| "a member is NODE=IP:PORT".to_owned())
        .and_then(|text| parse_member(text).map_err(|error| error.to_string()))?;
    if address.ip().is_unspecified() {
        return Err(format!("node {node} has the address {address}, which no peer can connect to"));
    }
    let peer = Address::new(&address.ip().to_string(), address.port()).map_err(|error| error.to_string())?;
    Ok(Command::Add { node, peer })
}

fn list_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let members = Members::decode(answer)?;
    reply::bulk(out, node::observe::status::members_json(&members).as_bytes());
    Some(())
}

fn verdict_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let refusal = match Verdict::from_byte(*answer.first()?)? {
        Verdict::Done => {
            reply::ok(out);
            return Some(());
        }
        Verdict::AlreadyMember => {
            "EXISTS the node is a member already: if it has moved, start it with its new address in --cluster, and the \
             others learn it; if its disk was replaced, remove it first"
        }
        Verdict::NotMember => "NOMEMBER there is no such node, or it is gone already",
        Verdict::StillLeaving => "TRYAGAIN the node is still being removed: wait until it is gone",
        Verdict::TooMany => {
            reply::error(out, format_args!("TOOMANY a cluster has at most {MEMBERS_MAX} nodes"));
            return Some(());
        }
        Verdict::LastNode => "LASTNODE it is the last active node",
        Verdict::AddressTaken => "EXISTS another node has this address",
        Verdict::NoNode | Verdict::Outdated => "ERR no node can have this id",
        Verdict::NotStopped => {
            let error = SkipError::NotStopped(names_behind(answer));
            reply::error(out, format_args!("APPLIED {error}"));
            return Some(());
        }
    };
    reply::error(out, format_args!("{refusal}"));
    Some(())
}

fn handover_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match ControlAnswer::from_byte(*answer.first()?) {
        ControlAnswer::Begun => reply::ok(out),
        ControlAnswer::NotAVoter => {
            reply::error(out, format_args!("NOVOTER the node is no voter of the group"))
        }
        ControlAnswer::NotUnderstood | ControlAnswer::Refused => return None,
    }
    Some(())
}

fn upgrade_in_words(answer: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (code, reason) = answer.split_first()?;
    match ControlAnswer::from_byte(*code) {
        ControlAnswer::Begun => reply::ok(out),
        ControlAnswer::Refused => {
            reply::error(out, format_args!("LEVEL {}", String::from_utf8_lossy(reason)))
        }
        ControlAnswer::NotAVoter | ControlAnswer::NotUnderstood => {
            reply::error(out, format_args!("LEVEL {OLDER_LEADER}"))
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::tests::fixture::FakeView;
    use net::resp::Proto;
    use redis::{Redirect, Session, plan};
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
        assert_eq!(transfer.bytes, transfer_request(NodeId(2)));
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
}
