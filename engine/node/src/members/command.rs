//! The commands and the query of group 0, and their answers.
//!
//! A command is its version (a byte, 1), its kind (a byte), and the fields of its kind:
//!
//! | kind | command | fields |
//! |---:|---|---|
//! | 1 | add | node 2, peer address |
//! | 2 | remove | node 2 |
//! | 3 | identify | node 2, incarnation 8, shards 2, client address |
//! | 4 | joined | node 2, incarnation 8 |
//! | 5 | left | node 2, incarnation 8 |
//! | 6 | set | name text, value text |
//! | 7 | unset | name text |
//! | 8 | stop | node 2, incarnation 8, group 4, index 8, term 8, boot 8 |
//! | 9 | skip | group 4, index 8 |
//! | 10 | passwords | whether the old ones go 1, how many are added 1, each 32, how many are removed 1, each 32 |
//! | 11 | setup | length 4, a [`SetupChange`]; its answer is its index, 8 bytes, and the reply for its client |
//! | 12 | table | a [`TableChange`] |
//! | 13 | balance | whether it is on 1 |
//! | 14 | shards | node 2, incarnation 8, shards 2 |
//! | 15 | first passwords | how many 1, each 32 |
//! | 16 | placing | the groups that the cluster began with 2, a [`PlacingChange`] |
//! | 17 | keep | node 2 |
//! | 18 | split by files | the extractor 2, then the command that splits |
//!
//! Kinds from 7 on need [level](crate::base::level) 2, those from 12 on level 3, and those from 17 on level 4.
//!
//! An address is its host as text and its port, 2 bytes; a text is its length, 2 bytes, and its UTF-8. A version, kind
//! or field that this program does not know stops the group: to skip it would fork the replicas. The answer is one byte,
//! a [`Verdict`]. The only question is `[version]`, list; it is answered with the saved state up to its setup.

use net::handshake::Address;
use net::password::Password;
use raft::{EntryId, GroupId, Index, NodeId, Term};

#[cfg(feature = "simulation")]
use crate::base::level::{CANCELLING, FIRST_PASSWORDS, Level, PASSWORDS, PLACING, SKIP, SLOT_MOVES, UNSET};

use super::encoding::{Fields, Malformed, put_address, put_long_bytes, put_text, put_u16, put_u32, put_u64};
use super::placing::PlacingChange;
use super::skips::{GroupEntry, Stop};
use super::table::TableChange;

const VERSION: u8 = 1;

/// A command of group 0.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum Command {
    /// Adds a node, whose shard 0 listens for peers at `peer`.
    Add { node: NodeId, peer: Address },
    /// Begins the removal of a node.
    Remove { node: NodeId },
    /// Cancels that: the node joins again. Needs `CANCELLING`.
    Keep { node: NodeId },
    /// Records the disk (incarnation) of a joining node.
    Identify { node: NodeId, incarnation: u64, shards: u16, client: Address },
    /// Records that the disk is a voter of every group.
    Joined { node: NodeId, incarnation: u64 },
    /// Records that the disk has left every group.
    Left { node: NodeId, incarnation: u64 },
    /// Sets a setting of the whole cluster.
    Set { name: String, value: String },
    /// Removes a setting. Needs `UNSET`.
    Unset { name: String },
    /// Records or withdraws a group's stop on a disk. Needs [`crate::base::level::SKIP`], as does `Skip`.
    Stop { node: NodeId, incarnation: u64, stop: Stop },
    /// Makes all replicas of a group skip an entry.
    Skip { group: GroupId, index: Index },
    /// Changes the clients' passwords. Needs `PASSWORDS`.
    Passwords(PasswordChange),
    /// Changes users or settings. Needs feature level 2.
    Setup(SetupChange),
    /// Changes the table of groups. Needs feature level 3.
    Table(TableChange),
    /// Turns the balancer on or off. Needs feature level 3, as does `Shards`.
    Balance(bool),
    /// Records that a disk has another number of shards.
    Shards { node: NodeId, incarnation: u64, shards: u16 },
    /// Gives passwords to a cluster that demands no login, and changes nothing in any other. Needs `FIRST_PASSWORDS`.
    FirstPasswords(Vec<Password>),
    /// Changes which nodes hold the groups, in a cluster that began with `founded` of them. Needs [`crate::base::level::PLACING`].
    Placing { founded: u16, change: PlacingChange },
    /// Carries out a command that splits, and has `extractor` found the new group. Needs `EXTRACTS`.
    SplitByFiles { extractor: NodeId, split: Box<Command> },
}

/// An atomic change of the passwords of the user `default`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct PasswordChange {
    /// The old passwords are removed first.
    pub(crate) clear: bool,
    /// The passwords to add.
    pub(crate) add: Vec<Password>,
    /// The passwords to remove.
    pub(crate) remove: Vec<Password>,
}

