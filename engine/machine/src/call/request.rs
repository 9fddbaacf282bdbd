//! The bytes of commands and queries.

use super::fit::Fit;
use super::reading::SnapshotQuery;
use super::take;
use crate::definition::Machine;
use crate::format::{Format, FormatError, first_bytes};
use crate::state::{Footprint, Marks, Span, next_revision, number_of};

const POSTCARD_COMMAND: u8 = 1;
const POSTCARD_QUERY: u8 = 2;
const COMMAND: u8 = 3;
const QUERY: u8 = 4;
const TICK: u8 = 5;
const HISTORY: u8 = 6;
const DATED_COMMAND: u8 = 7;
const SNAPSHOT: u8 = 8;
const RANGE_HISTORY: u8 = 9;
const RECALL: u8 = 10;
const RESTORE: u8 = 11;
/// The bit in the kind of a command which says that it ends with its [`Place`].
const NUMBERED: u8 = 32;
const NUMBERED_COMMAND: u8 = COMMAND | NUMBERED;
const NUMBERED_DATED_COMMAND: u8 = DATED_COMMAND | NUMBERED;

/// The place of the length of a command's id.
const ID_LEN_AT: usize = 17;
/// The room that a request begins with, which most do not outgrow.
const USUAL_BYTES: usize = 256;

/// The longest id of a command, in bytes.
pub const ID_BYTES_MAX: usize = 255;

/// The number by which requests name their machine.
pub(crate) fn tag_of<M: Machine>() -> [u8; 4] {
    const { tag_of_name(M::NAME) }
}

/// FNV-1a.
const fn tag_of_name(name: &str) -> [u8; 4] {
    let (name, mut hash, mut at) = (name.as_bytes(), 0x811c_9dc5_u32, 0);
    while at < name.len() {
        (hash, at) = ((hash ^ name[at] as u32).wrapping_mul(0x0100_0193), at + 1);
    }
    hash.to_le_bytes()
}

/// Encodes a command.
///
/// # Errors
/// The format cannot hold it.
pub fn command<M: Machine>(format: Format, command: &M::Command) -> Result<Vec<u8>, FormatError> {
    let mut bytes = match format {
        Format::Postcard => [&[POSTCARD_COMMAND][..], &[0; 8]].concat(),
        Format::Named => {
            header(if M::needs_dating(command) { DATED_COMMAND } else { COMMAND }, tag_of::<M>())
        }
    };
    format.encode(command, &mut bytes)?;
    if format == Format::Named
        && let Some(fit) = Fit::of::<M>(&bytes[ID_LEN_AT + 1..])
    {
        stamp(&mut bytes, fit as u64, M::VERSION);
    }
    Ok(bytes)
}

/// Encodes a query.
///
/// # Errors
/// The format cannot hold it.
pub fn query<M: Machine>(format: Format, query: &M::Query) -> Result<Vec<u8>, FormatError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    match format {
        Format::Postcard => bytes.push(POSTCARD_QUERY),
        Format::Named => bytes.extend([QUERY].into_iter().chain(tag_of::<M>())),
    }
    format.encode(query, &mut bytes).map(|()| bytes)
}

/// Encodes the query for the changes under a prefix after a revision.
pub fn history<M: Machine>(prefix: &[u8], after: u64) -> Vec<u8> {
    [&[HISTORY][..], &tag_of::<M>(), &after.to_le_bytes(), prefix].concat()
}

/// Encodes the query for the changes to some keys of a range, after the revisions that its reader has `seen`.
#[doc(hidden)]
pub fn range_history<M: Machine>(keys: &Span, seen: &Marks) -> Vec<u8> {
    let mut bytes = [&[RANGE_HISTORY][..], &tag_of::<M>()].concat();
    Format::Named.encode(&(keys, seen.clipped(keys)), &mut bytes).expect("numbers and bytes can be written");
    bytes
}

/// Encodes the query for the kept reply to a command with an id. Its value is `None` if the command would be applied at `unix_ms`.
/// The time comes along because ids are kept by the day, and a new range has no time yet.
#[doc(hidden)]
pub fn recall<M: Machine>((id, sequence): Id<'_>, unix_ms: u64) -> Vec<u8> {
    [&[RECALL][..], &tag_of::<M>(), &unix_ms.to_le_bytes(), &sequence.to_le_bytes(), id].concat()
}

