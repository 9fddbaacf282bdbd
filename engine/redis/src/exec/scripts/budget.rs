//! The time that the scripts of one request may take, and why they were stopped.

use crate::base::dialect::{Dialect, Version};
use crate::base::limits::Limits;
use std::cell::Cell;
use std::time::Duration;

use runtime::pulse;

/// The units of work between two looks at the clock.
const UNITS_PER_LOOK: u64 = 256;

/// The bytes that a unit of work copies or scans.
pub(super) const UNIT_BYTES: u64 = 64;

/// Two looks that are further apart show that single instructions are slow.
const SLOW: Duration = Duration::from_millis(2);

/// Lua's memory for all scripts of a group, and again for all of its functions, on a node that has enough.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// The time of a library's own code at FUNCTION LOAD, as in Redis.
const LOAD_TIME: Duration = Duration::from_millis(500);

/// The time of a request's scripts by the setting `busy-reply-threshold`, where 0 is no limit. Scripts have at least
/// 500 ms, because a low setting ends no script in Redis.
pub fn time_ms(setting_ms: u64) -> u64 {
    if setting_ms == 0 { 0 } else { setting_ms.max(500) }
}

/// The error of a script that SCRIPT KILL has ended.
pub const KILLED: &str = "ERR Script killed by user with SCRIPT KILL; nothing was changed";

/// Why scripts were stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stopped {
    /// They have run for this time.
    Timeout(Duration),
    LoadTimeout,
    Killed,
    /// These bytes of Lua's memory were too few for them.
    Memory(usize),
}

impl Stopped {
    /// The error for the client. `what` is the subject of its sentence.
    pub(crate) fn words(self, what: &str) -> String {
        match self {
            Stopped::Timeout(limit) => format!(
                "ERR {what} was stopped after {} ms (busy-reply-threshold); nothing was changed",
                limit.as_millis()
            ),
            Stopped::LoadTimeout => "ERR Error registering functions: ERR FUNCTION LOAD timeout".to_owned(),
            Stopped::Killed => KILLED.to_owned(),
            Stopped::Memory(bytes) => format!(
                "ERR {what} was stopped: not enough memory, of which Lua has {} MiB; nothing was changed",
                bytes >> 20
            ),
        }
    }
}

impl From<Stopped> for mlua::Error {
    fn from(_: Stopped) -> mlua::Error {
        mlua::Error::runtime("the script is stopped")
    }
}

/// Counts the work of scripts for the [`pulse`], and ends them at their time or at a kill.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// The node's limits, for Lua's memory and the length of what a script returns.
    pub(crate) limits: Cell<Limits>,
    /// The cluster's dialect, and the version that it reports.
    pub(crate) dialect: Cell<Dialect>,
    pub(crate) version: Cell<Version>,
    /// The bytes of the texts that nested calls of `string.gsub` are making outside of Lua's memory.
    pub(super) outside_bytes: Cell<usize>,
    /// `None`: no limit.
    limit: Cell<Option<Duration>>,
    /// When the request's first script began.
    began: Cell<Option<Duration>>,
    load_ends: Cell<Option<Duration>>,
    looked_at: Cell<Duration>,
    /// The units since then.
    units: Cell<u64>,
    was_slow: Cell<bool>,
    stopped: Cell<Option<Stopped>>,
}

impl Budget {
    /// Begins a request, whose scripts have `limit_ms` together. 0 is no limit.
    pub(crate) fn renew(&self, limit_ms: u64) {
        self.limit.set((limit_ms > 0).then(|| Duration::from_millis(limit_ms)));
        self.began.set(None);
        self.stopped.set(None);
    }

    /// Why the request's scripts were stopped, if they were.
    pub(crate) fn stopped(&self) -> Option<Stopped> {
        self.stopped.get()
    }

    /// The same at the end of a script. A kill that came after its last look counts too, since the script may be run again.
    pub(crate) fn stopped_at_end(&self) -> Option<Stopped> {
        if self.began.get().is_some()
            && !runtime::mutant!("task.kill_outlives_its_script")
            && pulse::end_script()
        {
            self.stopped.set(Some(Stopped::Killed));
        }
        self.stopped.get()
    }

