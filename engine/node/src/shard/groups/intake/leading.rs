//! The requests of a replica that leads: which are refused, which wait, and which entry goes in front of them.

use raft::{FollowerState, FollowerStatus, GroupId};
use runtime::Disk;

use super::Intake;
use crate::request::{Kind, Offer, Outcome, encoded};
use crate::shard::groups::leader::Leader;
use crate::shard::groups::replica::leading::Led;
use crate::shard::groups::router::Cause;

/// A leader takes no write while this many committed commands wait for its own store. Followers answer their clients from their own
/// replicas, so nothing else slows those clients.
pub(in crate::shard::groups) const UNAPPLIED_MAX: u64 = 65_536;
/// While writers are slowed, a leader takes about this many bytes of them at a time, or less with small memtables.
const SLOWED_BYTES_MAX: u64 = 256 << 10;
/// While removals are behind, a leader takes about this many bytes of writes for each entry that removes keys.
const BYTES_PER_REMOVAL: u64 = 64 << 10;

impl<D: Disk> Intake<'_, D> {
    /// Leads requests as far as there is room, and returns how many.
    #[inline]
    pub(super) fn lead(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        match self.groups[number].are_removals_behind() {
            false if self.groups[number].group() == GroupId(0) => self.lead_members(number, requests),
            false => self.lead_admitted(number, requests),
            true => self.lead_between_removals(number, requests),
        }
    }

    /// Takes a few writes, and the next ones only when those are applied. A removal is chosen from the applied keys, and only
    /// one is under way at a time.
    #[cold]
    fn lead_between_removals(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let (is_idle, blocks) =
            (self.groups[number].has_applied_all(), self.groups[number].do_removals_block());
        let allowed = count_within(requests, if is_idle && !blocks { BYTES_PER_REMOVAL } else { 0 });
        let led = if allowed > 0 { self.lead_admitted(number, &requests[..allowed]) } else { 0 };
        if led == allowed && allowed < requests.len() {
            runtime::mark!("write.awaits_removal");
            if is_idle && blocks {
                self.lead_removal(number);
            }
            // Writes that wait for a removal's blocks are offered again at the end of that load.
            if !(blocks && self.groups[number].has_applied_all()) {
                self.groups[number].await_log();
            }
            self.note_slowed(number);
        }
        led
    }

    /// Leads the removal that is due, in front of the writes that wait for it.
    fn lead_removal(&mut self, number: usize) {
        let replica = &self.groups[number];
        if !replica.is_busy()
            && !replica.is_time_entry_postponed()
            && self.keep_time(number)
            && let Some(unix_ms) = self.groups[number].unix_ms(self.peers, self.turn.now)
            && let Some(command) = self.choose_time(number, unix_ms, std::iter::once(None))
        {
            self.lead_admitted(number, &[(&self.groups[number].time_head(self.turn.now), &command)]);
        }
    }

    pub(super) fn lead_admitted(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        if self.groups[number].has_stopped() {
            return self.lead_stopped(number, requests);
        }
        if self.groups[number].leader().is_some_and(Leader::has_handed_over) {
            return 0;
        }
        if self.peers.has_newer_setup(self.turn) && self.groups[number].group() != GroupId(0) {
            runtime::mark!("setup.awaited_by_leader");
            self.groups.lacked_room = true;
            return 0;
        }
        if self.groups[number].is_busy() {
            return self.lead_busy(number, requests);
        }
        if !(self.keep_time(number) && self.groups[number].knows_locks())
            && requests.iter().any(|(head, _)| head.kind != Kind::Control)
        {
            self.groups[number].await_log();
            return 0;
        }
        match self.groups[number].expects_misses(self.turn.answers.lookups()) {
            false => self.lead_loaded(number, requests),
            true => self.lead_cold(number, requests),
        }
    }

    /// Leads the first requests of a busy replica, as far as they need no machine or can share it.
    #[inline(never)]
    fn lead_busy(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let (replica, now) = (&mut self.groups[number], self.turn.now);
        let unix_ms = replica.unix_ms(self.peers, now);
        let takes_bundles = unix_ms.is_some_and(|ms| replica.clock().runs_steadily(now, ms))
            && !replica.is_out_of_room(self.log);
        match replica.count_bundles(requests) {
            0 => replica.lead_passing((now, unix_ms), self.log, requests),
            count if takes_bundles && self.append(number, &requests[..count], None) => count,
            _ => 0,
        }
    }

    /// Leads requests that wait for no block.
    #[inline]
    pub(super) fn lead_loaded(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        match self.groups[number].has_locks() {
            true => self.lead_past_locks(number, requests),
            false => self.lead_free(number, requests),
        }
    }

    /// The same while the store slows writers.
    #[cold]
    pub(super) fn lead_slowly(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let usual_bytes = (self.turn.settings.unsaved_bytes_max / 64).clamp(1, SLOWED_BYTES_MAX);
        let bytes_max = self.turn.pacer.throttle.grant(self.turn.now, number, usual_bytes);
        let (allowed, logged_bytes) = (count_within(requests, bytes_max), self.log.entries_bytes());
        let led = if allowed > 0 { self.lead(number, &requests[..allowed]) } else { 0 };
        let ready_at = self.turn.pacer.throttle.charge(number, self.log.entries_bytes() - logged_bytes);
        if led == allowed && allowed < requests.len() {
            runtime::mark!("write.slowed");
            self.note_slowed(number);
            self.turn.wake_by(ready_at);
        }
        led
    }

    /// Has the held writes offered again later, and lets independent reads pass them.
    fn note_slowed(&mut self, number: usize) {
        self.groups.lacked_room = true;
        self.groups.with_router(number).1.set_cause(Cause::Slowed);
    }

    /// Leads requests that meet no lock, as far as there is room, and returns how many.
    #[inline]
    pub(super) fn lead_free(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let replica = &self.groups[number];
        match requests.iter().all(|request| replica.is_plain(*request)) {
            true => self.lead_plain(number, requests),
            false => self.lead_screened(number, requests),
        }
    }

    /// Leads requests that need no decision: all of them or, for lack of room, none.
    pub(super) fn lead_plain(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let (replica, log) = (&self.groups[number], &*self.log);
        // On a full disk waiting may not help: writes are refused at once, unless they take data away.
        let (is_disk_full, mut removal_bytes) = (replica.is_out_of_room(log), 0);
        let (mut refused, mut has_control) = (Vec::new(), false);
        for (at, &(head, body)) in requests.iter().enumerate() {
            match head.kind {
                Kind::Write if is_disk_full && !replica.takes_removal(log, body, &mut removal_bytes) => {
                    refused.push(at)
                }
                kind => has_control |= kind == Kind::Control,
            }
        }
        let is_refused = |at| refused.binary_search(&at).is_ok();
        let others: Vec<Offer<'_>>;
        let led = if refused.is_empty() {
            requests
        } else {
            others = (0..requests.len()).filter(|at| !is_refused(*at)).map(|at| requests[at]).collect();
            &others
        };
        if !self.append(number, led, is_disk_full.then_some(removal_bytes)) {
            return 0;
        }
        if !refused.is_empty() || has_control {
            for (at, &(head, body)) in requests.iter().enumerate() {
                if is_refused(at) {
                    self.turn.answers.fail(head.reply_to, Outcome::NoSpace);
                } else if head.kind == Kind::Control {
                    self.control(number, (head, body));
                }
            }
        }
        requests.len()
    }

    /// Appends writes and queues reads, behind the time entry that is due before them. On a full disk
    /// `removal_bytes` is the size of the writes. False: all must wait.
    fn append(&mut self, number: usize, led: &[Offer<'_>], mut removal_bytes: Option<usize>) -> bool {
        let (replica, log, now) = (&self.groups[number], &*self.log, self.turn.now);
        let has_writes = || led.iter().any(|(head, _)| head.kind == Kind::Write);
        let has_room = match removal_bytes {
            Some(_) => log.has_room() || !has_writes(),
            None => log.has_room() && (log.has_room_for_entries() || !has_writes()),
        };
        let unix_ms = replica.unix_ms(self.peers, now);
        // Right after a start the time may be unknown. A request waits for it, too, if its key has expired by this node's clock.
        let is_early = unix_ms.is_none() && {
            let of_keys = led
                .iter()
                .filter(|(head, _)| head.kind != Kind::Control)
                .map(|(_, body)| Some(encoded(*body)));
            led.iter().any(|(head, body)| replica.needs_time(head, *body))
                || replica.time_command(self.peers.own_clock_ms(), of_keys).is_some()
        };
        let lags = replica
            .commands_in(replica.raft().committed().0.saturating_sub(replica.raft().applied_index().0))
            >= UNAPPLIED_MAX;
        if !has_room || is_early || lags && has_writes() {
            return self.no_room(number);
        }
        let commands = led.iter().map(|(_, body)| Some(encoded(*body)));
        let time = unix_ms.and_then(|unix_ms| self.choose_time(number, unix_ms, commands));
        let (replica, log) = (&mut self.groups[number], &mut *self.log);
        let time = time.filter(|time| {
            removal_bytes.as_mut().is_none_or(|bytes| replica.takes_removal(log, time, bytes))
        });
        let done = if let Some(time) = time {
            replica.lead_behind_time(now, unix_ms, log, &time, led)
        } else {
            let Some(writes) = replica.judge_writes(led) else { return false };
            replica.lead(now, unix_ms, log, writes, led)
        };
        done == Led::All || self.no_room(number)
    }

    /// Notes that a leader has no room now. Returns whether the requests were taken: false.
    pub(super) fn no_room(&mut self, number: usize) -> bool {
        self.groups.lacked_room = true;
        self.groups.with_router(number).1.set_cause(Cause::NoRoom);
        false
    }

    /// Takes requests at a stopped leader, and returns how many. They wait if another node may serve them.
    fn lead_stopped(&mut self, number: usize, requests: &[Offer<'_>]) -> usize {
        let replica = &self.groups[number];
        let may_serve = |of: &FollowerStatus| {
            // A follower that has not answered in this term may still be able to serve.
            let may = of.stands || of.state == FollowerState::Probe;
            !of.learner && may && self.peers.reaches(of.node, replica.group())
        };
        let another_may = replica.raft().status().followers.iter().any(may_serve);
        for (count, &(head, body)) in requests.iter().enumerate() {
            match head.kind {
                Kind::Control => self.control(number, (head, body)),
                _ if another_may => return count,
                _ => self.turn.answers.fail(head.reply_to, Outcome::Stopped),
            }
        }
        requests.len()
    }
}

/// The number of the first requests, up to the write of keys that reaches `bytes_max`, and the reads behind it.
fn count_within(requests: &[Offer<'_>], bytes_max: u64) -> usize {
    let mut bytes = 0;
    let fits = |(head, body): &&Offer<'_>| {
        let is_slowed = matches!(head.kind, Kind::Write | Kind::Decide) && head.group != GroupId(0);
        !is_slowed
            || (bytes < bytes_max).then(|| bytes += raft::entry_bytes(body.encoded_bytes()) as u64).is_some()
    };
    requests.iter().take_while(fits).count()
}
