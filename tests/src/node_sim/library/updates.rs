//! Two versions of a machine in one cluster.

use std::marker::PhantomData;

use fastrand::Rng;
use ringraft::{Entry, Handle, Index, Machine, NotYet, Older, ProposeError, Table, Tx, View};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{NODES, Program, Programs, program};
use crate::core_sim::trace::Trace;
use crate::node_sim::operator::Errand;
use crate::node_sim::profile::Placement;
use crate::node_sim::script::Script;

const BALANCE: Table<u8, u64> = Table::new("balance");
const RAISE: &str = "RINGRAFT UPGRADE machine";

#[derive(Default, Serialize, Deserialize)]
enum OldCommand {
    #[default]
    Look,
    Add {
        amount: u64,
    },
}

/// Version 2 has a variant in front, and another field.
#[derive(Default, Serialize, Deserialize)]
enum NewCommand {
    Clear,
    #[default]
    Look,
    Add {
        tip: u64,
        amount: u64,
    },
}

impl From<OldCommand> for NewCommand {
    fn from(command: OldCommand) -> NewCommand {
        match command {
            OldCommand::Look => NewCommand::Look,
            OldCommand::Add { amount } => NewCommand::Add { tip: 0, amount },
        }
    }
}

/// An account with the commands `C`. It also reads those of version `READS`, and adds `ERROR` to each amount.
#[derive(Default)]
struct Account<C, const VERSION: u32, const READS: u32 = 1, const ERROR: u64 = 0>(PhantomData<C>);

const FIRST: Program = program::<Account<OldCommand, 1>>;
const SECOND: Program = program::<Account<NewCommand, 2>>;

impl<C, const VERSION: u32, const READS: u32, const ERROR: u64> Machine for Account<C, VERSION, READS, ERROR>
where
    C: Serialize + DeserializeOwned + From<OldCommand> + Into<NewCommand> + 'static,
{
    const NAME: &'static str = "account";
    const VERSION: u32 = VERSION;
    type Command = C;
    /// The version in force, the balance and the entry.
    type Reply = (u32, u64, u64);
    type Query = ();
    type Answer = ();

    fn older(version: u32) -> Option<Older<C>> {
        (version == READS).then(Older::of::<OldCommand>)
    }

    fn apply(&self, entry: &Entry, command: C, tx: &mut Tx<'_>) -> Result<Self::Reply, NotYet> {
        let before = BALANCE.get(tx, &0)?.unwrap_or(0);
        let balance = match command.into() {
            NewCommand::Clear => 0,
            NewCommand::Look => before,
            NewCommand::Add { tip, amount } => before + tip + amount + ERROR,
        };
        BALANCE.put(tx, &0, &balance);
        Ok((tx.version(), balance, entry.id.index.0))
    }

    fn query(&self, (): (), _: &View<'_>) -> Result<(), NotYet> {
        Ok(())
    }
}

impl Programs {
    /// Sends a command with an id until its outcome is known.
    fn send(&mut self, machine: usize, command: &NewCommand) -> Result<(u32, u64, u64), ProposeError> {
        let (handle, id) = (Handle::<Account<NewCommand, 2>>::new(self.group(machine)), self.script.now_us());
        let mut tries = (0..10).map(|_| self.finish(machine, handle.propose_once(id.to_le_bytes(), command)));
        let is_open = |error: &ProposeError| error.is_retryable() || error.outcome_unknown();
        tries.find(|result| !result.as_ref().is_err_and(is_open)).unwrap_or(Err(ProposeError::Dead))
    }

    /// Adds 10, and under version 2 a tip of 1. Version 1 does not know tips, and must refuse one. Returns
    /// the entry.
    fn add(&mut self, machine: usize, version: u32, balance: &mut u64) -> Index {
        if version == 1 {
            let reply = self.send(machine, &NewCommand::Add { tip: 1, amount: 10 });
            self.script.claim(reply == Err(ProposeError::NotKnown), &format!("a new field gets {reply:?}"));
        }
        let tip = u64::from(version > 1);
        *balance += 10 + tip;
        let reply = self.send(machine, &NewCommand::Add { tip, amount: 10 });
        let is_right = reply.as_ref().is_ok_and(|reply| (reply.0, reply.1) == (version, *balance));
        self.script.claim(is_right, &format!("{reply:?} in place of version {version} and {balance}"));
        Index(reply.expect("just claimed").2)
    }

    fn raise(&mut self) {
        (0..NODES).for_each(|machine| self.restart(machine, SECOND));
        self.script.until_done(0, RAISE);
        self.pass(3_000_000);
    }
}

