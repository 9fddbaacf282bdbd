//! The sending side of a connection: one send at a time, and whether the client reads.

use node::base::io::Action;
use raft::Time;
use runtime::{Part, SocketId};

/// A client that has read none of its replies for this long is stalled, and is read on up to a larger limit.
/// It may send its whole pipeline before it reads, and then both sides would wait for ever.
pub(super) const STALLED_US: u64 = 300_000;

/// A client that may not pause is disconnected when it has read none of its replies for this long.
const STUCK_US: u64 = 30_000_000;

/// A client that reads less than this of a send in [`SLOW_US`] is a slow reader.
const SLOW_BYTES: u64 = 1 << 20;
const SLOW_US: u64 = 2_000_000;

/// How often the progress of a send is measured.
const MEASURE_INTERVAL_US: u64 = 2_000_000;

/// The same interval at the start of a send, and while the connection has no room for commands.
const MEASURE_SOON_US: u64 = 100_000;

/// How long a connection is still read after its last reply. Closing with unread input sends a reset, which
/// may overtake the error that says why it ends.
const LINGER_US: u64 = 30_000_000;

/// A reply buffer larger than this is not kept for reuse: it held one large reply.
const SPARE_BYTES_MAX: usize = 64 << 10;

/// The send in flight.
struct Sending {
    bytes: usize,
    /// When the client was last seen to read.
    progress: Time,
    /// When its progress was last measured.
    measured: Time,
    /// The measurement from which [`SLOW_BYTES`] are counted: its time, and the bytes that were read by then.
    mark: Option<(Time, u64)>,
    /// When its progress is measured next.
    measure_at: Time,
    /// The connection has no room for commands, and the client has read nothing for [`STALLED_US`].
    is_stalled: bool,
}

/// The sends of one connection.
#[derive(Default)]
pub(super) struct Sender {
    sending: Option<Sending>,
    /// Bytes that the client had read since it connected, at the last measurement.
    taken: u64,
    spare: Vec<u8>,
    spare_parts: Vec<Part>,
    /// When the sending side was shut down.
    finished: Option<Time>,
    /// Nothing can be sent any more, and replies are discarded.
    is_broken: bool,
}

impl Sender {
    pub(super) fn is_idle(&self) -> bool {
        self.sending.is_none()
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.sending.as_ref().is_some_and(|sending| sending.is_stalled)
    }

    /// Whether the client is a slow reader, as of the last measurement.
    pub(super) fn is_slow(&self) -> bool {
        let Some(Sending { mark: Some((since, _)), measured, .. }) = self.sending else { return false };
        measured.0.saturating_sub(since.0) >= SLOW_US
    }

    /// For how long the client had read nothing at the last measurement. `None`: no send is in flight.
    pub(super) fn pause(&self) -> Option<std::time::Duration> {
        self.sending.as_ref().map(|sending| sending.measured.saturating_sub(sending.progress))
    }

    pub(super) fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Gives up the send in flight and all later ones.
    pub(super) fn on_broken(&mut self) {
        (self.is_broken, self.sending) = (true, None);
    }

    /// The bytes in flight.
    pub(super) fn bytes(&self) -> usize {
        self.sending.as_ref().map_or(0, |sending| sending.bytes)
    }

    /// Sends and empties `out`, unless a send is in flight.
    #[inline]
    pub(super) fn send(&mut self, now: Time, socket: SocketId, out: &mut Vec<u8>, actions: &mut Vec<Action>) {
        if self.is_idle() && !out.is_empty() {
            if self.is_broken {
                return out.clear();
            }
            let out = std::mem::replace(out, std::mem::take(&mut self.spare));
            self.sending = Some(Sending {
                bytes: out.len(),
                progress: now,
                measured: now,
                mark: None,
                measure_at: Time(now.0 + MEASURE_SOON_US),
                is_stalled: false,
            });
            let mut parts = std::mem::take(&mut self.spare_parts);
            parts.push(Part::Bytes(out));
            actions.push(Action::Send { socket, parts });
        }
    }

    /// Ends the send in flight and keeps its buffers for the next.
    pub(super) fn on_sent(&mut self, mut parts: Vec<Part>) {
        self.sending = None;
        if let Some(Part::Bytes(mut bytes)) = parts.pop()
            && bytes.capacity() <= SPARE_BYTES_MAX
            && self.spare.capacity() == 0
        {
            bytes.clear();
            self.spare = bytes;
        }
        parts.clear();
        self.spare_parts = parts;
    }

    /// Records that the client has read `taken` bytes since it connected.
    pub(super) fn on_taken(&mut self, now: Time, taken: u64) {
        let has_read = taken > self.taken;
        self.taken = self.taken.max(taken);
        let Some(sending) = &mut self.sending else { return };
        sending.measured = now;
        if has_read {
            sending.progress = now;
        }
        if sending.mark.is_none_or(|(_, before)| taken >= before + SLOW_BYTES) {
            sending.mark = Some((now, taken));
        }
    }

    /// Shuts down the sending side, once. Reading goes on until the client leaves.
    pub(super) fn finish(&mut self, now: Time, socket: SocketId, actions: &mut Vec<Action>) {
        if self.finished.is_none() {
            self.finished = Some(now);
            actions.push(Action::Finish { socket });
        }
    }

    /// Has the send measured if that is due. `is_full`: the connection has no room for commands. True: a stall has begun or ended.
    pub(super) fn tick(
        &mut self,
        now: Time,
        socket: SocketId,
        is_full: bool,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(sending) = &mut self.sending else { return false };
        if now >= sending.measure_at {
            sending.measure_at = Time(now.0 + if is_full { MEASURE_SOON_US } else { MEASURE_INTERVAL_US });
            actions.push(Action::Measure { socket });
        }
        let is_stalled = is_full && now.0.saturating_sub(sending.progress.0) >= STALLED_US;
        is_stalled != std::mem::replace(&mut sending.is_stalled, is_stalled)
    }

    /// The reason to disconnect a client that does not read or does not leave.
    pub(super) fn disconnect_reason(&self, now: Time, may_pause: bool) -> Option<&'static str> {
        let since = |time: Time, max: u64| now.0.saturating_sub(time.0) > max;
        if !may_pause && self.sending.as_ref().is_some_and(|sending| since(sending.progress, STUCK_US)) {
            return Some("it has taken nothing of its replies for 30 s");
        }
        self.finished
            .filter(|at| since(*at, LINGER_US))
            .map(|_| "it goes on though it was told why it is closed")
    }
}