    /// Stops the request's scripts for lack of memory, unless they are stopped already.
    pub(super) fn stop_for_memory(&self) {
        self.stopped.set(self.stopped.get().or(Some(Stopped::Memory(self.lua_bytes_max()))));
    }

    /// Lua's memory: no more than the node allows one request.
    pub(super) fn lua_bytes_max(&self) -> usize {
        self.request_bytes().min(MEMORY_BYTES_MAX)
    }

    /// The longest text that is made outside of Lua. It needs room twice, because Lua copies it.
    pub(super) fn outside_bytes_max(&self, lua: &mlua::Lua) -> usize {
        (self.request_bytes().saturating_sub(lua.used_memory()) / 2).min(MEMORY_BYTES_MAX)
    }

    fn request_bytes(&self) -> usize {
        usize::try_from(self.limits.get().memory_bytes).unwrap_or(usize::MAX)
    }

    /// Begins to compile or run a script.
    pub(super) fn enter(&self) -> Result<(), Stopped> {
        pulse::begin_script();
        self.looked_at.set(pulse::now());
        self.began.set(self.began.get().or(Some(self.looked_at.get())));
        self.judge()
    }

    /// Runs a library's own code at FUNCTION LOAD.
    pub(super) fn while_loading<R>(&self, load: impl FnOnce() -> R) -> R {
        self.load_ends.set(Some(pulse::now() + LOAD_TIME));
        let loaded = load();
        self.load_ends.set(None);
        loaded
    }

    /// Runs a wait, whose time is not that of the scripts.
    pub(crate) fn excluding<R>(&self, wait: impl FnOnce() -> R) -> R {
        let (before, result) = (pulse::now(), wait());
        let waited = pulse::now().saturating_sub(before);
        self.began.update(|began| began.map(|began| began + waited));
        self.looked_at.update(|at| at + waited);
        result
    }

    /// Counts work.
    #[inline]
    pub(super) fn spend(&self, units: u64) -> Result<(), Stopped> {
        pulse::work(units);
        self.units.set(self.units.get().saturating_add(units));
        if self.units.get() >= UNITS_PER_LOOK { self.look() } else { self.stopped.get().map_or(Ok(()), Err) }
    }

    /// Runs work that tells the pulse its own units, and counts those towards the next look.
    pub(super) fn include(&self, work: impl FnOnce()) {
        let before = pulse::counted();
        work();
        self.units.set(self.units.get().saturating_add(pulse::counted().saturating_sub(before)));
    }

    /// Counts one step that has copied or scanned `bytes`.
    #[inline]
    pub(super) fn spend_on(&self, bytes: usize) -> Result<(), Stopped> {
        self.spend(2 + bytes as u64 / UNIT_BYTES)
    }

    /// Looks at the clock. The pulse looks too if the units stand for less than that time, because one instruction can copy megabytes.
    pub(super) fn look(&self) -> Result<(), Stopped> {
        let now = pulse::now();
        let took = now.saturating_sub(self.looked_at.replace(now));
        if took > pulse::duration_of(self.units.take(), pulse::UNIT) {
            pulse::look();
        }
        self.was_slow.set(self.was_slow.get() || took >= SLOW);
        self.judge()
    }

    /// Whether two looks were far apart since this was asked last.
    pub(super) fn take_was_slow(&self) -> bool {
        self.was_slow.take()
    }

    fn judge(&self) -> Result<(), Stopped> {
        let now = self.looked_at.get();
        let ran = now.saturating_sub(self.began.get().unwrap_or(now));
        let timeout = self.limit.get().filter(|limit| ran >= *limit).map(Stopped::Timeout);
        let timeout = match self.load_ends.get() {
            Some(ends) => (now >= ends || timeout.is_some()).then_some(Stopped::LoadTimeout),
            None => timeout,
        };
        let stopped =
            self.stopped.get().or_else(|| pulse::take_kill().then_some(Stopped::Killed)).or(timeout);
        self.stopped.set(stopped);
        stopped.map_or(Ok(()), Err)
    }
}
