//! The subcommands of `RINGRAFT`, which the operators' tools send to the client port of any node.

pub mod backup;
mod words;

use net::handshake::Address;
use net::password::{PASSWORDS_MAX, Password};
use net::ranges::Ranges;
use net::resp::parse_integer;
use net::slot::SLOT_COUNT;
use raft::{GroupId, Index, NodeId};
use snapshot::Stage;
use snapshot::transfer::{FilesAsk, READ_BYTES_MAX};

use crate::base::level::{CANCELLING, Level, PASSWORDS, PLACING, SKIP, SLOT_MOVES};
use crate::base::placement::Placement;
use crate::compat::peer_list::parse_member;
use crate::directory::Directory;
use crate::members::{
    Ask, BOUNDARY_BYTES_MAX, Command, PasswordChange, PlacingChange, REPLICAS, ReplicaMove, TableChange,
};
use crate::request::Kind;
use crate::request::control::Control;
pub use words::files_in_words;
use words::{
    balance_in_words, handover_in_words, list_in_words, upgrade_in_words, verdict_in_words, version_in_words,
};

/// Writes a group's answer as a reply. `None`: it is no answer to that request.
pub type InWords = fn(&[u8], &mut Vec<u8>) -> Option<()>;

/// What an operator wants.
pub enum Operation {
    /// A request to a group.
    Ask(GroupId, Kind, Vec<u8>, InWords),
    /// A request about the snapshot files of a group.
    Files(FilesAsk),
    /// A checkpoint of every group of this node.
    CheckpointAll,
    /// The node's status.
    Status,
}

impl Operation {
    /// Replaces the cluster's passwords, on a node without Redis's users.
    ///
    /// # Errors
    /// The error reply.
    pub fn set_password(password: &[u8], level: Level) -> Result<Operation, String> {
        let digest = crate::tls::password_of(password).filter(|_| !password.is_empty());
        let digest = digest.ok_or("ERR a password is not empty, and needs the feature aws-lc-rs or ring");
        Operation::replace_passwords(digest.map(|digest| vec![digest]), level)
    }

    /// The same by the rules of `ACL SETUSER default resetpass`, each of which is `#` and a digest.
    ///
    /// # Errors
    /// The error reply.
    pub fn set_digests(rules: &[&[u8]], level: Level) -> Result<Operation, String> {
        let digests = Option::<Vec<_>>::from_iter(
            rules.iter().map(|rule| Password::from_hex(rule.strip_prefix(b"#")?)),
        );
        let digests = match digests.filter(|digests| !digests.is_empty()) {
            // A node that cannot compute a digest would refuse every login from then on.
            _ if crate::tls::password_of(b"").is_none() => {
                Err("ERR a password needs the feature aws-lc-rs or ring")
            }
            digests => digests.ok_or("ERR this node takes only the digests of passwords, each behind a #"),
        };
        Operation::replace_passwords(digests, level)
    }

    fn replace_passwords(new: Result<Vec<Password>, &str>, level: Level) -> Result<Operation, String> {
        PASSWORDS.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
        let add = new?;
        if add.len() > PASSWORDS_MAX {
            return Err(format!("ERR there may be {PASSWORDS_MAX} passwords at a time"));
        }
        let command = Command::Passwords(PasswordChange { clear: true, add, remove: Vec::new() });
        Ok(Operation::Ask(GroupId(0), Kind::Write, command.encode(), verdict_in_words))
    }

    /// Parses the arguments of RINGRAFT GROUP: `SPLIT slot`, `MERGE group into` or `CANCEL group`.
    ///
    /// # Errors
    /// The error reply.
    pub fn change_groups(args: &[&[u8]], placement: Placement, level: Level) -> Result<Operation, String> {
        SLOT_MOVES.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
        let founded = placement.founded();
        let group = |word| {
            number::<u16>(word).map(|id| GroupId(id.into())).ok_or("ERR a group is a number up to 65535")
        };
        let change = match *args {
            [verb, slot] if verb.eq_ignore_ascii_case(b"split") => {
                let at = number(slot).filter(|slot| (1..SLOT_COUNT).contains(slot));
                let at = at.ok_or("ERR the first slot of a new group is a number from 1 to 16383")?;
                TableChange::Split { founded, at, shards: placement.shards, shard: None }
            }
            [verb, from] if verb.eq_ignore_ascii_case(b"cancel") => {
                CANCELLING.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
                TableChange::Cancel { from: group(from)? }
            }
            [verb, from, to] if verb.eq_ignore_ascii_case(b"merge") => {
                TableChange::Merge { founded, from: group(from)?, to: group(to)? }
            }
            _ => {
                return Err(
                    "ERR the words are SPLIT slot, MERGE group into, or CANCEL group; RINGRAFT STATUS lists the groups"
                        .to_owned(),
                );
            }
        };
        Ok(Operation::Ask(GroupId(0), Kind::Write, Command::Table(change).encode(), verdict_in_words))
    }

