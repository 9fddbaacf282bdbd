//! The part of a command's row that a group needs: the facts, and the functions that work on keys.

use std::borrow::Cow;

use net::level::Level;

use super::deciding::{Caller, Decision};
use super::waiting::Blocks;
use super::work::{Job, check_at};
use crate::base::errors::Stop;
use crate::data::keyspace::Keyspace;
use crate::entry::command::Call;
use crate::spec::Spec;

/// Carries a command out on a group's keys, alike on every replica.
pub type Work = for<'j> fn(&mut Job<'j>) -> Result<(), Stop>;

/// The reply of a write, if it surely leaves the keys as they are. It depends on nothing but the keys.
pub type NoOp = for<'a> fn(&dyn Keyspace, &Call<'a>) -> Option<&'static [u8]>;

/// Decides a command on the leader, from its database and its arguments, and writes the reply.
pub(crate) type Decide = fn(&mut Decision<'_, '_>, u8, &[&[u8]], &mut Vec<u8>) -> Result<(), String>;

/// Answers a script's call of a command that has no work.
pub(crate) type InScript = fn(&mut Caller<'_, '_, '_>, &[&[u8]], &mut Vec<u8>) -> Result<(), &'static str>;

/// A command as a group sees it.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub(crate) spec: Spec,
    /// Its number in logs, and what a group does with it.
    pub work: Option<(u16, Work)>,
    /// What it waits for, if it can block.
    pub blocks: Option<Blocks>,
    /// Finds the cases in which it changes nothing. A leader answers those as reads, which cost no flush.
    pub no_op: Option<NoOp>,
    pub(crate) decide: Option<Decide>,
    pub(crate) in_script: Option<InScript>,
}

impl Operation {
    /// Whether its group's leader [decides](crate::Decider) it.
    #[inline]
    pub fn is_decided(&self) -> bool {
        self.decide.is_some()
    }

    /// Checks a command's words as a cluster at `level` does before it looks at keys. The error is its reply.
    pub fn check_arguments(&self, level: Level, words: &[&[u8]]) -> Result<(), Cow<'static, str>> {
        let work = self.work.filter(|_| !self.is_decided());
        work.map_or(Ok(()), |(_, work)| check_at(level, self.name, work, words))
    }
}

impl std::ops::Deref for Operation {
    type Target = Spec;

    #[inline]
    fn deref(&self) -> &Spec {
        &self.spec
    }
}

/// The lookup of operations in the [`Registry`](crate::spec::Registry).
pub(crate) trait Operations {
    /// The command that has this number in logs.
    fn operation(number: u16) -> Option<&'static Operation>;
    /// The command that `args` name, and the facts of the subcommand that they name or else its own.
    fn operation_named(args: &[&[u8]]) -> Option<(&'static Operation, &'static Spec)>;
}