/// The id of a command, and its sequence number.
#[doc(hidden)]
pub type Id<'b> = (&'b [u8], u64);

/// What a request of the named format asks for.
#[doc(hidden)]
pub enum Request<'b, M: Machine> {
    Command(M::Command, Option<Id<'b>>),
    Query(M::Query),
    /// The changes under this prefix.
    History(&'b [u8]),
    Snapshot(SnapshotQuery),
    /// It is any other request, or cannot be read.
    Other,
}

impl<'b, M: Machine> Request<'b, M> {
    pub fn decode(bytes: &'b [u8]) -> Request<'b, M> {
        let known = match (is_named_command(bytes), Query::decode::<M>(bytes)) {
            (true, _) => Logged::decode::<M>(bytes).and_then(|logged| {
                Some(Request::Command(Format::Named.decode(logged.body).ok()?, logged.id))
            }),
            (_, Some(Query::Own(Format::Named, query))) => {
                Format::Named.decode(query).ok().map(Request::Query)
            }
            (_, Some(Query::History { prefix, .. })) => Some(Request::History(prefix)),
            _ => as_snapshot::<M>(bytes).map(Request::Snapshot),
        };
        known.unwrap_or(Request::Other)
    }
}

/// What a command needs of the locks of its range, also for its id.
#[doc(hidden)]
pub fn footprint<M: Machine>(command: &M::Command, id: Option<Id<'_>>) -> Footprint {
    let mut footprint = M::footprint(command);
    footprint.numbers.extend(id.map(|(id, _)| number_of(id)));
    footprint
}

/// Begins the entry that a leader writes of its own accord.
pub(crate) fn tick<M: Machine>() -> Vec<u8> {
    header(TICK, tag_of::<M>())
}

/// Encodes the entry with which a restore at this time raises a group's revision. It needs feature level 5.
#[doc(hidden)]
pub fn restore(machine: &str, unix_ms: u64) -> Vec<u8> {
    [&[RESTORE][..], &tag_of_name(machine), &next_revision(0, unix_ms).to_le_bytes()].concat()
}

/// The revision in such an entry.
pub(crate) fn as_restore<M: Machine>(bytes: &[u8]) -> Option<u64> {
    let revision = bytes.strip_prefix(&[RESTORE])?.strip_prefix(&tag_of::<M>())?;
    revision.try_into().ok().map(u64::from_le_bytes)
}

/// Begins a named command for the machine of this name.
pub(super) fn command_header(machine: &str) -> Vec<u8> {
    header(COMMAND, tag_of_name(machine))
}

#[inline]
fn header(kind: u8, tag: [u8; 4]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.push(kind);
    bytes.extend([0; 12].into_iter().chain(tag).chain([0]));
    bytes
}

/// Gives a named command an id of 1 to [`ID_BYTES_MAX`] bytes, unless it has one. Of the commands with one id, a group applies
/// only those whose `sequence` is higher than all before.
pub fn add_id(command: &mut Vec<u8>, id: &[u8], sequence: u64) {
    if command[ID_LEN_AT] == 0 {
        command[ID_LEN_AT] = u8::try_from(id.len()).expect("the caller has checked the id");
        command.extend(id.iter().copied().chain(sequence.to_le_bytes()));
    }
}

/// The name of a lane: the random id of a client's session, and the number of its group or range.
#[doc(hidden)]
pub type LaneName = (u128, u64);

/// The place of a command in its *lane*, which holds the writes of one client to one group or range.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// The name of the lane.
    pub lane: LaneName,
    /// The command's number. The numbers of a lane rise, with gaps.
    pub number: u64,
    /// The number of the last earlier write that the client still awaits, or 0.
    pub after: u64,
}

impl Place {
    /// The bytes that it adds to a command.
    pub const BYTES: usize = 40;

    /// Takes it from the end of a command.
    fn take(command: &mut &[u8]) -> Option<Place> {
        let mut own = command.split_off(command.len().checked_sub(Place::BYTES)?..)?;
        let session = u128::from_le_bytes(take(&mut own)?);
        let [target, number, after] =
            [take(&mut own)?, take(&mut own)?, take(&mut own)?].map(u64::from_le_bytes);
        Some(Place { lane: (session, target), number, after })
    }
}

/// Gives a command another place, or none. It must have its id already.
#[doc(hidden)]
pub fn set_place(command: &mut Vec<u8>, place: Option<Place>) {
    if is_numbered(command) && command.len() > Place::BYTES {
        command[0] &= !NUMBERED;
        command.truncate(command.len() - Place::BYTES);
    }
    if let Some(Place { lane: (session, target), number, after }) = place {
        command[0] |= NUMBERED;
        command.extend_from_slice(&session.to_le_bytes());
        command.extend_from_slice([target, number, after].map(u64::to_le_bytes).as_flattened());
    }
}

/// Whether the bytes are a command with a [`Place`], which needs feature level 5.
#[doc(hidden)]
pub fn is_numbered(bytes: &[u8]) -> bool {
    matches!(bytes, [NUMBERED_COMMAND | NUMBERED_DATED_COMMAND, ..])
}

/// Whether the bytes are a command in the named format, which is all that a client may write.
pub fn is_named_command(bytes: &[u8]) -> bool {
    matches!(bytes, [COMMAND | DATED_COMMAND, ..]) || is_numbered(bytes)
}

/// Whether the bytes are a command in postcard.
#[doc(hidden)]
pub fn is_postcard_command(bytes: &[u8]) -> bool {
    matches!(bytes, [POSTCARD_COMMAND, ..])
}

/// Whether a request needs feature level 4. The node that takes it from its program or client checks that.
#[doc(hidden)]
pub fn needs_dating(bytes: &[u8]) -> bool {
    matches!(bytes, [DATED_COMMAND | SNAPSHOT | RANGE_HISTORY | RECALL, ..])
}

/// Has a named command date the keys of its group.
#[doc(hidden)]
pub fn date(request: &mut [u8]) {
    if let [kind @ (COMMAND | NUMBERED_COMMAND), ..] = request {
        *kind = DATED_COMMAND | (*kind & NUMBERED);
    }
}

/// Encodes a query about a read snapshot.
#[doc(hidden)]
pub fn snapshot<M: Machine>(query: &SnapshotQuery) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bytes.extend([SNAPSHOT].into_iter().chain(tag_of::<M>()));
    Format::Named.encode(query, &mut bytes).expect("numbers and bytes can be written");
    bytes
}

