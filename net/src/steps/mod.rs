//! The steps of a transaction over several groups. docs/internals/transactions.md draws the protocol.
//!
//! A step is the byte [`STEP`], the time in 8 bytes, and a [pack]: the id, the number of the action, and the action's fields in order.
//! Its last field is the rest of the bytes.

mod claim;

use raft::GroupId;

pub use claim::{Claim, Span};

use crate::level::{Feature, Level};
use crate::pack::{self, Pack, put_numbers};
use crate::slot::SLOT_COUNT;

/// The first byte of a step. No other request of an application that takes part in transactions begins with it.
pub const STEP: u8 = 19;

/// The steps.
pub const CROSS_GROUP: Feature = Feature { what: "a transaction over several groups", needs: Level(3) };

/// Stands for the group of a request whose keys are in several.
pub const ACROSS: GroupId = GroupId(u32::MAX);

/// The answers to steps.
pub mod answers {
    /// The step is done. That of a Lock goes on with a [`Grant`](super::Grant), and that of an Inquire means *prepared*.
    pub const YES: &[u8] = b"y";
    /// The group has not prepared the transaction, and never will.
    pub const NEVER: &[u8] = b"n";
    /// The group has committed it.
    pub const COMMITTED: &[u8] = b"c";
    /// It is not prepared and never will be, and the group may have forgotten its commit.
    pub const FORGOTTEN: &[u8] = b"f";
}

/// One attempt of a transaction. The lesser is the older, which goes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    /// The wall clock at its first attempt.
    pub age_ms: u64,
    /// A number that no other attempt has.
    pub nonce: u64,
}

impl TransactionId {
    /// Appends its bytes.
    pub fn put(self, out: &mut Vec<u8>) {
        put_numbers(out, [self.age_ms, self.nonce]);
    }

    /// Reads them.
    pub fn take(pack: &mut Pack<'_>) -> Option<TransactionId> {
        Some(TransactionId { age_ms: pack.number()?, nonce: pack.number()? })
    }
}

/// A request of a transaction's coordinator to one of its groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step<'a> {
    /// The time that the leader stamped. A Prepare has that of its transaction.
    pub time_ms: u64,
    /// The transaction.
    pub id: TransactionId,
    /// What the group is to do.
    pub action: StepAction<'a>,
}

