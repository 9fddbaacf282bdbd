//! Commands into a cluster, each applied once and in order, whatever leaders and connections fail.
//!
//! Each group gets numbered [batches](redis::rdb::Replay), which the [`Writer`] may repeat.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use raft::GroupId;
use redis::rdb::Replay;

use super::Target;
use super::writer::Writer;
use crate::cluster::status;
use net::ranges::Ranges;
use server::kv::key_slot;
use tool::connection::resp::Reply;
use tool::terminal::exit::Failure;

/// The batches are sent before they exceed this size together. A single command may be larger.
const PENDING_BYTES_MAX: usize = 512 << 10;
/// The overhead that each word of a command adds to a batch's size.
const WORD_BYTES: usize = 32;

/// The key that holds the number of a group's last batch.
struct Marker {
    key: Vec<u8>,
    number: i64,
}

pub(crate) struct Replayer<'a> {
    pub(crate) writer: Writer<'a>,
    pub(crate) map: Ranges,
    /// The version of the table of groups that `map` is of.
    table_version: u64,
    /// Names the source. A second run from it takes over the markers that a killed run has left.
    name: String,
    /// What the user should do after a run that has failed half way.
    pub(crate) remedy: &'static str,
    markers: BTreeMap<GroupId, Marker>,
    pending: BTreeMap<GroupId, Replay>,
    bytes: usize,
}

impl<'a> Replayer<'a> {
    pub(crate) fn new(writer: Writer<'a>, target: &Target, name: String) -> Replayer<'a> {
        Replayer {
            writer,
            map: target.map.clone(),
            table_version: target.table_version,
            name,
            remedy: "run the command again with --into-existing",
            markers: BTreeMap::new(),
            pending: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// The name of a group's marker.
    pub(crate) fn key_in(&self, group: GroupId) -> Vec<u8> {
        let tag = (0..u32::MAX).find(|tag| self.map.group(key_slot(tag.to_string().as_bytes())) == group);
        format!("ringraft-replay:{{{}}}:{}", tag.expect("numbers reach every slot"), self.name).into_bytes()
    }

    /// The markers of another run from the same source, which goes on or was killed.
    pub(crate) fn foreign_markers(&mut self) -> Result<Vec<Vec<u8>>, Failure> {
        let mut found = Vec::new();
        for group in self.map.all() {
            let key = self.key_in(group);
            let exists = self.writer.ask(key_slot(&key), &[b"EXISTS", &key], |reply| match reply {
                Reply::Integer(count) => Some(count > 0),
                _ => None,
            })?;
            found.extend(exists.then_some(key));
        }
        Ok(found)
    }

    /// Adds a command for the group of `key`.
    pub(crate) fn add(&mut self, db: u8, key: &[u8], command: &[&[u8]]) -> Result<(), Failure> {
        self.add_to(self.map.group(key_slot(key)), db, command)
    }

    /// Adds a command for every group.
    pub(crate) fn add_to_all(&mut self, db: u8, command: &[&[u8]]) -> Result<(), Failure> {
        self.map.all().try_for_each(|group| self.add_to(group, db, command))
    }

    /// Adds or replaces a function library.
    pub(crate) fn add_library(&mut self, code: &[u8]) -> Result<(), Failure> {
        self.add_to_all(0, &[b"FUNCTION", b"LOAD", b"REPLACE", code])?;
        self.flush() // each load writes all libraries, so several could exceed an entry
    }

    fn add_to(&mut self, group: GroupId, db: u8, command: &[&[u8]]) -> Result<(), Failure> {
        let bytes: usize = command.iter().map(|word| word.len() + WORD_BYTES).sum();
        if self.bytes + bytes > PENDING_BYTES_MAX {
            self.flush()?;
        }
        self.bytes += bytes;
        self.pending.entry(group).or_default().add(db, command);
        Ok(())
    }

    /// Returns once all commands are on the disks of a majority.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        let pending = std::mem::take(&mut self.pending);
        self.bytes = 0;
        for group in pending.keys() {
            if !self.markers.contains_key(group) {
                // A late batch of an earlier run must not have a number of this run.
                let marker = Marker { key: self.key_in(*group), number: fastrand::i64(0..1 << 62) };
                self.writer.command(&[b"SET", &marker.key, marker.number.to_string().as_bytes()])?;
                self.markers.insert(*group, marker);
            }
        }
        self.writer.flush()?;
        pending.keys().for_each(|group| self.marker(*group).number += 1);
        match self.send(pending.iter()) {
            Err(failure) if answers_too_much(&failure) => {
                pending.into_iter().try_for_each(|(group, batch)| self.send_in_halves(group, batch))
            }
            outcome => outcome,
        }
    }

    fn marker(&mut self, group: GroupId) -> &mut Marker {
        self.markers.get_mut(&group).expect("it is set before the first batch")
    }

    /// Sends batches under their markers' numbers.
    fn send<'b>(&mut self, batches: impl Iterator<Item = (&'b GroupId, &'b Replay)>) -> Result<(), Failure> {
        self.writer.discard();
        for (group, batch) in batches {
            let marker = &self.markers[group];
            self.writer.request(key_slot(&marker.key), batch.request(&marker.key, marker.number))?;
        }
        self.writer.flush()
    }

    /// Sends a batch again, in as many pieces as its answers need: short pops can take long elements.
    fn send_in_halves(&mut self, group: GroupId, mut batch: Replay) -> Result<(), Failure> {
        let Err(failure) = self.send(std::iter::once((&group, &batch))) else { return Ok(()) };
        let Some(rest) = batch.split_off_half().filter(|_| answers_too_much(&failure)) else {
            return Err(failure);
        };
        self.send_in_halves(group, batch)?;
        self.marker(group).number += 1;
        self.send_in_halves(group, rest)
    }

    /// Ends a run: sends the rest if `outcome` is good, and removes the markers unless the cluster has stopped answering.
    pub(crate) fn finish(&mut self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        let outcome = outcome.and_then(|()| self.flush());
        if outcome.as_ref().is_err_and(|failure| failure.exit == tool::terminal::exit::Exit::Timeout) {
            eprintln!("ringraft: a key may hold only a part of its value: {}", self.remedy);
            return outcome;
        }
        self.writer.discard();
        let removed = std::mem::take(&mut self.markers)
            .values()
            .try_for_each(|marker| self.writer.command(&[b"DEL", &marker.key]));
        let outcome = outcome.and(removed.and_then(|()| self.writer.flush()));
        // A group refuses the keys that it has given away, but a new one would miss a FLUSHDB or a function in silence.
        match status::layout(self.writer.targets) {
            Ok(layout) if layout.table.version > self.table_version => Err(Failure::failed(format!(
                "groups of the target have split or merged meanwhile: {} when that has ended",
                self.remedy
            ))),
            _ => outcome,
        }
    }
}

fn answers_too_much(failure: &Failure) -> bool {
    failure.error.to_string().contains(Replay::ANSWERS_TOO_MUCH)
}

/// This machine's time, in milliseconds since 1970.
pub(crate) fn unix_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .ok()
        .and_then(|time| time.as_millis().try_into().ok())
        .unwrap_or(0)
}