/// A change of the users and settings, which only [their type](crate::app::Setup) can read.
#[derive(Clone, PartialEq, Eq)]
pub struct SetupChange(pub Vec<u8>);

/// Logs show no digests of passwords.
impl std::fmt::Debug for SetupChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SetupChange(..)")
    }
}

/// Begins a command of `kind` about one disk of a node.
fn put_disk(out: &mut Vec<u8>, kind: u8, node: NodeId, incarnation: u64) {
    out.push(kind);
    put_u16(out, node.0);
    put_u64(out, incarnation);
}

impl Command {
    /// The first slot of the new group in a table, if the command is a split that names no extractor.
    pub(crate) fn splits_at(&self, table: &super::Table) -> Option<u16> {
        match *self {
            Command::Table(TableChange::SplitAtKey { ref key, .. }) => table.slot_for(key),
            Command::Table(TableChange::Split { at, .. })
            | Command::Placing { change: PlacingChange::Split { at, .. }, .. } => Some(at),
            _ => None,
        }
    }

    /// Encodes the command.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        match self {
            Command::Add { node, peer } => {
                out.push(1);
                put_u16(&mut out, node.0);
                put_address(&mut out, Some(peer));
            }
            Command::Remove { node } | Command::Keep { node } => {
                out.push(if matches!(self, Command::Remove { .. }) { 2 } else { 17 });
                put_u16(&mut out, node.0);
            }
            Command::Identify { node, incarnation, shards, client } => {
                put_disk(&mut out, 3, *node, *incarnation);
                put_u16(&mut out, *shards);
                put_address(&mut out, Some(client));
            }
            Command::Joined { node, incarnation } => put_disk(&mut out, 4, *node, *incarnation),
            Command::Left { node, incarnation } => put_disk(&mut out, 5, *node, *incarnation),
            Command::Set { name, value } => {
                out.push(6);
                put_text(&mut out, name);
                put_text(&mut out, value);
            }
            Command::Unset { name } => {
                out.push(7);
                put_text(&mut out, name);
            }
            Command::Stop { node, incarnation, stop } => {
                put_disk(&mut out, 8, *node, *incarnation);
                put_stop(&mut out, stop);
            }
            Command::Skip { group, index } => {
                out.push(9);
                put_u32(&mut out, group.0);
                put_u64(&mut out, index.0);
            }
            Command::Setup(change) => {
                out.push(11);
                put_long_bytes(&mut out, &change.0);
            }
            Command::Balance(is_on) => out.extend([13, u8::from(*is_on)]),
            Command::Shards { node, incarnation, shards } => {
                put_disk(&mut out, 14, *node, *incarnation);
                put_u16(&mut out, *shards);
            }
            Command::Table(change) => {
                out.push(12);
                change.put(&mut out);
            }
            Command::Passwords(PasswordChange { clear, add, remove }) => {
                out.extend([10, u8::from(*clear)]);
                [add, remove].into_iter().for_each(|passwords| put_passwords(&mut out, passwords));
            }
            Command::Placing { founded, change } => {
                out.push(16);
                put_u16(&mut out, *founded);
                change.put(&mut out);
            }
            Command::SplitByFiles { extractor, split } => {
                out.push(18);
                put_u16(&mut out, extractor.0);
                out.extend(split.encode());
            }
            Command::FirstPasswords(passwords) => {
                out.push(15);
                put_passwords(&mut out, passwords);
            }
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Command, Malformed> {
        let Some(mut fields) = bytes.strip_prefix(&[VERSION, 18]).map(Fields) else {
            return Command::decode_plain(bytes);
        };
        let (extractor, split) = (fields.node()?, Box::new(Command::decode_plain(fields.0)?));
        let is_split = matches!(
            *split,
            Command::Table(TableChange::Split { .. } | TableChange::SplitAtKey { .. })
                | Command::Placing { change: PlacingChange::Split { .. }, .. }
        );
        is_split.then_some(Command::SplitByFiles { extractor, split }).ok_or(Malformed)
    }