/// What a step does. A leader takes one that names a `grant` only while it holds that very grant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants name their fields")]
pub enum StepAction<'a> {
    /// A read that adds a claim to a grant, or to a new one if that is 0, and lends a pack of `needs`.
    Lock { grant: u64, claim: Claim, needs: &'a [u8] },
    /// A read that ends a grant, and so proves that it has held until now. Grant 0 stands for any.
    Release { grant: u64 },
    /// A read that ends an unused grant, and answers the state of the transaction.
    Inquire,
    /// Stores `parts` ahead of Prepare: those of a large value or, for value 0, the beginning of the body.
    Piece { grant: u64, value: u32, parts: &'a [u8] },
    /// Stores the rest of the body: the claim and the changes. No value grows beyond `growth`.
    Prepare { grant: u64, growth: u64, only_removes: bool, groups: &'a [u8], body: &'a [u8] },
    /// Makes the changes, and forgets the ids of some earlier commits.
    Commit { forgotten: &'a [u8] },
    /// Drops the changes.
    Abort,
    /// Forgets commits that all of their groups have. With `is_recovery` their coordinator may not know that.
    Forget { is_recovery: bool, forgotten: &'a [u8] },
    /// A leader's own command, which removes no expired key that a transaction may still use.
    Bounded { spared: Spared, command: &'a [u8] },
    /// A step of a slot move, which passes all locks. Its `bytes` are a message of that move.
    Move { is_write: bool, bytes: &'a [u8] },
}

/// The expired keys that a [bounded](StepAction::Bounded) command leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Spared {
    /// All whose deadline is beyond this time.
    After(u64),
    /// Those of a sorted claim. It needs [`SPARED_KEYS`].
    Keys(Claim),
}

impl Spared {
    /// All of them.
    pub const ALL: Spared = Spared::After(0);
}

/// An entry that names the locked keys, so that all others expire.
pub const SPARED_KEYS: Feature = Feature { what: "expiry beside locked keys", needs: Level(4) };

impl<'a> Step<'a> {
    /// A step that the leader is to stamp.
    pub fn new(id: TransactionId, action: StepAction<'a>) -> Step<'a> {
        Step { time_ms: 0, id, action }
    }

    /// Writes a leader's time into an encoded step that has none. False: the bytes are no step.
    pub fn stamp(bytes: &mut [u8], unix_ms: u64) -> bool {
        let [STEP, rest @ ..] = bytes else { return false };
        let Some(place) = rest.first_chunk_mut() else { return false };
        if *place == [0; 8] {
            *place = unix_ms.to_le_bytes();
        }
        true
    }

    /// Whether it goes through the log.
    pub fn is_write(&self) -> bool {
        !matches!(
            self.action,
            StepAction::Lock { .. }
                | StepAction::Release { .. }
                | StepAction::Inquire
                | StepAction::Move { is_write: false, .. }
        )
    }

    /// Whether a full disk takes it.
    pub fn only_removes(&self) -> bool {
        !matches!(
            self.action,
            StepAction::Piece { .. }
                | StepAction::Move { .. }
                | StepAction::Prepare { only_removes: false, .. }
        )
    }

    /// Its bytes.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        let out = &mut bytes;
        out.push(STEP);
        out.extend_from_slice(&self.time_ms.to_le_bytes());
        self.id.put(out);
        let ((), rest): ((), &[u8]) = match self.action {
            StepAction::Lock { grant, ref claim, needs } => {
                put_numbers(out, [0, grant]);
                (claim.put(out), needs)
            }
            StepAction::Release { grant } => (put_numbers(out, [1, grant]), &[]),
            StepAction::Inquire => (out.push(2), &[]),
            StepAction::Piece { grant, value, parts } => (put_numbers(out, [3, grant, value.into()]), parts),
            StepAction::Prepare { grant, growth, only_removes, groups, body } => {
                put_numbers(out, [4, grant, growth, only_removes.into()]);
                (pack::put(out, groups), body)
            }
            StepAction::Commit { forgotten } => (out.push(5), forgotten),
            StepAction::Abort => (out.push(6), &[]),
            StepAction::Forget { is_recovery, forgotten } => {
                (put_numbers(out, [7, is_recovery.into()]), forgotten)
            }
            StepAction::Bounded { spared: Spared::After(ms), command } => {
                (put_numbers(out, [8, ms]), command)
            }
            StepAction::Bounded { spared: Spared::Keys(ref claim), command } => {
                out.push(10);
                (claim.put(out), command)
            }
            StepAction::Move { is_write, bytes } => (put_numbers(out, [9, is_write.into()]), bytes),
        };
        out.extend_from_slice(rest);
        bytes
    }

    /// Reads them. `None`: they are no step that this version knows.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Option<Step<'a>> {
        Step::decode_rest(bytes.strip_prefix(&[STEP])?)
    }

    fn decode_rest(bytes: &'a [u8]) -> Option<Step<'a>> {
        let (time_ms, rest) = bytes.split_first_chunk()?;
        let pack = &mut Pack(rest);
        let id = TransactionId::take(pack)?;
        let action = match pack.number::<u8>()? {
            0 => StepAction::Lock { grant: pack.number()?, claim: Claim::take(pack)?, needs: pack.0 },
            1 => StepAction::Release { grant: pack.number()? },
            2 => StepAction::Inquire,
            3 => StepAction::Piece { grant: pack.number()?, value: pack.number()?, parts: pack.0 },
            4 => {
                let (grant, growth, only_removes) = (pack.number()?, pack.number()?, pack.flag()?);
                StepAction::Prepare { grant, growth, only_removes, groups: pack.next()?, body: pack.0 }
            }
            5 => StepAction::Commit { forgotten: pack.0 },
            6 => StepAction::Abort,
            7 => StepAction::Forget { is_recovery: pack.flag()?, forgotten: pack.0 },
            8 => StepAction::Bounded { spared: Spared::After(pack.number()?), command: pack.0 },
            9 => StepAction::Move { is_write: pack.flag()?, bytes: pack.0 },
            10 => StepAction::Bounded { spared: Spared::Keys(Claim::take(pack)?), command: pack.0 },
            _ => return None,
        };
        Some(Step { time_ms: u64::from_le_bytes(*time_ms), id, action })
    }
}

/// The start of the answer to a Lock. The loans for its first needs follow, as a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The transaction.
    pub id: TransactionId,
    /// A number that the group never uses again.
    pub number: u64,
    /// The group's time.
    pub time_ms: u64,
    /// How far that is ahead of the wall clock.
    pub ahead_ms: u64,
    /// The answers to its queries hold before this time of the group.
    pub until_ms: u64,
}

impl Grant {
    /// Appends its bytes.
    pub fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(answers::YES);
        self.id.put(out);
        put_numbers(out, [self.number, self.time_ms, self.ahead_ms, self.until_ms]);
    }

    /// The grant in an answer, and the loans.
    pub fn split(answer: &[u8]) -> Option<(Grant, Pack<'_>)> {
        let mut pack = Pack(answer.strip_prefix(answers::YES)?);
        let (id, number) = (TransactionId::take(&mut pack)?, pack.number()?);
        Some((
            Grant { id, number, time_ms: pack.number()?, ahead_ms: pack.number()?, until_ms: pack.number()? },
            pack,
        ))
    }
}

/// Ascending groups as a Prepare names them: the first and the last of each unbroken run.
pub fn encode_groups(groups: &[GroupId]) -> Vec<u8> {
    let mut out = Vec::new();
    for run in groups.chunk_by(|one, next| one.0 + 1 == next.0) {
        put_numbers(&mut out, [run[0].0.into(), run[run.len() - 1].0.into()]);
    }
    out
}

/// Reads what [`encode_groups`] wrote.
pub fn decode_groups(bytes: &[u8]) -> Vec<GroupId> {
    let mut pack = Pack(bytes);
    let runs = std::iter::from_fn(|| Some(pack.number::<u16>()?..=pack.number()?));
    runs.flatten().take(SLOT_COUNT.into()).map(|group| GroupId(group.into())).collect()
}
