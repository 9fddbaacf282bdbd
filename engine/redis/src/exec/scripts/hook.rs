//! The hook that interrupts Lua between instructions: it counts them, stops a script, and collects garbage in time.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{HookTriggers, Lua, VmState};

use super::Budget;

/// The instructions between two calls of the hook.
const LONG_STEP: u32 = 200;

/// The same while single instructions are slow, as `..` is on large strings.
const SHORT_STEP: u32 = 8;

/// How many short steps follow a slow one.
const SHORT_STEPS: u32 = 256;

/// The instructions in a unit of work.
const UNIT_INSTRUCTIONS: u32 = 8;

/// A step that allocates more has made large strings, and counts as slow.
const STEP_BYTES_MAX: usize = 1 << 20;

/// The units of a step of the garbage collector.
pub(super) const COLLECTOR_UNITS: u64 = 100;

/// The state of a machine's hook.
pub(super) struct Hook {
    budget: Rc<Budget>,
    step: Cell<u32>,
    short_steps_left: Cell<u32>,
    /// The memory in use at the last call.
    used: Cell<usize>,
    /// The memory at which all garbage is collected.
    collect_at: Cell<usize>,
}

impl Hook {
    /// Sets the hook of a new Lua state. Coroutines inherit it.
    pub(super) fn install(lua: &Lua, budget: Rc<Budget>) -> mlua::Result<Rc<Hook>> {
        let collect_at = budget.lua_bytes_max() / 2;
        let hook = Rc::new(Hook {
            budget,
            step: Cell::new(0),
            short_steps_left: Cell::new(0),
            used: Cell::new(lua.used_memory()),
            collect_at: Cell::new(collect_at),
        });
        hook.set_step(lua, LONG_STEP).map(|()| hook)
    }

    /// Counts the resumption of a coroutine. Each has its own count of instructions, which a short one never completes.
    pub(super) fn count_resumption(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        self.budget.spend((LONG_STEP / UNIT_INSTRUCTIONS).into())?;
        self.budget.look()?;
        self.collect_if_due(lua)
    }

    /// Sets the step of the running coroutine.
    fn set_step(self: &Rc<Self>, lua: &Lua, step: u32) -> mlua::Result<()> {
        self.step.set(step);
        let hook = Rc::clone(self);
        let triggers = HookTriggers::new().every_nth_instruction(step);
        lua.set_global_hook(triggers, move |lua, _| hook.on_step(lua).map(|()| VmState::Continue))
    }

    fn on_step(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        self.budget.spend((self.step.get() / UNIT_INSTRUCTIONS).into())?;
        self.budget.look()?;
        let used = lua.used_memory();
        let has_grown = used > self.used.replace(used) + STEP_BYTES_MAX;
        if self.budget.take_was_slow() || has_grown {
            self.short_steps_left.set(SHORT_STEPS);
            self.set_step(lua, SHORT_STEP)?;
        } else if let Some(left) = self.short_steps_left.get().checked_sub(1) {
            self.short_steps_left.set(left);
            if left == 0 {
                self.set_step(lua, LONG_STEP)?;
            }
        }
        self.collect_if_due(lua)
    }

    /// Collects all garbage once half of the free memory is used. Lua 5.1 does not collect when an allocation fails.
    fn collect_if_due(&self, lua: &Lua) -> mlua::Result<()> {
        let halfway = || lua.used_memory().midpoint(self.budget.lua_bytes_max());
        if lua.used_memory() < self.collect_at.get() {
            self.collect_at.set(self.collect_at.get().min(halfway()));
            return Ok(());
        }
        // The cycle under way keeps what became garbage after it began.
        for _ in 0..2 {
            // An error from here would run the handler of an `xpcall` inside the hook, where nothing can stop it.
            while !lua.gc_step().unwrap_or(true) {
                self.budget.spend(COLLECTOR_UNITS)?;
            }
        }
        self.collect_at.set(halfway());
        Ok(())
    }
}