    /// Decodes a command that holds no other.
    fn decode_plain(bytes: &[u8]) -> Result<Command, Malformed> {
        let mut fields = Fields(bytes);
        if fields.byte()? != VERSION {
            return Err(Malformed);
        }
        let command = match fields.byte()? {
            1 => Command::Add { node: fields.node()?, peer: fields.some_address()? },
            2 => Command::Remove { node: fields.node()? },
            3 => Command::Identify {
                node: fields.node()?,
                incarnation: fields.u64()?,
                shards: fields.u16()?,
                client: fields.some_address()?,
            },
            4 => Command::Joined { node: fields.node()?, incarnation: fields.u64()? },
            5 => Command::Left { node: fields.node()?, incarnation: fields.u64()? },
            6 => Command::Set { name: fields.text()?.to_owned(), value: fields.text()?.to_owned() },
            7 => Command::Unset { name: fields.text()?.to_owned() },
            8 => {
                let (node, incarnation, group) = (fields.node()?, fields.u64()?, GroupId(fields.u32()?));
                let (index, term) = (Index(fields.u64()?), Term(fields.u64()?));
                let at = GroupEntry { group, entry: EntryId::new(term, index) };
                Command::Stop { node, incarnation, stop: Stop { at, taken_back: fields.u64()? } }
            }
            9 => Command::Skip { group: GroupId(fields.u32()?), index: Index(fields.u64()?) },
            10 => Command::Passwords(PasswordChange {
                clear: fields.byte()? != 0,
                add: read_passwords(&mut fields)?,
                remove: read_passwords(&mut fields)?,
            }),
            11 => Command::Setup(SetupChange(fields.long_bytes()?.to_vec())),
            12 => Command::Table(TableChange::read(&mut fields)?),
            13 => Command::Balance(fields.byte()? != 0),
            14 => Command::Shards { node: fields.node()?, incarnation: fields.u64()?, shards: fields.u16()? },
            15 => Command::FirstPasswords(read_passwords(&mut fields)?),
            16 => Command::Placing { founded: fields.u16()?, change: PlacingChange::read(&mut fields)? },
            17 => Command::Keep { node: fields.node()? },
            _ => return Err(Malformed),
        };
        fields.end()?;
        Ok(command)
    }
}

fn put_stop(out: &mut Vec<u8>, Stop { at: GroupEntry { group, entry }, taken_back }: &Stop) {
    put_u32(out, group.0);
    [entry.index.0, entry.term.0, *taken_back].into_iter().for_each(|number| put_u64(out, number));
}

fn put_passwords(out: &mut Vec<u8>, passwords: &[Password]) {
    out.push(u8::try_from(passwords.len()).expect("few are changed at a time"));
    passwords.iter().for_each(|password| out.extend(password.bytes()));
}

fn read_passwords(fields: &mut Fields<'_>) -> Result<Vec<Password>, Malformed> {
    (0..fields.byte()?).map(|_| fields.digest().map(Password::from_bytes)).collect()
}

/// The feature level that a command needs to be in a log.
#[cfg(feature = "simulation")]
pub(crate) fn level_needed(command: &[u8]) -> Level {
    match Command::decode(command) {
        Ok(Command::Keep { .. } | Command::Table(TableChange::Cancel { .. })) => CANCELLING.needs,
        Ok(
            Command::SplitByFiles { .. }
            | Command::Table(TableChange::Founded { .. } | TableChange::Refound { .. }),
        ) => crate::base::level::EXTRACTS.needs,
        Ok(Command::Table(
            TableChange::Grow
            | TableChange::SplitAtKey { .. }
            | TableChange::Bound { .. }
            | TableChange::Restore(_)
            | TableChange::State(_)
            | TableChange::Adopted(_),
        )) => crate::base::level::GROWING.needs,
        Ok(Command::Unset { .. }) => UNSET.needs,
        Ok(Command::Stop { .. } | Command::Skip { .. }) => SKIP.needs,
        Ok(Command::Passwords(_) | Command::Setup(_)) => PASSWORDS.needs,
        Ok(Command::Table(_) | Command::Balance(_) | Command::Shards { .. }) => SLOT_MOVES.needs,
        Ok(Command::FirstPasswords(_)) => FIRST_PASSWORDS.needs,
        Ok(Command::Placing { .. }) => PLACING.needs,
        _ => Level::FIRST,
    }
}

/// Decodes a command and encodes it again. `None`: the bytes are not a command.
#[cfg(feature = "fuzzing")]
pub fn command_again(bytes: &[u8]) -> Option<Vec<u8>> {
    Command::decode(bytes).ok().map(|command| command.encode())
}

/// A query to group 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Lists the whole node directory.
    List,
}

