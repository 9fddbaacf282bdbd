//! Notes the clients' commands in the node's [activity](redis::activity), and shows them to monitors.

use std::collections::BTreeSet;

use raft::Time;
use redis::activity::{Ending, Journal, monitor_line};
use redis::{ClientsAsk, ClusterView, Plan};

use super::Clients;
use crate::shard::timings::Timing;

/// SLOWLOG takes so many commands of a turn: one slow write of the disk delays thousands.
const SLOW_PER_TURN_MAX: usize = 16;

/// The connections in MONITOR.
#[derive(Default)]
pub(super) struct Monitors {
    /// Those of this shard.
    slots: BTreeSet<usize>,
    /// The lines of this turn's commands, if any shard has a monitor.
    lines: Option<Vec<u8>>,
}

impl Clients {
    /// A command was planned. Its reply, if that is known, is in `scratch`.
    #[inline]
    pub(super) fn note_planned(&mut self, slot: usize, words: &[&[u8]], plan: &Plan<'_>, is_wanted: bool) {
        let Some(client) = &mut self.table[slot] else { return };
        let is_error = self.scratch.starts_with(b"-");
        if is_error {
            self.directory.call_statistics(self.shard).count_error(&self.scratch);
        }
        let Some((row, is_admitted)) = client.session.planned else { return };
        let ending = match (is_admitted, is_error) {
            (false, _) => Ending::Rejected,
            (true, true) => Ending::Failed,
            (true, false) => Ending::Done,
        };
        let since = if matches!(plan, Plan::Block(_) | Plan::Wait { .. }) { Time::NEVER } else { self.now };
        if is_wanted {
            client.timings.begin(client.replies.next(), row, since, ending, words);
        } else {
            self.directory.call_statistics(self.shard).count(row.full_name, 1, 0, ending);
        }
        if let Some(lines) = self.monitors.lines.as_mut().filter(|_| is_admitted && !row.has("admin")) {
            monitor_line(self.view.unix_time(), &client.session, words, lines);
        }
        let is_monitor = client.session.is_monitor;
        if is_monitor || !self.monitors.slots.is_empty() {
            self.set_monitor(slot, is_monitor);
        }
    }

    /// A reply that was waited for is this error.
    #[cold]
    pub(super) fn note_error(&mut self, slot: usize, reply: u64, error: &[u8]) {
        self.directory.call_statistics(self.shard).count_error(error);
        self.table[slot].iter_mut().for_each(|client| client.timings.fail(reply));
    }

    /// Counts the commands whose replies leave `now`.
    pub(in crate::shard) fn note_answered(&mut self, now: impl FnOnce() -> Time) {
        if self.touched.is_empty() {
            return;
        }
        let (now, settings) = (now(), &self.view.setup().settings);
        let (slow_us, spike_us) = Journal::thresholds_us(settings);
        let mut statistics = self.directory.call_statistics(self.shard);
        let (mut slow_left, mut longest_us) = (SLOW_PER_TURN_MAX, 0);
        let is_alike =
            |a: &Timing, b: &Timing| std::ptr::eq(a.row, b.row) && (a.since, a.ending) == (b.since, b.ending);
        for slot in &self.touched {
            let Some(client) = self.table[*slot].as_deref_mut() else { continue };
            client.timings.take_before(client.replies.first(), |commands, mut words| {
                for alike in commands.chunk_by(is_alike) {
                    let Timing { row, since, ending, .. } = alike[0];
                    let took_us = now.0.saturating_sub(since.0);
                    statistics.count(row.full_name, alike.len() as u64, took_us, ending);
                    longest_us = longest_us.max(took_us);
                    for command in alike {
                        let own = words.split_off(..command.words_bytes).unwrap_or_default();
                        if took_us >= slow_us && slow_left > 0 && ending != Ending::Rejected {
                            slow_left -= 1;
                            self.directory.journal().note_slow(
                                settings,
                                self.view.unix_time(),
                                took_us,
                                own,
                                &client.session,
                            );
                        }
                    }
                }
            });
        }
        if longest_us >= spike_us {
            self.directory.journal().note_spike(self.view.unix_time(), longest_us / 1000);
        }
    }

    pub(super) fn set_monitor(&mut self, slot: usize, is_monitor: bool) {
        let slots = &mut self.monitors.slots;
        if if is_monitor { slots.insert(slot) } else { slots.remove(&slot) } {
            self.directory.metrics(self.shard).monitors.set(slots.len() as u64);
        }
    }

    /// Before a turn's commands are planned.
    pub(super) fn begin_monitor_lines(&mut self) {
        self.monitors.lines =
            self.directory.shards().iter().any(|shard| shard.metrics.monitors.get() > 0).then(Vec::new);
    }

    /// After that: the lines go to all shards.
    pub(super) fn send_monitor_lines(&mut self) {
        self.redirected
            .extend(self.monitors.lines.take().filter(|lines| !lines.is_empty()).map(ClientsAsk::Monitor));
    }

    pub(super) fn tell_monitors(&mut self, lines: &[u8]) {
        for slot in self.monitors.slots.clone() {
            self.table[slot].iter_mut().for_each(|client| client.tell(lines));
            self.touch(slot);
        }
    }
}
