//! Decides the [pieces](crate::pieces) of bundles with scripts. Their writes become pieces again.
//!
//! A piece is *unfit* if its effect could differ in a bundle, or if it needs more than its keys. Its bundle then takes no effect.

use foldhash::HashSet;

use super::{Decider, Decision, Reach};
use crate::base::limits::refusal_in;
use crate::base::sha::name_of;
use crate::data::keyspace::Keyspace;
use crate::entry::command::{Call, Command};
use crate::exec::calls::CallStatistics;
use crate::exec::pieces::{script_call, sole_key};
use crate::exec::rehearsal::Rehearsal;
use crate::exec::work::execute;

/// The time for the scripts of one bundle on one shard. Longer ones run alone, under the limit that the user has set.
const BUNDLE_TIME_MS: u64 = 100;
/// The most bytes that one script may write, or get in reply to its writes.
const WRITTEN_BYTES_MAX: usize = 16 << 10;

/// Decides pieces in order, each on the effects of the earlier ones. After an unfit piece it is of no further use.
pub struct PieceDecider<'d, 'k> {
    decider: &'d mut Decider,
    keys: Rehearsal<'k>,
    drawn: u64,
    /// The texts that have come by EVAL.
    texts: HashSet<&'k [u8]>,
    traces: Traces,
}

/// What the scripts of a bundle leave for their leader, beside replies and writes.
#[derive(Debug, Default)]
pub struct Traces {
    calls: Option<Box<CallStatistics>>,
    texts: Vec<Vec<u8>>,
    /// A reply has missed a key that has expired, so the log must get the time.
    pub needs_time: bool,
}

/// Admits the calls of one key, if a function admits that key in its database.
struct KeysWhere<'f>(&'f dyn Fn(u8, &[u8]) -> bool);

impl Reach for KeysWhere<'_> {
    fn admits(&self, call: &Call<'_>, is_scripted: bool) -> bool {
        !is_scripted || sole_key(&Command::Call(call.clone())).is_some_and(|(db, key)| self.0(db, key))
    }
}

impl Decider {
    /// Begins to decide pieces on `keys`. Some of them may come from other nodes if they `are_forwarded`.
    pub fn for_pieces<'d, 'k>(
        &'d mut self,
        keys: &'k dyn Keyspace,
        unix_ms: u64,
        are_forwarded: bool,
    ) -> PieceDecider<'d, 'k> {
        self.keep_calls();
        self.set_budget(keys.limits());
        self.budget.renew(BUNDLE_TIME_MS);
        self.carries_calls = are_forwarded;
        let (texts, traces) = Default::default();
        PieceDecider {
            decider: self,
            keys: Rehearsal::new(keys, unix_ms),
            drawn: keys.drawn(),
            texts,
            traces,
        }
    }

    /// Counts the calls of a bundle's scripts, and keeps their texts for EVALSHA.
    pub fn adopt(&mut self, keys: &dyn Keyspace, Traces { calls, texts, .. }: Traces) {
        self.keep_calls();
        self.calls = calls;
        self.set_budget(keys.limits());
        self.scripts.follow(keys.scripts());
        for text in texts {
            self.budget.renew(BUNDLE_TIME_MS);
            let _told_by_the_worker = self.scripts.keep(&text, &self.budget);
        }
        runtime::pulse::end_script();
    }
}

impl<'k> PieceDecider<'_, 'k> {
    /// Runs a script on the keys that `admits` allows. It appends the reply, and gives each write to `log`. `None`: it is unfit.
    pub fn script(
        &mut self,
        request: &'k [u8],
        admits: &dyn Fn(u8, &[u8]) -> bool,
        log: &mut dyn FnMut(&Command<'_>),
        out: &mut Vec<u8>,
    ) -> Option<()> {
        self.note_source(&script_call(&Command::decode(request).ok()?)?)?;
        let (reach, mut reply) = (KeysWhere(admits), Vec::new());
        let mut decision = Decision::new(self.decider, &mut self.keys, Some(&reach), request);
        decision.decide(request, &mut reply);
        let own_bytes = decision.writes.bytes();
        decision.store_reused();
        let Decision { writes, reply_bytes, has_delivered, has_called, refused, published, .. } = decision;
        let is_fit = refused.is_none()
            && (published.is_empty() || runtime::mutant!("round.drops_messages"))
            && !has_delivered
            && writes.bytes() == own_bytes
            && own_bytes.max(reply_bytes) <= WRITTEN_BYTES_MAX
            && !self.has_drawn();
        is_fit.then(|| {
            writes.at(0).calls().for_each(|call| log(&Command::Call(Call { writes: true, ..call })));
            out.extend_from_slice(&self.decider.carrying(reply, None, has_called, &[]));
        })
    }

    /// The same for any other piece.
    pub fn plain(
        &mut self,
        piece: &Command<'_>,
        log: &mut dyn FnMut(&Command<'_>),
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let start = out.len();
        let is_fit = execute(&mut self.keys, piece, out)
            && refusal_in(&out[start..]).is_none()
            && !self.keys.is_exhausted()
            && !self.has_drawn();
        if piece.is_write() {
            log(piece);
        }
        is_fit.then_some(())
    }

    /// Whether SCRIPT KILL has ended the last piece, which is unfit then.
    pub fn was_killed(&self) -> bool {
        self.decider.was_killed()
    }

    /// Ends one bundle, and begins the next.
    pub fn end_bundle(&mut self) -> Traces {
        self.decider.budget.renew(BUNDLE_TIME_MS);
        (self.traces.calls, self.traces.needs_time) =
            (self.decider.calls.take(), self.keys.take_missed_expired());
        std::mem::take(&mut self.traces)
    }

    /// Notes the text of a script. `None`: it comes by a name that at most the leader's own cache knows.
    fn note_source(&mut self, call: &Call<'k>) -> Option<()> {
        let source = call.args.iter().next()?;
        if !call.is_named("eval") && !call.is_named("eval_ro") {
            self.keys.scripts().get(&name_of(source)?)?;
        } else if self.texts.insert(source) {
            self.traces.texts.push(source.to_vec());
        }
        Some(())
    }

    /// Whether a piece has drawn a number. In a bundle it would draw another, from the counter of its partition.
    fn has_drawn(&self) -> bool {
        self.keys.drawn() != self.drawn && !runtime::mutant!("round.script_draws")
    }
}

impl Drop for PieceDecider<'_, '_> {
    /// Forgets the calls of a bundle that has not ended.
    fn drop(&mut self) {
        self.decider.calls = None;
    }
}