impl Ask {
    /// Encodes the query.
    pub fn encode(self) -> Vec<u8> {
        let Ask::List = self;
        vec![VERSION]
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Ask, Malformed> {
        if bytes == [VERSION] { Ok(Ask::List) } else { Err(Malformed) }
    }
}

/// The result of a command. Its byte is below 32, so that no verdict looks like an error of RESP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Verdict {
    /// The command took effect, or had taken effect already.
    Done = 0,
    /// The node is a member already, or joins under another address.
    AlreadyMember = 1,
    /// There is no such node.
    NotMember = 2,
    /// The node is still being removed.
    StillLeaving = 3,
    /// A limit is reached: of nodes, passwords, settings or list entries.
    TooMany = 4,
    /// No active node would be left.
    LastNode = 5,
    /// Another node has that address.
    AddressTaken = 6,
    /// Ids begin at 1.
    NoNode = 7,
    /// The command concerns another disk, or a change that has ended.
    Outdated = 8,
    /// Some members have not stopped at the entry: their ids follow this byte, 2 bytes each.
    NotStopped = 9,
    /// Another move of slots or of that replica, or a change of the members, is under way.
    Busy = 10,
    /// Two groups do not both exist with ranges next to each other.
    NoNeighbours = 11,
    /// All ids of groups have been used.
    TooManyGroups = 12,
    /// A replica cannot move between these nodes.
    NoMove = 13,
    /// The disk of group 0's leader has no room for the keys of a split.
    NoRoom = 14,
    /// A member's own answer to a node that wants to join, and has proved neither the secret nor a password.
    NeedsLogin = 15,
}

impl Verdict {
    /// Decodes the first byte of an answer.
    pub fn from_byte(byte: u8) -> Option<Verdict> {
        [
            Verdict::Done,
            Verdict::AlreadyMember,
            Verdict::NotMember,
            Verdict::StillLeaving,
            Verdict::TooMany,
            Verdict::LastNode,
            Verdict::AddressTaken,
            Verdict::NoNode,
            Verdict::Outdated,
            Verdict::NotStopped,
            Verdict::Busy,
            Verdict::NoNeighbours,
            Verdict::TooManyGroups,
            Verdict::NoMove,
            Verdict::NoRoom,
            Verdict::NeedsLogin,
        ]
        .into_iter()
        .find(|verdict| *verdict as u8 == byte)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str, port: u16) -> Address {
        Address::new(host, port).expect("an address")
    }

    fn all() -> Vec<Command> {
        let (node, incarnation) = (NodeId(4), 0x0123_4567_89ab_cdef);
        vec![
            Command::Add { node, peer: address("10.0.0.4", 7401) },
            Command::Remove { node },
            Command::Identify { node, incarnation, shards: 3, client: address("four.example", 6401) },
            Command::Joined { node, incarnation },
            Command::Left { node, incarnation },
            Command::Set { name: "lease-reads".into(), value: String::new() },
            Command::Unset { name: "release.7".into() },
            Command::Stop {
                node,
                incarnation,
                stop: Stop {
                    at: GroupEntry { group: GroupId(5), entry: EntryId::new(Term(6), Index(7)) },
                    taken_back: 8,
                },
            },
            Command::Skip { group: GroupId(5), index: Index(7) },
            Command::Passwords(PasswordChange {
                clear: true,
                add: vec![Password::from_bytes([0xab; 32])],
                remove: Vec::new(),
            }),
            Command::Setup(SetupChange(vec![3, 2, 1, b'u'])),
            Command::FirstPasswords(vec![Password::from_bytes([0xcd; 32])]),
        ]
    }

    /// The bytes that logs of version 1 hold.
    #[test]
    fn golden_bytes_of_every_command() {
        let hex =
            |command: &Command| command.encode().iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let expected = [
            "01010400080031302e302e302e34e91c",
            "01020400",
            "01030400efcdab896745230103000c00666f75722e6578616d706c650119",
            "01040400efcdab8967452301",
            "01050400efcdab8967452301",
            "01060b006c656173652d72656164730000",
            "0107090072656c656173652e37",
            "01080400efcdab896745230105000000070000000000000006000000000000000800000000000000",
            "0109050000000700000000000000",
            "010a0101abababababababababababababababababababababababababababababababab00",
            "010b0400000003020175",
            "010f01cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd",
        ];
        for (command, expected) in all().iter().zip(expected) {
            assert_eq!(hex(command), expected, "{command:?}");
            assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command));
        }
    }

    #[test]
    fn unknown_command_encodings_are_refused() {
        for command in all() {
            let bytes = command.encode();
            for end in 0..bytes.len() {
                assert_eq!(Command::decode(&bytes[..end]), Err(Malformed), "{command:?} cut at {end}");
            }
            assert_eq!(Command::decode(&[bytes.as_slice(), &[0]].concat()), Err(Malformed));
            assert_eq!(Command::decode(&[&[2], &bytes[1..]].concat()), Err(Malformed), "another version");
            assert_eq!(Command::decode(&[&[1, 99], &bytes[2..]].concat()), Err(Malformed), "another kind");
        }
        assert!(Ask::decode(&Ask::List.encode()).is_ok() && Ask::decode(b"").is_err());
    }

    #[test]
    fn verdicts_are_no_errors_of_resp() {
        let known: Vec<Verdict> = (0..=255).filter_map(Verdict::from_byte).collect();
        assert_eq!(known.len(), 16);
        assert!(known.iter().all(|verdict| (*verdict as u8) < 32));
    }
}