    /// The same for a growing map, which also takes `SPLIT KEY key`. A split at a slot divides the bytes as it does the slots.
    ///
    /// # Errors
    /// The error reply.
    pub fn change_ranges(args: &[&[u8]], directory: &Directory) -> Result<Operation, String> {
        match *args {
            [verb, what, key] if verb.eq_ignore_ascii_case(b"split") && what.eq_ignore_ascii_case(b"key") => {
                if !(1..=BOUNDARY_BYTES_MAX).contains(&key.len()) {
                    return Err(format!("ERR the first key of a range has 1 to {BOUNDARY_BYTES_MAX} bytes"));
                }
                let split = TableChange::SplitAtKey { key: key.to_vec(), shards: directory.placement.shards };
                Ok(Operation::Ask(GroupId(0), Kind::Write, Command::Table(split).encode(), verdict_in_words))
            }
            _ => Operation::change_groups(args, directory.placement, directory.level()),
        }
    }

    /// Parses the argument of RINGRAFT BALANCE: `ON`, `OFF`, `STATUS` or `HOLD`.
    ///
    /// # Errors
    /// The error reply.
    pub fn balance(verb: &[u8], level: Level) -> Result<Operation, String> {
        SLOT_MOVES.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
        let turn = |is_on| {
            Operation::Ask(GroupId(0), Kind::Write, Command::Balance(is_on).encode(), verdict_in_words)
        };
        Ok(match &*verb.to_ascii_lowercase() {
            b"on" => turn(true),
            b"off" => turn(false),
            b"status" => {
                Operation::Ask(GroupId(0), Kind::Control, Control::Balance.encode(), balance_in_words)
            }
            b"hold" => {
                Operation::Ask(GroupId(0), Kind::Control, Control::HoldBalancer.encode(), handover_in_words)
            }
            _ => return Err("ERR the word is ON, OFF, STATUS or HOLD".to_owned()),
        })
    }

    /// Parses a subcommand with its arguments, for a cluster with these groups.
    ///
    /// # Errors
    /// The error reply.
    pub fn parse(name: &[u8], args: &[&[u8]], ranges: &Ranges, level: Level) -> Result<Operation, String> {
        let group = |word, first, what| {
            let group = number(word)
                .map(GroupId)
                .filter(|group| group.0 == 0 && first == 0 || ranges.of(*group).is_some());
            group.ok_or_else(|| match ranges.by_id().last().map_or(0, |last| last.group.0) {
                last if ranges.by_id().count() == last as usize => {
                    format!("ERR {what} is a number from {first} to {last}")
                }
                _ => format!("ERR {what} is one of the numbers that `ringraft group ls` shows"),
            })
        };
        // Every cluster builds its own node directory, so that has no files for a backup.
        let of_files = |word| group(word, 1, "a group that holds keys");
        let change =
            |command: Command| Operation::Ask(GroupId(0), Kind::Write, command.encode(), verdict_in_words);
        let err = |problem: String| format!("ERR {problem}");
        let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        Ok(match (&*name.to_ascii_lowercase(), args) {
            (b"status", _) => Operation::Status,
            (b"member", &[verb]) if is(verb, "list") => {
                Operation::Ask(GroupId(0), Kind::Read, Ask::List.encode(), list_in_words)
            }
            (b"member", &[verb, ref rest @ ..]) => {
                change(parse_membership(verb, rest, ranges, level, |word| group(word, 0, "a group"))?)
            }
            (b"transfer", &[word, node]) => Operation::Ask(
                group(word, 0, "a group")?,
                Kind::Control,
                Control::Transfer(parse_node(node)?).encode(),
                handover_in_words,
            ),
            (b"skip", &[word, index]) => {
                let group = group(word, 1, "a group")?;
                let index = number(index)
                    .ok_or("ERR an entry is a number, as `ringraft status` shows it before the @")?;
                SKIP.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))?;
                change(Command::Skip { group, index: Index(index) })
            }
            (b"upgrade", &[word]) if is(word, "machine") => {
                Operation::Ask(GroupId(0), Kind::Control, Control::RaiseVersion.encode(), version_in_words)
            }
            (b"upgrade", &[word]) => {
                let to = number(word)
                    .map(Level)
                    .filter(|to| *to >= Level::FIRST)
                    .ok_or("ERR a feature level is a number from 1 on")?;
                Operation::Ask(GroupId(0), Kind::Control, Control::RaiseLevel(to).encode(), upgrade_in_words)
            }
            (b"snapshot", []) => Operation::CheckpointAll,
            (b"snapshot", &[word]) => Operation::Files(FilesAsk::Save(of_files(word)?)),
            (b"snapshot", _) => {
                return Err("ERR wrong number of arguments for 'ringraft|snapshot' command".to_owned());
            }
            (b"files", &[word]) => Operation::Files(FilesAsk::List(of_files(word)?)),
            (b"read", &[file, offset, bytes]) => {
                Operation::Files(parse_read(file, offset, bytes).map_err(err)?)
            }
            _ => return Err("ERR syntax error".to_owned()),
        })
    }
}

