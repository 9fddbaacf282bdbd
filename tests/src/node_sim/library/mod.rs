//! Scripts for programs that embed their nodes. Each machine runs a program of its own, which calls the library's real handles.

pub mod cold_keys;
pub mod growing;
pub mod lease_times;
pub mod locks;
pub mod map_transactions;
pub mod sharing;
pub mod updates;
pub mod watches;

use std::sync::{Arc, mpsc};
use std::time::Duration;

use ringraft::simulation::Tasks;
use ringraft::state_machine::Factory;
use ringraft::{Builder, EngineStatus, Group, GroupStatus, Level, Ordered};

use super::script::{GROUP, Script};
use super::world::Happening;
use crate::core_sim::trace::Trace;

const NODES: usize = 3;
/// The time between two runs of the programs' tasks.
const STEP_US: u64 = 5_000;
/// All that is awaited comes within this many steps.
const STEPS_MAX: usize = 12_000;

/// Completes the settings of a node, and makes its state machines.
pub type Program = fn(Builder) -> (Builder, Factory);

fn program<M: ringraft::Machine + Default>(builder: Builder) -> (Builder, Factory) {
    (builder.of_machine::<Ordered<M>>(), Arc::new(|_| Box::new(Ordered::from(M::default()))))
}

/// A scripted cluster with the tasks of its programs. They stand still while their node does.
struct Programs {
    script: Script,
    tasks: [Tasks; NODES],
    /// `Some`: their map grows.
    regrouper: Option<growing::Regrouper>,
}

impl Programs {
    fn begin(random: &mut fastrand::Rng, trace: Trace, program: Program) -> Programs {
        Programs::of(Script::begin(random.fork(), trace, 3, |profile| profile.program = Some(program)))
    }

    fn of(mut script: Script) -> Programs {
        script
            .wait("the newest level", |script| (0..NODES).all(|at| script.level(at) == Some(Level::NEWEST)));
        let mut programs =
            Programs { script, tasks: std::array::from_fn(|_| Tasks::simulated()), regrouper: None };
        programs.step();
        programs
    }

    fn step(&mut self) {
        self.script.pass(STEP_US);
        let order = self.regrouper.as_mut().and_then(|regrouper| regrouper.next(&self.script));
        let world = &mut self.script.world;
        for (machine, tasks) in self.tasks.iter().enumerate() {
            let here = &mut world.machines[machine];
            if here.is_awake(world.now_us) && here.listens() {
                let now = here.clock.read(world.now_us);
                tasks.run(Duration::from_micros(world.now_us));
                if let Some(node) = here.running() {
                    let own = order.iter().filter(|(at, _)| *at == machine);
                    own.for_each(|(_, command)| ringraft::simulation::order(node, command));
                    node.take_calls(now);
                }
                world.wake_all(machine);
            }
        }
    }

    fn pass(&mut self, for_us: u64) {
        (0..for_us / STEP_US).for_each(|_| self.step());
    }

    /// Lets time pass until `found` gives something.
    fn find<T>(&mut self, what: &str, mut found: impl FnMut(&mut Programs) -> Option<T>) -> T {
        let result = (0..STEPS_MAX).find_map(|_| {
            self.step();
            found(self)
        });
        self.script.claim(result.is_some(), &format!("waited for {what} in vain"));
        result.expect("just claimed")
    }

    /// Runs a future in the program of a machine.
    fn finish<T: Send + 'static>(
        &mut self,
        machine: usize,
        future: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (sender, result) = mpsc::channel();
        self.tasks[machine].spawn(async move { drop(sender.send(future.await)) });
        self.find("an answer", |_| result.try_recv().ok())
    }

    fn group(&mut self, machine: usize) -> Group {
        let node = self.script.world.machines[machine].running().expect("the node runs");
        ringraft::simulation::group(node, GROUP, &self.tasks[machine])
    }

    fn status(&mut self, machine: usize) -> Option<GroupStatus> {
        let status = EngineStatus::of(self.script.world.machines[machine].running()?.directory());
        status.groups.into_iter().find(|status| status.group == GROUP)
    }

    /// Kills a machine's program and starts one. Returns whether its node has started.
    fn starts(&mut self, machine: usize, program: Program) -> bool {
        self.script.kill(machine);
        self.tasks[machine] = Tasks::simulated();
        let world = &mut self.script.world;
        let before = world.machines[machine].starts;
        world.machines[machine].program = Some(program);
        world.plan(1_000, Happening::Start { machine });
        self.find("a start to end", |programs| {
            let here = &mut programs.script.world.machines[machine];
            (here.starts > before && (here.listens() || here.running().is_none())).then(|| here.listens())
        })
    }

    fn restart(&mut self, machine: usize, program: Program) {
        let has_started = self.starts(machine, program);
        self.script.claim(has_started, &format!("the program of machine {machine} is refused"));
    }

    /// No replica differs, and the cluster comes to rest.
    fn end(mut self) {
        self.pass(3_000_000);
        for machine in 0..NODES {
            let all =
                self.script.world.machines[machine].running().map(|node| EngineStatus::of(node.directory()));
            let mut ranges = all.iter().flat_map(|status| &status.groups);
            let faulty = ranges.find(|own| own.differs_at.is_some() || own.stopped.is_some());
            self.script
                .claim(all.is_some() && faulty.is_none(), &format!("machine {machine} has {faulty:?}"));
        }
        self.script.end();
    }
}