/// Reads such a query.
#[doc(hidden)]
pub fn as_snapshot<M: Machine>(bytes: &[u8]) -> Option<SnapshotQuery> {
    let body = bytes.strip_prefix(&[SNAPSHOT])?.strip_prefix(&tag_of::<M>()).filter(|_| M::IS_DATED)?;
    Format::Named.decode(body).ok()
}

/// Writes a leader's time and the version in force into a request. False: it has no place for them.
pub fn stamp(request: &mut [u8], unix_ms: u64, version: u32) -> bool {
    match request.first() {
        Some(&POSTCARD_COMMAND) if request.len() >= 9 => {}
        Some(&(COMMAND | DATED_COMMAND | TICK | NUMBERED_COMMAND | NUMBERED_DATED_COMMAND))
            if request.len() > ID_LEN_AT =>
        {
            request[9..13].copy_from_slice(&version.to_le_bytes());
        }
        _ => return false,
    }
    request[1..9].copy_from_slice(&unix_ms.to_le_bytes());
    true
}

/// An entry of a machine's log.
pub(crate) struct Logged<'b> {
    pub(crate) format: Format,
    pub(crate) is_tick: bool,
    /// The group dates its keys from this entry on.
    pub(crate) is_dated: bool,
    pub(crate) unix_ms: u64,
    /// `None` in postcard.
    pub(crate) version: Option<u32>,
    pub(crate) id: Option<(&'b [u8], u64)>,
    pub(crate) place: Option<Place>,
    /// Until a leader stamps it: the version of its sender, and how it fits the version before that.
    pub(crate) fit: Option<(u32, Fit)>,
    pub(crate) body: &'b [u8],
}

