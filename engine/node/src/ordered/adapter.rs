//! A machine over the map as the application of a replica.

use raft::EntryId;
use snapshot::{Changes, CheckEntry, NotYet, RangeTombstones, RestoreError, Store};

use super::tx::VALUE;
use super::{Entry, Machine, Tx, View};
use crate::app::{Ahead, App, HEAD_KEY, Head, Intake, Pass, Ran, Stored, Verdict};

/// The first byte of each command. Other values belong to later releases.
const FORMAT: u8 = 1;

/// The first byte of each query. A query carries no time.
const QUERY: u8 = 2;

/// The length of a command's prefix: its format and the leader's time (8 bytes). The machine's command follows.
const PREFIX_BYTES: usize = 9;

/// The size of the row cache: none, as ranges are read from the files.
const ROWS_BYTES_MAX: u64 = 0;

/// Wraps a [`Machine`] so that the engine can replicate it: `Ordered::from(MyMachine)`.
pub struct Ordered<M> {
    machine: M,
    store: Store,
    /// Time of the newest entry that was applied.
    unix_ms: u64,
}

impl<M: Machine> From<M> for Ordered<M> {
    fn from(machine: M) -> Ordered<M> {
        Ordered { machine, store: Store::new(ROWS_BYTES_MAX), unix_ms: 0 }
    }
}

/// Encodes a command.
pub fn encode<M: Machine>(command: &M::Command) -> Vec<u8> {
    let mut bytes = vec![0; PREFIX_BYTES];
    bytes[0] = FORMAT;
    postcard::to_extend(command, bytes).expect("only a type that cannot be written fails here")
}

/// Encodes a query.
pub fn encode_query<M: Machine>(query: &M::Query) -> Vec<u8> {
    postcard::to_extend(query, vec![QUERY]).expect("only a type that cannot be written fails here")
}

/// Decodes a command and its time. `None`: this version does not know the command.
fn decode<M: Machine>(bytes: &[u8]) -> Option<(u64, M::Command)> {
    let (head, command) = bytes.split_at_checked(PREFIX_BYTES)?;
    let unix_ms = u64::from_le_bytes(head[1..].try_into().ok()?);
    let (command, rest) = postcard::take_from_bytes(command).ok()?;
    (head[0] == FORMAT && rest.is_empty()).then_some((unix_ms, command))
}

fn decode_head(head: &[u8]) -> Result<(u64, RangeTombstones), RestoreError> {
    let fields = head.strip_prefix(&[VALUE]).and_then(<[u8]>::split_first_chunk);
    let decoded = fields
        .and_then(|(unix_ms, rest)| Some((u64::from_le_bytes(*unix_ms), RangeTombstones::decode(rest)?)));
    decoded.ok_or_else(|| RestoreError::new("the map's head is of an unknown form"))
}

impl<M: Machine> Ordered<M> {
    /// Decodes a command and runs it, without a change to the store. `None`: this version does not know it.
    fn run(&self, id: EntryId, command: &[u8]) -> Option<(Entry, Changes, Result<M::Reply, NotYet>)> {
        let (unix_ms, command) = decode::<M>(command)?;
        let (entry, mut tx) = (Entry { id, unix_ms: unix_ms.max(self.unix_ms) }, Tx::new(&self.store));
        let said = self.machine.apply(&entry, command, &mut tx);
        Some((entry, tx.changes, said))
    }
}

impl<M: Machine> App for Ordered<M> {
    fn prepare(&self, command: &[u8], intake: Intake) -> Verdict {
        let only_removes = || decode::<M>(command).is_some_and(|(_, command)| M::only_removes(&command));
        Verdict::plain(intake, || decode::<M>(command).is_some(), only_removes)
    }

    fn stamp(&self, request: &mut [u8], unix_ms: u64) -> bool {
        let [FORMAT, rest @ ..] = request else { return false };
        let Some(place) = rest.get_mut(..PREFIX_BYTES - 1) else { return false };
        place.copy_from_slice(&unix_ms.to_le_bytes());
        true
    }

    fn look_ahead(&self, ahead: Ahead<'_, '_>) {
        if let Ahead::Blocks(id, _, command) = ahead
            && !self.store.is_resident()
        {
            let _dropped = self.run(id, command);
        }
    }

    fn apply(&mut self, id: EntryId, command: &[u8], pass: &mut Pass<'_>, reply: &mut Vec<u8>) -> Ran {
        // A run that has missed no block is the command's only one.
        let mut ran = None;
        if !pass.has_blocks(|| ran = self.run(id, command).filter(|(.., said)| said.is_ok())) {
            return Ran::NeedsBlocks;
        }
        let Some((entry, changes, said)) = ran.or_else(|| self.run(id, command)) else { return Ran::Unknown };
        let said = said.expect("all that a command reads is in memory by now, or is waited for");
        changes.commit(&mut self.store, id.index);
        self.unix_ms = entry.unix_ms;
        *reply = postcard::to_extend(&said, std::mem::take(reply))
            .expect("only a type that cannot be written fails here");
        Ran::Done
    }

    fn query(&self, query: &[u8], _in_task: bool, reply: &mut Vec<u8>) -> Ran {
        let query = query.strip_prefix(&[QUERY]).and_then(|query| postcard::from_bytes(query).ok());
        let query = query.expect("a query comes from a handle of this machine");
        // A missing block has been requested: the engine drops this answer, and asks again.
        if let Ok(answer) = self.machine.query(query, &View { store: &self.store }) {
            *reply = postcard::to_extend(&answer, std::mem::take(reply))
                .expect("only a type that cannot be written fails here");
        }
        Ran::Done
    }
}

/// The head is the time of the last entry, and the range tombstones.
impl<M: Machine> Stored for Ordered<M> {
    const IDENTITY: (&'static str, u32) = (M::NAME, M::VERSION);
    const CHECK: CheckEntry = |key, value| match (key, value) {
        (HEAD_KEY, head) => decode_head(head).map(|_| ()),
        (_, [VALUE, ..]) => Ok(()),
        (_, value) if snapshot::is_deleted(value) => Ok(()),
        _ => Err(RestoreError::new("a value of the map begins with a one")),
    };

    fn save_head(&self) -> Vec<u8> {
        let mut head = [&[VALUE][..], &self.unix_ms.to_le_bytes()].concat();
        self.store.range_tombstones().encode(&mut head);
        head
    }

    fn restore_head(&mut self, head: Head<'_>) -> Result<RangeTombstones, RestoreError> {
        let Head::InFiles(head) = head else { return Err(RestoreError::new("the map's head is missing")) };
        let tombstones;
        (self.unix_ms, tombstones) = decode_head(head)?;
        Ok(tombstones)
    }
}

#[doc(hidden)]
impl<M> AsRef<Store> for Ordered<M> {
    fn as_ref(&self) -> &Store {
        &self.store
    }
}

#[doc(hidden)]
impl<M> AsMut<Store> for Ordered<M> {
    fn as_mut(&mut self) -> &mut Store {
        &mut self.store
    }
}