fn number<N: TryFrom<i64>>(word: &[u8]) -> Option<N> {
    parse_integer(word)?.try_into().ok()
}

/// Parses a MEMBER command that changes something.
fn parse_membership<'w>(
    verb: &[u8],
    args: &[&'w [u8]],
    ranges: &Ranges,
    level: Level,
    group: impl Fn(&'w [u8]) -> Result<GroupId, String>,
) -> Result<Command, String> {
    let allowed = |feature: net::level::Feature| {
        feature.allowed_at(level).map_err(|too_low| format!("LEVEL {too_low}"))
    };
    // That number counts only while no group has split or merged.
    let placing =
        |change| Command::Placing { founded: u16::try_from(ranges.by_id().count()).unwrap_or(0), change };
    match (&*verb.to_ascii_lowercase(), args) {
        (b"add", &[member]) => parse_addition(member).map_err(|problem| format!("ERR {problem}")),
        (b"remove", &[node]) => Ok(Command::Remove { node: parse_node(node)? }),
        (b"keep", &[node]) => allowed(CANCELLING).and(Ok(Command::Keep { node: parse_node(node)? })),
        (b"cancel", &[word]) => {
            allowed(PLACING).and(Ok(placing(PlacingChange::Withdraw { group: group(word)? })))
        }
        (verb @ (b"replicas" | b"move"), _) => {
            allowed(PLACING).and(parse_placing(verb == b"move", args, group).map(placing))
        }
        _ => Err("ERR syntax error".to_owned()),
    }
}

/// Parses the arguments of MEMBER MOVE, or else of MEMBER REPLICAS.
fn parse_placing<'w>(
    is_move: bool,
    args: &[&'w [u8]],
    group: impl Fn(&'w [u8]) -> Result<GroupId, String>,
) -> Result<PlacingChange, String> {
    match *args {
        [word, from, to] if is_move => Ok(PlacingChange::Order {
            group: group(word)?,
            order: ReplicaMove { from: Some(parse_node(from)?), to: Some(parse_node(to)?) },
        }),
        [count] if !is_move => {
            let outside = || format!("ERR a group has {} to {} replicas", REPLICAS.start(), REPLICAS.end());
            Ok(PlacingChange::Replicas {
                count: number(count).filter(|count| REPLICAS.contains(count)).ok_or_else(outside)?,
                is_first: false,
            })
        }
        _ => Err("ERR the words are REPLICAS count, or MOVE group from to".to_owned()),
    }
}

fn parse_node(word: &[u8]) -> Result<NodeId, &'static str> {
    number(word).filter(|node| *node > 0).map(NodeId).ok_or("ERR a node is a number from 1 to 65535")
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

fn parse_read(file: &[u8], offset: &[u8], bytes: &[u8]) -> Result<FilesAsk, String> {
    let name = std::str::from_utf8(file).ok().and_then(Stage::parse);
    let Some((name, Stage::Complete)) = name else {
        return Err("a file is named as RINGRAFT FILES names it".to_owned());
    };
    let offset = parse_integer(offset).and_then(|offset| u64::try_from(offset).ok());
    let offset = offset.ok_or("an offset is a number from 0")?;
    let bytes = parse_integer(bytes).and_then(|bytes| u32::try_from(bytes).ok());
    let bytes = bytes.filter(|bytes| (1..=READ_BYTES_MAX).contains(bytes));
    let bytes = bytes.ok_or_else(|| format!("1 to {READ_BYTES_MAX} bytes are read at a time"))?;
    Ok(FilesAsk::Read { name, offset, bytes })
}
