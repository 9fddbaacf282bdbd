//! A *cold* read has missed blocks. If it is independent, it steps out of its line until they are loaded, and is then answered from a later
//! state. Only the later requests of its own connection wait for it, and entries that are no plain writes.

use raft::Index;

use super::{ColdReads, Confirmation, PROBED_MAX, Query, ReadQueue, WaitingRead};
use crate::request::{Class, ReplyTo};

/// A read that misses more often holds up its group, so that no other request evicts its blocks.
pub(crate) const MISSES_MAX: u8 = 12;
/// A read is probed no more often, so that a cache which cannot keep its blocks costs no quadratic work.
const PROBES_MAX: u8 = 6;
/// No read waits this long for its blocks.
const WAIT_MS_MAX: u64 = 600_000;

impl ReadQueue {
    #[inline]
    pub(crate) fn has_cold(&self) -> bool {
        !self.cold.is_empty()
    }

    /// Whether the postponed read waits for a cold one of its connection.
    pub(crate) fn is_behind_cold(&self) -> bool {
        let mut fronts = [&self.independent, &self.ordered].into_iter().filter_map(|line| line.reads.front());
        fronts.any(|read| {
            read.number == self.postponed
                && self
                    .cold
                    .get(&read.head.reply_to.connection_name())
                    .is_some_and(|cold| cold.reads[0].0.number < read.number)
        })
    }

    /// Whether the postponed read has missed so often that only its own blocks are to be loaded.
    pub(crate) fn is_starved(&self) -> bool {
        self.independent
            .reads
            .front()
            .is_some_and(|read| read.number == self.postponed && read.misses >= MISSES_MAX)
    }

    /// Takes the postponed read out of its line. With `is_proven` it needs no further confirmation. False: it must keep its place.
    pub(crate) fn set_aside(&mut self, is_proven: bool, is_long: bool) -> bool {
        let line = &mut self.independent;
        if line.reads.front().is_none_or(|read| read.number != self.postponed || read.misses >= MISSES_MAX)
            || runtime::mutant!("read.cold_holds_all")
        {
            return false;
        }
        runtime::mark!("read.set_aside");
        let mut read = line.pop_front();
        let (query, cold) = (
            Query::from(&line.bytes[read.start..read.end]),
            self.cold.entry(read.head.reply_to.connection_name()).or_default(),
        );
        let place = cold.reads.partition_point(|(other, _)| other.number < read.number);
        cold.has_several_keys |= is_long || place > 0;
        read.misses += u8::from(place == 0);
        read.confirmation = if is_proven { Confirmation::Witness } else { read.confirmation };
        if cold.round.is_none() && (1..=PROBED_MAX).contains(&place) && read.probes < PROBES_MAX {
            read.probes += 1;
            self.unprobed.push(query.clone());
        }
        cold.reads.insert(place, (read, query));
        true
    }

    /// Takes the queries of the reads that have gone behind cold ones.
    pub(crate) fn take_unprobed(&mut self) -> Vec<Query> {
        std::mem::take(&mut self.unprobed)
    }

    /// The queries to probe behind the first read, about in the order of their answers.
    pub(crate) fn next_probes(&mut self) -> impl Iterator<Item = Query> {
        let all = [&mut self.independent, &mut self.ordered].into_iter().flat_map(|line| {
            let bytes = &line.bytes;
            line.reads.iter_mut().map(move |read| (&mut read.probes, &bytes[read.start..read.end]))
        });
        all.skip(1).take(PROBED_MAX).filter(|(probes, _)| **probes < PROBES_MAX).map(|(probes, query)| {
            *probes += 1;
            Query::from(query)
        })
    }

    /// Whether the entry `index` may be applied before the cold reads are answered. The next key expires at `due_ms`.
    pub(crate) fn may_pass_cold(&self, index: Index, writer: Option<ReplyTo>, due_ms: u64) -> bool {
        let is_later = |cold: &ColdReads| cold.reads[0].0.position.at.index >= index;
        // A read of several keys could show a later write beside a key that had expired before it.
        let may_mix = |cold: &ColdReads| {
            cold.has_several_keys
                && !is_later(cold)
                && due_ms <= cold.reads[0].0.position.unix_ms + WAIT_MS_MAX
        };
        match writer.filter(|writer| {
            writer.class() == Class::PlainWrite && (due_ms == u64::MAX || !self.cold.values().any(may_mix))
        }) {
            Some(writer) => {
                self.cold.get(&writer.connection_name()).is_none_or(is_later)
                    || runtime::mutant!("write.passes_own_cold_read")
            }
            None => self.cold.values().all(is_later),
        }
    }

    /// Whether cold reads need a round to begin.
    pub(crate) fn lacks_load(&self) -> bool {
        self.cold.values().any(|cold| cold.round.is_none())
    }

    pub(crate) fn await_load(&mut self, round: u64) {
        self.cold.values_mut().for_each(|cold| _ = cold.round.get_or_insert(round));
    }

    /// Has the reads of a round wait for another.
    pub(crate) fn forget_load(&mut self, round: u64) {
        self.cold.values_mut().for_each(|cold| _ = cold.round.take_if(|own| *own == round));
    }

    /// Puts the reads of a round back in line, and returns whether it had any.
    pub(crate) fn end_load(&mut self, round: u64) -> bool {
        self.wake(|cold| cold.round == Some(round))
    }

    pub(super) fn wake(&mut self, is_due: impl Fn(&ColdReads) -> bool) -> bool {
        let mut all = Vec::new();
        self.cold.retain(|_, cold| {
            all.extend(is_due(cold).then(|| cold.reads.drain(..)).into_iter().flatten());
            !cold.reads.is_empty()
        });
        if all.is_empty() {
            return false;
        }
        // The queries must lie in the order of their reads, so all are added anew.
        let line = &mut self.independent;
        all.extend(line.reads.drain(..).map(|read| {
            let query = Query::from(&line.bytes[read.start..read.end]);
            (read, query)
        }));
        all.sort_by_key(|(read, _)| read.number);
        for (read, query) in all {
            line.reads.push_back(WaitingRead {
                start: line.bytes.len(),
                end: line.bytes.len() + query.len(),
                ..read
            });
            line.bytes.extend_from_slice(&query);
        }
        true
    }
}