impl<'b> Logged<'b> {
    /// A named command of a version, without a time or a body.
    pub(crate) const fn empty(version: u32) -> Logged<'b> {
        Logged {
            format: Format::Named,
            is_tick: false,
            is_dated: false,
            unix_ms: 0,
            version: Some(version),
            id: None,
            place: None,
            fit: None,
            body: &[],
        }
    }

    /// `None`: it is of another machine, or of a later release.
    pub(crate) fn decode<M: Machine>(mut body: &'b [u8]) -> Option<Logged<'b>> {
        let ([kind], unix_ms) = (take(&mut body)?, u64::from_le_bytes(take(&mut body)?));
        if kind == POSTCARD_COMMAND {
            return Some(Logged {
                format: Format::Postcard,
                unix_ms,
                version: None,
                body,
                ..Logged::empty(0)
            });
        }
        let (kind, place) = match kind {
            NUMBERED_COMMAND | NUMBERED_DATED_COMMAND => (kind & !NUMBERED, Some(Place::take(&mut body)?)),
            _ => (kind, None),
        };
        let (version, tag, [id_len]) =
            (u32::from_le_bytes(take(&mut body)?), take(&mut body)?, take(&mut body)?);
        let mut id = None;
        if id_len > 0 {
            let (name, sequence) =
                body.split_off(body.len().checked_sub(usize::from(id_len) + 8)?..)?.split_last_chunk()?;
            id = Some((name, u64::from_le_bytes(*sequence)));
        }
        // A program's own wrapper of a machine may not pass the stamp on.
        let fit = Fit::decode(unix_ms).map(|fit| (version, fit));
        let is_unstamped = (unix_ms, version) == (0, 0) || fit.is_some();
        let (unix_ms, version) = if is_unstamped { (0, Some(M::VERSION)) } else { (unix_ms, Some(version)) };
        let is_dated = kind == DATED_COMMAND;
        let logged = Logged {
            format: Format::Named,
            is_dated,
            is_tick: kind == TICK,
            unix_ms,
            version,
            id,
            place,
            fit,
            body,
        };
        ((matches!(kind, COMMAND | TICK) || is_dated && M::IS_DATED) && tag == tag_of::<M>())
            .then_some(logged)
    }
}

/// The key with which a dated command begins, without the prefix of watched keys. It serves only for prefetching.
#[doc(hidden)]
pub fn first_key<M: Machine>(request: &[u8]) -> Option<&[u8]> {
    first_bytes(Logged::decode::<M>(request).filter(|logged| logged.is_dated)?.body)
}

/// A query to a machine's group.
pub(crate) enum Query<'b> {
    Own(Format, &'b [u8]),
    History { after: u64, prefix: &'b [u8] },
    RangeHistory(Span, Marks),
    Recall { unix_ms: u64, id: Id<'b> },
}

impl<'b> Query<'b> {
    /// `None`: it is of another machine, or of a later release.
    pub(crate) fn decode<M: Machine>(mut bytes: &'b [u8]) -> Option<Query<'b>> {
        let [kind] = take(&mut bytes)?;
        if kind == POSTCARD_QUERY {
            return Some(Query::Own(Format::Postcard, bytes));
        }
        bytes = bytes.strip_prefix(&tag_of::<M>())?;
        match kind {
            QUERY => Some(Query::Own(Format::Named, bytes)),
            HISTORY => Some(Query::History { after: u64::from_le_bytes(take(&mut bytes)?), prefix: bytes }),
            RANGE_HISTORY if M::IS_DATED => {
                Format::Named.decode(bytes).ok().map(|(keys, seen)| Query::RangeHistory(keys, seen))
            }
            RECALL if bytes.len() <= 16 + ID_BYTES_MAX => {
                let [unix_ms, sequence] = [take(&mut bytes)?, take(&mut bytes)?].map(u64::from_le_bytes);
                Some(Query::Recall { unix_ms, id: (bytes, sequence) })
            }
            _ => None,
        }
    }
}
