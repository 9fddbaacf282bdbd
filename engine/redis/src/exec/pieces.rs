//! Commands as *pieces*, each of which touches one key and nothing else. Pieces of different keys can run in any order.

use net::resp::{parse_integer, reply};

use super::operation::Operations;
use super::screen::is_light;
use crate::base::pack::put_number;
use crate::entry::command::{Call, Command, List};
use crate::spec::{Cost, Registry};

/// How the replies of its pieces make the reply of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joining {
    /// The command is its only piece.
    Whole,
    /// All say OK.
    Status,
    /// Their numbers are added.
    Sum,
    /// Each is an array with one element.
    Elements,
    /// They are the replies of a transaction.
    Array,
}

impl Joining {
    /// Appends the reply of a command. Outside of a transaction the error of a piece stands for all.
    pub fn join(self, replies: &[&[u8]], out: &mut Vec<u8>) {
        let number = |reply: &&[u8]| parse_integer(reply.strip_prefix(b":")?.trim_ascii_end());
        match (self, replies.iter().find(|reply| reply.starts_with(b"-"))) {
            (Joining::Array, _) | (Joining::Elements, None) => {
                let header_bytes = if self == Joining::Array { 0 } else { "*1\r\n".len() };
                reply::array_header(out, replies.len());
                replies
                    .iter()
                    .for_each(|reply| out.extend_from_slice(reply.get(header_bytes..).unwrap_or_default()));
            }
            (_, Some(error)) => out.extend_from_slice(error),
            (Joining::Sum, None) => {
                reply::integer(out, replies.iter().filter_map(number).fold(0, i64::saturating_add))
            }
            (Joining::Whole | Joining::Status, None) => {
                out.extend_from_slice(replies.first().copied().unwrap_or_default())
            }
        }
    }
}

/// For a command that treats each of its keys alone: its arguments for a key, and how the replies are joined.
fn by_key(name: &str) -> Option<(usize, Joining)> {
    match name {
        "mset" => Some((2, Joining::Status)),
        "mget" => Some((1, Joining::Elements)),
        "del" | "unlink" | "exists" | "touch" => Some((1, Joining::Sum)),
        _ => None,
    }
}

/// The database and the key of a command that can be a piece. Logs depend on it, so the result for a released command never changes.
#[inline]
pub fn sole_key<'a>(command: &Command<'a>) -> Option<(u8, &'a [u8])> {
    use Command::{Append, Del, Exists, Get, GetDel, GetRange, IncrBy, MGet, Set, SetNx, StrLen, Type};
    match command {
        Set { key, .. }
        | SetNx { key, .. }
        | GetDel { key }
        | Append { key, .. }
        | IncrBy { key, .. }
        | Get { key }
        | Type { key }
        | StrLen { key }
        | GetRange { key, .. } => Some((0, key)),
        Del { keys } | MGet { keys } | Exists { keys } if keys.len() == 1 => Some((0, keys.iter().next()?)),
        Command::Call(call) => {
            let row = Registry::operation(call.number)
                .filter(|row| !row.is_decided() && row.other_database.is_none())?;
            let has_one = match row.name {
                // These read keys that their arguments do not name.
                "sort" | "sort_ro" | "clusterscan" => false,
                name => row.keys.is_one() || by_key(name).is_some_and(|(args, _)| args == call.args.len()),
            };
            call.args.iter().next().filter(|_| has_one).map(|key| (call.db, key))
        }
        _ => None,
    }
}

/// The key of a piece whose cost its leader need not bound.
#[inline]
fn key_of_light<'a>(command: &Command<'a>) -> Option<&'a [u8]> {
    let is_free = match command {
        Command::Call(call) if call.writes => match Registry::operation(call.number)?.cost {
            // A HyperLogLog never exceeds 12 KiB.
            Cost::ExtendsSketch => true,
            Cost::GivesEach => false,
            _ => is_light(command),
        },
        _ => true,
    };
    sole_key(command).filter(|_| is_free).map(|(_, key)| key)
}

