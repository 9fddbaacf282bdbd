//! What a bundle does: it advances the time, runs its pieces in order, and then wakes the waiters that it has unblocked.
//!
//! A piece that is malformed or stands in the wrong section only gets an error. So a leader need not read the pieces.

use node::app::bundle::{Bundle, BundleAnswer};
use node::app::{PREFETCHED_MAX, Pass, Ran};
use node::base::level::Level;
use node::base::serial::Serial;
use redis::pieces::sole_key;
use redis::{Command, Keyspace, Limits, Position};
use snapshot::{NotYet, PARTITIONS};

use super::drawing::Drawing;
use super::expiring_pieces::is_expiry;
use super::machine::Kv;
use super::partitions::partition_of;
use super::round::{Progress, SHORT_BYTES_MAX, pieces, put_reply};

const NO_PIECE: &[u8] = b"-ERR this command cannot stand in a bundle\r\n";

/// A decoded piece.
pub(super) struct Piece<'b> {
    pub(super) command: Command<'b>,
    pub(super) key: &'b [u8],
    pub(super) position: Position,
}

impl Kv {
    /// Decodes a piece of a bundle whose time is `time_ms`.
    #[inline(always)] // a command is large, and would be copied
    pub(super) fn piece<'b>(&self, time_ms: u64, (partition, bytes): (usize, &'b [u8])) -> Option<Piece<'b>> {
        let mut command = Command::decode(bytes).ok()?;
        if let Command::Call(call) = &mut command {
            call.time_ms = time_ms;
        }
        let (db, key) = sole_key(&command)?;
        let position = self.position_of(db, key);
        (partition_of(position.slot()) == partition).then_some(Piece { command, key, position })
    }

    /// Runs a piece. A read may answer `reply_bytes`.
    ///
    /// # Errors
    /// Nothing has changed, and what `out` has got means nothing.
    #[inline]
    pub(super) fn run_piece(
        &mut self,
        Piece { command, position, .. }: &Piece<'_>,
        reply_bytes: usize,
        pass: &mut Pass<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), NotYet> {
        let level = pass.level;
        if !command.is_write() {
            let mut is_read = false;
            let has_blocks = pass.has_blocks(|| {
                self.read_piece(command, reply_bytes, out);
                is_read = true;
            });
            return has_blocks
                .then(|| {
                    if !is_read {
                        self.read_piece(command, reply_bytes, out)
                    }
                })
                .ok_or(NotYet);
        }
        self.drawing = Drawing::InSection(partition_of(position.slot()));
        let has_blocks = pass.has_blocks(|| self.look_at(command, level));
        self.eviction.usages(|usages| usages.last = None);
        self.limits.set(Limits::RELEASED);
        if has_blocks && !redis::execute(self, command, out) {
            out.extend_from_slice(NO_PIECE);
        }
        if !runtime::mutant!("round.rehearsal_draws_in_section") {
            self.drawing = Drawing::default();
        }
        has_blocks.then_some(()).ok_or(NotYet)
    }

    #[inline]
    fn read_piece(&self, read: &Command<'_>, reply_bytes: usize, out: &mut Vec<u8>) {
        self.last_found.set(None);
        self.read_within(Limits { reply_bytes, ..self.tuning.limits }, read, out);
        self.count_read(read);
    }

    /// Counts the lookup of a read, unless the client's node does so by its reply.
    #[inline]
    pub(super) fn count_read(&self, read: &Command<'_>) {
        if !matches!(read, Command::Get { .. } | Command::MGet { .. }) {
            self.count_lookup();
        }
    }

    /// Whether an encoded read meets a key or a field that has expired by a time, and that the log has not removed.
    #[inline]
    pub(super) fn meets_expired(&self, read: &[u8], time_ms: u64) -> bool {
        self.holds_until_ms(read, time_ms) <= time_ms && !runtime::mutant!("bundle.ignores_due_key")
    }

    /// Applies what is left of a bundle. Only in a round can it wait for blocks.
    pub(super) fn apply_bundle(
        &mut self,
        (bytes, bundle): (&[u8], Bundle<'_>),
        pass: &mut Pass<'_>,
        out: &mut Vec<u8>,
    ) -> Ran {
        pass.blocks.take_if(|_| !self.group.round.get_mut().is_under_way());
        let mut progress = self.group.round.get_mut().take_next(bytes, bundle);
        self.databases.divide_counter();
        self.advance(bundle.time_ms);
        if pieces(bundle, &(0..PARTITIONS)).next().is_some_and(|first| !is_expiry(first)) {
            self.group.bundled_at_ms = Some(self.tuning.now_ms);
        }
        while let Some(left) = progress.next_left() {
            self.prefetch_left(bytes, &progress);
            let encoded = (left.partition, &bytes[left.bytes]);
            let ran = put_reply(&mut progress.answer, |out| match &self.piece(bundle.time_ms, encoded) {
                Some(piece) if piece.command.is_write() => self.run_piece(piece, 0, pass, out),
                Some(piece) if progress.is_awaited => {
                    self.read_within_room(piece, &mut progress.long_bytes, pass, out)
                }
                _ => {
                    self.expiry(encoded).map_or_else(|| refuse(out), |expiry| self.run_expiry(&expiry, pass))
                }
            });
            if ran.is_err() {
                self.probe_left(bytes, &progress, pass);
                self.group.round.get_mut().interrupted = Some(progress);
                return Ran::NeedsBlocks;
            }
            if !progress.is_awaited {
                progress.answer.clear();
            }
            progress.left.pop_front();
        }
        self.settle_queues();
        progress.finish(out);
        Ran::Done
    }

    /// Runs a read of a logged bundle, whose long replies have had `long_bytes`. Those behind the first share half of the limit
    /// of one reply, and one that finds no room stays empty.
    fn read_within_room(
        &mut self,
        read: &Piece<'_>,
        long_bytes: &mut usize,
        pass: &mut Pass<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), NotYet> {
        let (start, limit) = (out.len(), self.tuning.limits.reply_bytes);
        self.run_piece(read, if *long_bytes > limit / 2 { SHORT_BYTES_MAX } else { limit }, pass, out)?;
        if is_long(&out[start..]) {
            let earlier = std::mem::replace(long_bytes, *long_bytes + out.len() - start);
            if earlier > SHORT_BYTES_MAX && *long_bytes > limit / 2 {
                out.truncate(start);
            }
        }
        Ok(())
    }

    /// Applies a bundle outside of a node.
    pub(super) fn replay_bundle(&mut self, bundle: (&[u8], Bundle<'_>)) -> bool {
        self.group.round.get_mut().awaited.push_back(false);
        self.apply_bundle(
            bundle,
            &mut Pass { in_task: true, level: Level::FIRST, blocks: None, writer: None },
            &mut Vec::new(),
        ) == Ran::Done
    }

    /// Answers what is left of a bundle that is not logged.
    pub(super) fn answer_bundle(&self, (bytes, bundle): (&[u8], Bundle<'_>), out: &mut Vec<u8>) {
        let mut progress = self.group.round.borrow_mut().take_next(bytes, bundle);
        while let Some(left) = progress.next_left() {
            self.prefetch_left(bytes, &progress);
            let ran = put_reply(&mut progress.answer, |out| {
                let (start, read) = (out.len(), &bytes[left.bytes]);
                let Some(piece) = self
                    .piece(bundle.time_ms, (left.partition, read))
                    .filter(|piece| !piece.command.is_write())
                else {
                    return refuse(out);
                };
                self.read_piece(&piece.command, SHORT_BYTES_MAX, out);
                match () {
                    () if self.store.drops_result() => Err(BundleAnswer::Returned(Serial::ColdData)),
                    () if is_long(&out[start..]) => Err(BundleAnswer::Returned(Serial::LargeValues)),
                    () if self.meets_expired(read, bundle.time_ms) => Err(BundleAnswer::NeedsEntry),
                    () => Ok(()),
                }
            });
            if let Err(answer) = ran {
                return out.extend(answer.to_vec());
            }
            progress.left.pop_front();
        }
        progress.finish(out);
    }

    fn prefetch_left(&self, bytes: &[u8], Progress { left, .. }: &Progress) {
        if left.len().is_multiple_of(PREFETCHED_MAX) {
            self.prefetch_for(&mut left.iter().take(PREFETCHED_MAX).map(|left| &bytes[left.bytes.clone()]));
        }
    }

    /// Requests the blocks of the keys that the next pieces read.
    #[cold]
    fn probe_left(&self, bytes: &[u8], progress: &Progress, pass: &Pass<'_>) {
        let Some((lookups, _)) = &pass.blocks else { return };
        for left in progress.left.iter().skip(1).take(lookups.keys_ahead_max()) {
            let encoded = (left.partition, &bytes[left.bytes.clone()]);
            lookups.look_ahead(1, || {
                Some(match self.piece(0, encoded) {
                    Some(Piece { command, .. }) if command.is_write() => {
                        self.look_at_written(&command, pass.level)
                    }
                    Some(Piece { key, position, .. }) => {
                        progress.is_awaited && self.stored(position, key).is_some()
                    }
                    None => self
                        .expiry(encoded)
                        .is_some_and(|expiry| self.expired_at(expiry.position, u64::MAX).is_empty()),
                })
            });
        }
    }
}

/// Answers a piece that does not run.
pub(super) fn refuse<E>(out: &mut Vec<u8>) -> Result<(), E> {
    out.extend_from_slice(NO_PIECE);
    Ok(())
}

/// Whether a read that may give only a short reply has a longer one.
#[inline]
pub(super) fn is_long(reply: &[u8]) -> bool {
    reply.len() > SHORT_BYTES_MAX || reply.starts_with(b"-") && !reply.starts_with(b"-WRONGTYPE")
}
