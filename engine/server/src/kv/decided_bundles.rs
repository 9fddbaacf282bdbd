//! Decides bundles with scripts. Each worker makes a *draft* of its partitions, and the leader joins the drafts.
//!
//! A bundle with an [unfit](redis::PieceDecider) piece is returned, and so are the later ones of its round, which may have seen its writes.

use std::ops::Range;

use node::app::bundle::{Bundle, BundleAnswer, DECIDED_ANSWER_BYTES_MAX};
use node::app::{Decided, PREFETCHED_MAX};
use node::base::serial::Serial;
use redis::{Command, Decider, Limits, PieceDecider, Traces};
use runtime::{mutant, pulse};
use snapshot::PARTITIONS;

use super::machine::Kv;
use super::partitions::partition_of;
use super::round::{SHORT_BYTES_MAX, pieces, put_reply};

/// A draft takes no further bundle after this much work: about 20 ms.
const DRAFT_UNITS: u64 = 400_000;
/// The most bytes of the entry of one bundle, and of its answer.
const BYTES_MAX: usize = 1 << 20;

/// What the first bundles of a round would do in some partitions.
#[derive(Debug, Default)]
pub(super) struct Draft {
    effects: Vec<Effect>,
    /// Why the next bundle is returned. Without a reason it waits for another round.
    objection: Option<Serial>,
    /// The script that SCRIPT KILL has ended: the number of its bundle, and its place there.
    killed: Option<(usize, u32)>,
}

/// The part of a draft for one bundle.
#[derive(Debug, Default)]
struct Effect {
    replies: Vec<u8>,
    /// A pack of the pieces that write, with the partition and the end of each.
    writes: Vec<u8>,
    ends: Vec<(usize, usize)>,
    traces: Traces,
}

impl Draft {
    /// Drops its effects, so that all bundles are returned.
    pub(super) fn returned(self, reason: Serial) -> Draft {
        Draft { effects: Vec::new(), objection: Some(reason), ..self }
    }
}

impl Kv {
    /// Decides the pieces of some partitions.
    pub(super) fn draft<'k>(
        &'k self,
        decider: &mut Decider,
        (unix_ms, are_forwarded): (u64, bool),
        bundles: &[Bundle<'k>],
        partitions: &Range<usize>,
    ) -> Draft {
        let (mut draft, until) = (Draft::default(), pulse::counted() + DRAFT_UNITS);
        let mut decider = decider.for_pieces(self, unix_ms, are_forwarded);
        for bundle in bundles.iter().take_while(|_| pulse::counted() < until) {
            let (mut effect, own) = (Effect::default(), Vec::from_iter(pieces(*bundle, partitions)));
            let decided = own.chunks(PREFETCHED_MAX).try_for_each(|some| {
                self.prefetch_for(&mut some.iter().map(|(_, piece)| *piece));
                some.iter().try_for_each(|piece| {
                    self.decide_piece(&mut decider, (unix_ms, partitions), *piece, &mut effect)
                        .map_err(|reason| (reason, piece.1))
                })
            });
            if let Err((reason, unfit)) = decided {
                if decider.was_killed() {
                    let mut all = (0..).zip(pieces(*bundle, &(0..PARTITIONS)));
                    let found = all.find(|(_, (_, piece))| std::ptr::eq(*piece, unfit));
                    draft.killed = found.map(|(place, _)| (draft.effects.len(), place));
                }
                return Draft { objection: Some(reason), ..draft };
            }
            draft.effects.push(Effect { traces: decider.end_bundle(), ..effect });
        }
        draft
    }