/// Whether a piece is a write that answers a stored value, as a pop does. Such a reply cannot be made again.
#[inline]
pub fn writes_and_gives_value(piece: &Command<'_>) -> bool {
    match piece {
        Command::GetDel { .. } | Command::Set { get: true, .. } => true,
        Command::Call(call) if call.writes => Registry::operation(call.number).is_some_and(|row| {
            matches!(row.cost, Cost::GivesStrings | Cost::Gives | Cost::Pops | Cost::Takes)
        }),
        _ => false,
    }
}

/// Gives each piece of a command with its key to `take`. `None`: the command cannot be cut, and the pieces so far mean nothing.
#[inline]
pub fn cut(command: &Command<'_>, mut take: impl FnMut(&Command<'_>, &[u8])) -> Option<Joining> {
    let Some(key) = key_of_light(command) else { return cut_by_keys(command, &mut take) };
    take(command, key);
    Some(Joining::Whole)
}

fn cut_by_keys(command: &Command<'_>, take: &mut dyn FnMut(&Command<'_>, &[u8])) -> Option<Joining> {
    let mut each = |keys: &List<'_>, piece: for<'k> fn(List<'k>) -> Command<'k>, joining| {
        keys.iter().for_each(|key| take(&piece(List::slice(&[key])), key));
        joining
    };
    Some(match command {
        Command::Del { keys } => each(keys, |keys| Command::Del { keys }, Joining::Sum),
        Command::Exists { keys } => each(keys, |keys| Command::Exists { keys }, Joining::Sum),
        Command::MGet { keys } => each(keys, |keys| Command::MGet { keys }, Joining::Elements),
        Command::MSet { pairs } => {
            pairs.pairs().for_each(|(key, value)| {
                take(&Command::Set { key, value, condition: Default::default(), get: false }, key)
            });
            Joining::Status
        }
        Command::Call(call) => {
            let (count, joining) = by_key(Registry::operation(call.number)?.name)?;
            for args in call.words()[1..].chunks(count) {
                take(&Command::Call(Call { args: List::slice(args), ..*call }), args[0]);
            }
            joining
        }
        Command::Batch(batch) => {
            let (mut writes, mut gives_values) = (false, false);
            for call in batch.calls() {
                let row = Registry::operation(call.number)?;
                let piece = Command::Call(Call { writes: row.writes(), ..call });
                take(&piece, key_of_light(&piece)?);
                writes |= row.writes();
                gives_values |= !matches!(
                    row.cost,
                    Cost::Light | Cost::Edits | Cost::ExtendsSketch | Cost::MayGiveString | Cost::MayTrim
                );
            }
            // A transaction whose reply is too long must change nothing, and only its leader can see to that.
            (!writes || !gives_values).then_some(Joining::Array)?
        }
        _ => return None,
    })
}

/// Appends a piece to a [pack](crate::pack), and returns its length.
#[inline]
pub fn put(pack: &mut Vec<u8>, piece: &Command<'_>) -> usize {
    let bytes = piece.encoded_bytes();
    put_number(pack, bytes as u64);
    let start = pack.len();
    pack.resize(start + bytes, 0);
    piece.encode(&mut pack[start..]);
    bytes
}

/// The call of a request that is one EVAL or EVALSHA. Functions are no pieces, because a library may keep state in its Lua.
pub(super) fn script_call<'a>(request: &Command<'a>) -> Option<Call<'a>> {
    let call = match request {
        Command::Run(call) => call.clone(),
        Command::Restricted { command, .. } => match Command::decode(command) {
            Ok(Command::Run(call)) => call,
            _ => return None,
        },
        _ => return None,
    };
    Registry::operation(call.number)?.name.starts_with("eval").then_some(call)
}

/// The partition of such a request, if the keys that it declares all lie in one.
pub fn script_partition(request: &Command<'_>, of_key: impl Fn(&[u8]) -> usize) -> Option<usize> {
    let call = script_call(request)?;
    let mut args = call.args.iter();
    let count = usize::try_from(parse_integer(args.nth(1)?)?).ok()?;
    let mut partitions = args.take(count).map(of_key);
    partitions.next().filter(|first| partitions.all(|other| other == *first))
}
