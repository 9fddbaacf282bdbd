//! The state of a connection's WAIT or WAITAOF. `suspended/wait.rs` sends its rounds to the leaders.

use std::time::Duration;

use raft::Time;
use redis::waiting::Blocked;

use super::errors::STOPPING;
use node::request::Outcome;
use node::request::control::replicas_in_answer;

/// The longest time of the first round, and the pause after a round that has failed.
const ROUND_MIN: Duration = Duration::from_millis(100);

/// The requests of one round.
struct Round {
    unanswered: usize,
    /// The least count among the answers so far.
    count: u16,
}

/// A WAIT or WAITAOF in progress.
pub(crate) struct ReplicaWait {
    /// The bytes of the reply in front of the count.
    beginning: Vec<u8>,
    pub(crate) wanted: u64,
    timeout: Option<Duration>,
    /// An acknowledged write is on a quorum, so at least this many other nodes have it.
    known: u16,
    /// When the first round began.
    began_at: Option<Time>,
    round: Option<Round>,
    next_round_at: Time,
    /// The highest count of a round. `None`: no round has ended.
    count: Option<u16>,
    /// The reply from CLIENT UNBLOCK.
    pub(crate) ending: Option<&'static [u8]>,
}

impl ReplicaWait {
    pub(crate) fn new(beginning: Vec<u8>, wanted: u64, timeout: Option<Duration>, known: u16) -> ReplicaWait {
        let (began_at, round, next_round_at, count, ending) = (None, None, Time(0), None, None);
        ReplicaWait { beginning, wanted, timeout, known, began_at, round, next_round_at, count, ending }
    }

    /// The reply, if the command ends now. It never ends before it has a count.
    pub(crate) fn reply(&self, has_left: bool, is_dismissed: bool, now: Time) -> Option<Vec<u8>> {
        let count = self.count?;
        let waited = now.saturating_sub(self.began_at?);
        let is_over = self.round.is_none() && self.timeout.is_some_and(|timeout| waited >= timeout);
        let has_left = has_left && !runtime::mutant!("wait.outlives_client");
        match self.ending {
            _ if u64::from(count) >= self.wanted || is_over || has_left => {}
            Some(Blocked::TIMED_OUT) => {}
            Some(error) => return Some(error.to_vec()),
            None => return is_dismissed.then(|| STOPPING.to_vec()),
        }
        let mut reply = self.beginning.clone();
        net::resp::reply::integer(&mut reply, count.into());
        Some(reply)
    }

    /// Begins a round of this many requests, and returns how long the leaders may wait.
    pub(crate) fn begin_round(&mut self, now: Time, requests: usize) -> Duration {
        self.round = Some(Round { unanswered: requests, count: u16::MAX });
        let waited = now.saturating_sub(*self.began_at.get_or_insert(now));
        // Leaders count in whole milliseconds.
        let left = |timeout: Duration| timeout.saturating_sub(waited) + Duration::from_micros(999);
        waited.max(ROUND_MIN).min(self.timeout.map_or(Duration::MAX, left))
    }

    /// Whether a round is to begin.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.round.is_none() && self.next_round_at <= now
    }

    pub(crate) fn on_answer(&mut self, now: Time, outcome: Outcome, answer: &[u8]) {
        let Some(round) = &mut self.round else { return };
        let is_counted = outcome == Outcome::Done;
        round.count = round.count.min(if is_counted { replicas_in_answer(answer, self.known) } else { 0 });
        round.unanswered -= 1;
        // A failure, and the answer of a leader that does not know the request, come without a wait.
        if !is_counted || answer.len() == 1 {
            self.next_round_at = now + ROUND_MIN;
        }
        if let Some(round) = self.round.take_if(|round| round.unanswered == 0) {
            self.count = self.count.max(Some(round.count));
        }
    }
}