    fn decide_piece<'k>(
        &self,
        decider: &mut PieceDecider<'_, 'k>,
        (unix_ms, partitions): (u64, &Range<usize>),
        encoded @ (partition, request): (usize, &'k [u8]),
        Effect { replies, writes, ends, .. }: &mut Effect,
    ) -> Result<(), Serial> {
        let admits = |db, key: &[u8]| {
            let position = self.position_of(db, key);
            (partition_of(position.slot()) == partition || mutant!("round.script_leaves_partition"))
                && self.has_parts_in(partitions, position, key)
        };
        let log = &mut |write: &Command<'_>| {
            redis::pieces::put(writes, write);
            ends.push((partition, writes.len()));
        };
        let start = replies.len();
        put_reply(replies, |out| match self.piece(unix_ms, encoded) {
            None => decider.script(request, &admits, log, out).ok_or(Serial::Commands),
            Some(piece) if !self.has_parts_in(partitions, piece.position, piece.key) => {
                Err(Serial::ForeignParts)
            }
            Some(piece) if piece.command.is_write() => {
                decider.plain(&piece.command, log, out).ok_or(Serial::Commands)
            }
            Some(piece) => {
                self.last_found.set(None);
                let limits =
                    self.limits.replace(Limits { reply_bytes: SHORT_BYTES_MAX, ..self.limits.get() });
                let read = decider.plain(&piece.command, log, out);
                self.limits.set(limits);
                read.map(|()| self.count_read(&piece.command)).ok_or(Serial::LargeValues)
            }
        })?;
        let is_short =
            replies.len() - start <= SHORT_BYTES_MAX && replies.len().max(writes.len()) <= BYTES_MAX;
        is_short.then_some(()).ok_or(Serial::LargeValues)
    }

    /// Joins the drafts of a round. Without a round it makes one draft of all partitions.
    pub(super) fn decide_bundles(
        &self,
        decider: &mut Decider,
        (unix_ms, are_forwarded): (u64, bool),
        bundles: &[Bundle<'_>],
    ) -> Vec<Decided> {
        let mut drafts = std::mem::take(&mut self.group.round.borrow_mut().drafts);
        if self.slots() != (0..redis::SLOT_COUNT) {
            drafts = vec![Draft::default().returned(Serial::Locks)];
        } else if drafts.is_empty() {
            let mut draft = Draft::default();
            let make = || draft = self.draft(decider, (unix_ms, are_forwarded), bundles, &(0..PARTITIONS));
            let is_resident = self.store.if_resident(make).is_some();
            drafts.push(if is_resident { draft } else { draft.returned(Serial::ColdData) });
        }
        let shortest = drafts.iter().min_by_key(|draft| (draft.effects.len(), draft.objection.is_none()));
        let (count, mut objection) =
            shortest.map_or((0, None), |draft| (draft.effects.len(), draft.objection));
        let mut decided = Vec::new();
        for number in 0..count.min(bundles.len()) {
            let effects =
                Vec::from_iter(drafts.iter_mut().map(|draft| std::mem::take(&mut draft.effects[number])));
            let answer_bytes_max = if are_forwarded { DECIDED_ANSWER_BYTES_MAX } else { BYTES_MAX };
            let Some(joined) = join(&effects, unix_ms, answer_bytes_max) else {
                objection = Some(Serial::LargeValues);
                break;
            };
            decided.push(joined);
            effects.into_iter().for_each(|effect| decider.adopt(self, effect.traces));
        }
        let killed = Vec::from_iter(drafts.iter().filter_map(|draft| draft.killed));
        if let Some(reason) = objection.or(killed.first().map(|_| Serial::Commands)) {
            decided.extend((decided.len()..bundles.len()).map(|number| {
                let own = killed.iter().filter(|(bundle, _)| *bundle == number);
                match &Vec::from_iter(own.map(|(_, place)| place.to_le_bytes()))[..] {
                    [] => unlogged(&BundleAnswer::Returned(reason).to_vec()),
                    places => unlogged(&BundleAnswer::Killed(places).to_vec()),
                }
            }));
        }
        decided
    }
}

/// The decision on one bundle, from its effects in all partitions. `None`: it is too large.
fn join(effects: &[Effect], unix_ms: u64, answer_bytes_max: usize) -> Option<Decided> {
    let (mut reply, mut sections, mut count) =
        (BundleAnswer::Served(&[]).to_vec(), vec![Vec::new(); PARTITIONS], 0);
    for Effect { replies, writes, ends, .. } in effects {
        reply.extend_from_slice(replies);
        count += ends.len();
        ends.chunk_by(|one, next| one.0 == next.0).fold(0, |start, section| {
            let (partition, end) = section[section.len() - 1];
            sections[partition] = writes[start..end].to_vec();
            end
        });
    }
    let mut command = Bundle::into_logged(Bundle::encode(count, &sections));
    Bundle::stamp(&mut command, unix_ms);
    let needs_entry = count > 0 || effects.iter().any(|effect| effect.traces.needs_time);
    (reply.len() <= answer_bytes_max && command.len() <= BYTES_MAX).then(|| {
        if needs_entry { Decided::Write { command, reply, published: Vec::new() } } else { unlogged(&reply) }
    })
}

fn unlogged(reply: &[u8]) -> Decided {
    Decided::Read { query: Command::Answer { reply }.to_vec(), published: Vec::new() }
}
