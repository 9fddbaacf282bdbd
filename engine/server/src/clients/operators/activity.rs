//! Records the clients' commands in the node's [activity](redis::activity): INFO commandstats, SLOWLOG,
//! LATENCY and the lines of MONITOR.

use raft::Time;
use redis::activity::{CommandLog, Ending, Journal, monitor_line};
use redis::table::Flag;
use redis::{ClusterView, Plan};

use crate::clients::Clients;
use crate::clients::connection::timings::Timing;

/// SLOWLOG takes at most this many commands of one turn: one slow write of the disk delays thousands.
const SLOW_PER_TURN_MAX: usize = 16;

impl Clients {
    /// Starts timing a planned command. Its reply, if already known, is in `scratch`.
    #[inline]
    pub(crate) fn record_planned(&mut self, index: usize, words: &[&[u8]], plan: &Plan<'_>, is_wanted: bool) {
        let now = self.connections.now;
        let Some(client) = self.connections.get_mut(index) else { return };
        let is_error = self.scratch.starts_with(b"-");
        if is_error {
            self.shared.call_statistics(self.shard).count_error(&self.scratch);
        }
        let Some((row, is_admitted)) = client.session.planned else { return };
        let ending = match (is_admitted, is_error) {
            (false, _) => Ending::Rejected,
            (true, true) => Ending::Failed,
            (true, false) => Ending::Done,
        };
        let since = if matches!(plan, Plan::Block(_) | Plan::Wait { .. }) { Time::NEVER } else { now };
        if is_wanted {
            client.timings.begin(client.replies.next(), row, since, ending, words);
        } else {
            self.calls.count(row.full_name, 1, 0, ending);
        }
        if let Some(lines) = self.monitors.lines.as_mut().filter(|_| is_admitted && !row.has(Flag::Admin)) {
            monitor_line(self.view.unix_time(), &client.session, words, lines);
        }
        let is_monitor = client.session.is_monitor;
        if is_monitor || !self.monitors.is_empty() {
            self.monitors.set(&self.connections, index, is_monitor);
        }
    }

    /// Adds the command of a reply to a log of large commands.
    #[cold]
    pub(crate) fn record_large(&self, index: usize, reply: u64, log: CommandLog, bytes: usize) {
        let (client, settings) = (&self.connections[index], &self.view.setup().settings);
        if let Some(words) = client.timings.words_of(reply) {
            self.shared.journal().note_command(
                settings,
                self.view.unix_time(),
                (log, bytes as u64),
                words,
                &client.session,
            );
        }
    }

    /// Counts the commands whose replies leave in this turn. The clock `now` is read only if a connection was
    /// touched.
    pub(crate) fn record_answered(&mut self, now: impl FnOnce() -> Time) {
        if !self.connections.has_touched() {
            return;
        }
        let (now, settings) = (now(), &self.view.setup().settings);
        let (slow_us, spike_us) = Journal::thresholds_us(settings);
        let (mut slow_left, mut longest_us) = (SLOW_PER_TURN_MAX, 0);
        let is_alike =
            |a: &Timing, b: &Timing| std::ptr::eq(a.row, b.row) && (a.since, a.ending) == (b.since, b.ending);
        self.connections.for_each_touched(|client| {
            client.timings.take_before(client.replies.first(), |commands, mut words| {
                for alike in commands.chunk_by(is_alike) {
                    let Timing { row, since, ending, .. } = alike[0];
                    let took_us = now.0.saturating_sub(since.0);
                    self.calls.count(row.full_name, alike.len() as u64, took_us, ending);
                    longest_us = longest_us.max(took_us);
                    for command in alike {
                        let own = words.split_off(..command.words_bytes).unwrap_or_default();
                        if took_us >= slow_us && slow_left > 0 && ending != Ending::Rejected {
                            slow_left -= 1;
                            self.shared.journal().note_command(
                                settings,
                                self.view.unix_time(),
                                (CommandLog::Slow, took_us),
                                own,
                                &client.session,
                            );
                        }
                    }
                }
            });
        });
        if longest_us >= spike_us {
            self.shared.journal().note_spike(self.view.unix_time(), longest_us / 1000);
        }
    }
}
