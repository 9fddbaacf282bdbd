//! The [stages](redis::stages) of a group. Each is a large string that no key has.

use std::collections::BTreeMap;

use net::resp::reply;
use redis::pack::{self, Pack};
use redis::stages::{LOST, Stage, StageAction, expand};
use redis::types::{LargeString, StoredString};
use redis::{Command, Decided, Decider, Keyspace, REQUEST_BYTES_MAX};

use super::machine::Kv;

/// A stage is freed after this long without an entry, because its client's node may be dead. Logs depend on this number.
const LAPSE_MS: u64 = 60_000;

/// The most stages of a group. They stand in the head of each checkpoint. Logs depend on this number.
const STAGES_MAX: usize = 4096;

/// The open stages by id, each with its bytes and the time at which it lapses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stages(BTreeMap<u64, (LargeString, u64)>);

impl Stages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// When the next one lapses.
    #[inline]
    pub(super) fn due_ms(&self) -> u64 {
        if self.is_empty() {
            u64::MAX
        } else {
            self.0.values().fold(u64::MAX, |first, (_, at)| first.min(*at))
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (id, (string, lapses_ms)) in &self.0 {
            pack::put_number(&mut out, *id);
            pack::put(&mut out, &string.encode());
            pack::put_number(&mut out, *lapses_ms);
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Stages> {
        let (mut rest, mut all) = (Pack(bytes), BTreeMap::new());
        while !rest.0.is_empty() {
            all.insert(rest.number()?, (LargeString::decode(rest.next()?)?, rest.number()?));
        }
        Some(Stages(all))
    }
}

impl Kv {
    fn stage(&self, id: u64) -> Option<LargeString> {
        self.databases.stages.0.get(&id).map(|(string, _)| *string)
    }

    /// Applies an entry about a stage. False: this version does not know the command of its splice.
    #[cold]
    pub(super) fn run_stage(&mut self, Stage { time_ms, id, action }: Stage<'_>, out: &mut Vec<u8>) -> bool {
        self.advance(time_ms);
        let lapses_ms = self.now_ms().saturating_add(LAPSE_MS);
        match (action, self.stage(id)) {
            (StageAction::Open, _) if self.databases.stages.0.len() >= STAGES_MAX => {
                reply::error(
                    out,
                    format_args!("TRYAGAIN {STAGES_MAX} large requests are under way; nothing was applied"),
                );
            }
            (StageAction::Open, _) => {
                let id = self.draw_id();
                self.databases.stages.0.insert(id, (LargeString::default(), lapses_ms));
                reply::integer(out, id.cast_signed());
            }
            (StageAction::Add(offset, piece), Some(mut string))
                if offset <= string.length && offset + piece.len() <= REQUEST_BYTES_MAX =>
            {
                if offset == string.length {
                    string.write_at(self, offset, piece);
                }
                self.databases.stages.0.insert(id, (string, lapses_ms));
                reply::ok(out);
            }
            (StageAction::Apply(splice), Some(string)) => {
                let command = expand(splice, StoredString::Large(string), self).unwrap_or_default();
                return matches!(&Command::decode(&command), Ok(batch @ Command::Limited { .. }) if self.run(batch, out));
            }
            (StageAction::Close, _) => {
                self.close_stages(|other, _| other == id);
                reply::ok(out);
            }
            _ => out.extend_from_slice(LOST),
        }
        true
    }

    /// Frees the stages that `is_over` selects by their id and the time at which they lapse.
    pub(super) fn close_stages(&mut self, is_over: impl Fn(u64, u64) -> bool) {
        for (id, (string, lapses_ms)) in std::mem::take(&mut self.databases.stages.0) {
            if !is_over(id, lapses_ms) {
                self.databases.stages.0.insert(id, (string, lapses_ms));
            } else if string.extent.id != 0 {
                self.discard(string.extent.id);
            }
        }
    }

    /// Decides the request that fills a stage.
    #[cold]
    pub(super) fn decide_staged(&self, decider: &mut Decider, unix_ms: u64, id: u64) -> Vec<Decided> {
        let refusal = |reply: &[u8]| vec![Decided { reply: reply.to_vec(), ..Decided::default() }];
        let Some(string) = self.stage(id) else { return refusal(LOST) };
        if string.length as u64 > self.tuning.limits.memory_bytes {
            return refusal(format!("-{}\r\n", self.tuning.limits.too_large()).as_bytes());
        }
        // The pieces were just written, and each attempt that missed a block would put all of them together again.
        let request = self.store.waiting(|| StoredString::Large(string).bytes(self));
        if !Command::decode(&request).is_ok_and(|command| redis::knows(&command)) {
            return refusal(b"-ERR this node is too old for the command, which was not applied\r\n");
        }
        decider.decide_staged((self, self.reach()), unix_ms, id, &request)
    }
}