/// Nodes go to version 2 and back in any order, and all apply version 1 until it is raised. Then there is no way back.
pub fn a_version_counts_once_it_is_raised(mut random: Rng, trace: Trace) {
    let (mut programs, mut balance) = (Programs::begin(&mut random, trace, FIRST), 0);
    programs.add(0, 1, &mut balance);
    let has_started = programs.starts(0, program::<Account<NewCommand, 2, 0>>);
    programs.script.claim(!has_started, "a program has started that cannot read its log");
    let mut is_new = [false; NODES];
    for round in 0..8 {
        let (machine, leader) =
            if round == 0 { (0, 0) } else { (random.usize(..NODES), random.usize(..NODES)) };
        is_new[machine] ^= true;
        if random.bool() {
            programs.script.cut_power(machine);
        }
        programs.restart(machine, if is_new[machine] { SECOND } else { FIRST });
        programs.script.lead(leader);
        programs.add(random.usize(..NODES), 1, &mut balance);
        let cleared = programs.send(leader, &NewCommand::Clear);
        programs
            .script
            .claim(cleared == Err(ProposeError::NotKnown), &format!("a new command gets {cleared:?}"));
        if is_new.contains(&false) && is_new.contains(&true) {
            let answer = programs.script.ask(leader, RAISE);
            programs
                .script
                .claim(answer.is_none_or(|it| it.error_code().is_some()), "raised with an old member");
        }
        programs.script.save(random.usize(..NODES));
    }
    programs.raise();
    for machine in 0..NODES {
        let has_started = programs.starts(machine, FIRST);
        programs.script.claim(!has_started, "version 1 has started under version 2");
        programs.restart(machine, SECOND);
        programs.script.lead(machine);
        programs.add(machine, 2, &mut balance);
    }
    programs.end();
}

/// A new member with an older version says so and does not serve. Its update mends that.
pub fn an_old_program_joins(mut random: Rng, trace: Trace) {
    let (mut programs, mut balance) = (Programs::begin(&mut random, trace, FIRST), 0);
    programs.add(0, 1, &mut balance);
    programs.raise();
    programs.script.remove(2);
    programs.script.world.machines[2].program = Some(FIRST);
    programs.script.world.order([
        Errand::ReplaceDisk(2),
        Errand::Start(2),
        Errand::Add { node: 3, machine: 2 },
    ]);
    let reason = programs.find("the group to stop", |programs| programs.status(2)?.stopped);
    programs.script.claim(reason.contains("this node runs version 1: update it"), &reason);
    programs.add(0, 2, &mut balance);
    programs.restart(2, SECOND);
    programs.script.wait("three voters", |script| script.voters() == NODES);
    programs.script.world.give_up_errands();
    programs.script.lead(2);
    programs.add(2, 2, &mut balance);
    programs.end();
}

/// It says so too if it gets no replica.
pub fn an_old_program_joins_as_a_guest(mut random: Rng, trace: Trace) {
    let mut programs = Programs::of(Script::begin(random.fork(), trace, 3, |profile| {
        (profile.program, profile.spares) = (Some(FIRST), 1);
        profile.placement =
            Some(Placement { replicas: 3, zones: 0, replace_after_us: 600_000_000, is_restless: false });
    }));
    programs.add(0, 1, &mut 0);
    programs.raise();
    programs.script.world.order([
        Errand::ReplaceDisk(3),
        Errand::Start(3),
        Errand::Add { node: 4, machine: 3 },
    ]);
    let reason = programs.find("the group to stop", |programs| programs.status(3)?.stopped);
    let is_guest = programs.script.world.machines[3].raft(super::GROUP).is_none();
    programs.script.claim(is_guest && reason.contains("this node runs version 1: update it"), &reason);
}

/// A replica that writes something else stops and names that entry, whether it follows or leads. The others
/// go on.
pub fn a_replica_differs(mut random: Rng, trace: Trace) {
    let (mut programs, mut balance) = (Programs::begin(&mut random, trace, FIRST), 0);
    programs.restart(2, program::<Account<OldCommand, 1, 1, 1>>);
    programs.script.lead(if random.bool() { 0 } else { 2 });
    (0..random.u8(..5)).for_each(|_| drop(programs.send(0, &NewCommand::Look)));
    let first = Index(programs.send(0, &NewCommand::Add { tip: 0, amount: 10 }).expect("it is applied").2);
    balance += 10;
    programs.find("the odd replica to stop", |programs| programs.status(2)?.stopped);
    programs.add(2, 1, &mut balance);
    programs.pass(3_000_000);
    let named = [0, 1, 2].map(|machine| programs.status(machine)?.differs_at);
    programs.script.claim(named == [None, None, Some(first)], &format!("{named:?} for entry {first}"));
    // The mended program applies the log again.
    programs.restart(2, FIRST);
    programs.add(2, 1, &mut balance);
    programs.end();
}
