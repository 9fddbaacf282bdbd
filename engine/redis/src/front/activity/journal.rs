//! The last slow or large commands, spikes of latency and denials of a node.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::base::pack::Pack;
use crate::base::settings::Settings;
use crate::exec::users::{Denied, cut};
use crate::front::session::Session;

/// The most samples of LATENCY HISTORY, one a second.
const SPIKES_MAX: usize = 160;
/// A denial joins an equal one within this number of entries and this age.
const MERGED: (usize, Duration) = (10, Duration::from_secs(60));

/// The lists of COMMANDLOG. The first is SLOWLOG.
#[derive(Clone, Copy, Debug)]
pub enum CommandLog {
    /// Commands with their microseconds.
    Slow,
    /// Commands with their bytes.
    LargeRequest,
    /// Commands with the bytes of their replies.
    LargeReply,
}

/// An entry of a [`CommandLog`].
#[derive(Debug)]
pub(crate) struct Logged {
    pub(crate) id: u64,
    pub(crate) at: Duration,
    pub(crate) amount: u64,
    /// A pack.
    pub(crate) words: Vec<u8>,
    pub(crate) address: SocketAddr,
    pub(crate) client_name: Vec<u8>,
}

/// An entry of ACL LOG.
#[derive(Debug)]
pub(crate) struct Denials {
    pub(crate) id: u64,
    pub(crate) what: Denied,
    pub(crate) count: u64,
    /// When it came first, and last.
    pub(crate) since: Duration,
    pub(crate) at: Duration,
    pub(crate) client: Vec<u8>,
}

/// All lists, each with the newest entry first. Times are since 1970.
#[derive(Debug, Default)]
pub struct Journal {
    /// For each [`CommandLog`]: its entries, and the id of the next.
    commands: [(VecDeque<Logged>, u64); 3],
    /// A second, and the milliseconds of its slowest command.
    pub(crate) spikes: VecDeque<(u64, u64)>,
    pub(crate) highest_spike_ms: u64,
    pub(crate) denials: VecDeque<Denials>,
    next_denial_id: u64,
    /// All denials since the start or CONFIG RESETSTAT, by their reason.
    pub(crate) denied_totals: BTreeMap<Vec<u8>, u64>,
}

impl Journal {
    /// From how many microseconds on a command is an entry of SLOWLOG, and a spike.
    pub fn thresholds_us(settings: &Settings) -> (u64, u64) {
        let spike_us = if settings.spike_ms == 0 { u64::MAX } else { settings.spike_ms.saturating_mul(1000) };
        (u64::try_from(settings.slow_us).unwrap_or(u64::MAX), spike_us)
    }

    pub(crate) fn commands(&mut self, log: CommandLog) -> &mut VecDeque<Logged> {
        &mut self.commands[log as usize].0
    }

    /// Notes a command by its [shortened](super::put_shortened) words, with the amount that its log measures.
    pub fn note_command(
        &mut self,
        settings: &Settings,
        at: Duration,
        (log, amount): (CommandLog, u64),
        words: &[u8],
        of: &Session,
    ) {
        let mut words: Vec<&[u8]> = Pack(words).collect();
        super::words::redact(&mut words);
        let ((entries, next_id), words) = (&mut self.commands[log as usize], crate::base::pack::of(words));
        entries.push_front(Logged {
            id: *next_id,
            at,
            amount,
            words,
            address: of.address,
            client_name: cut(&of.name),
        });
        entries.truncate(match log {
            CommandLog::Slow => settings.slow_commands_max,
            CommandLog::LargeRequest => settings.large_requests_max,
            CommandLog::LargeReply => settings.large_replies_max,
        });
        *next_id += 1;
    }

    /// Notes a spike.
    pub fn note_spike(&mut self, at: Duration, took_ms: u64) {
        match self.spikes.front_mut() {
            Some((second, ms)) if *second == at.as_secs() => *ms = took_ms.max(*ms),
            _ => self.spikes.push_front((at.as_secs(), took_ms)),
        }
        self.spikes.truncate(SPIKES_MAX);
        self.highest_spike_ms = self.highest_spike_ms.max(took_ms);
    }

    /// Notes a denial. That of a script has no connection.
    pub fn note_denial(&mut self, settings: &Settings, at: Duration, what: Denied, of: Option<&Session>) {
        let is_equal = |old: &Denials| old.what == what && at.saturating_sub(old.at) < MERGED.1;
        let place = self.denials.iter().take(MERGED.0).position(is_equal);
        let old = place.and_then(|place| self.denials.remove(place));
        let (id, since, count) =
            old.map_or((self.next_denial_id, at, 1), |old| (old.id, old.since, old.count + 1));
        self.next_denial_id += u64::from(count == 1);
        *self.denied_totals.entry(what.0[0].clone()).or_default() += 1;
        let client =
            of.map_or_else(|| "id=0 cmd=eval".into(), |session| crate::front::clients::line(session, at));
        self.denials.push_front(Denials {
            id,
            what,
            count,
            since,
            at,
            client: cut(client.trim_end().as_bytes()),
        });
        self.denials.truncate(settings.denials_max);
    }
}
