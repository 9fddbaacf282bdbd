//! What tests see of the code's inside, and do to it. **Marks** count that a place was reached, and **mutants** are known
//! bugs that are injected on purpose. Only the features `marks` and `mutants` compile them in.
//!
//! Cargo joins the features of all packages that it builds together, so a server may have them too. Therefore no probe acts
//! until a test switches it on for its thread. The core has mutants of its own (`raft::mutant`), since it depends on nothing.

#[cfg(any(feature = "marks", feature = "mutants"))]
use std::cell::Cell;
#[cfg(feature = "marks")]
use std::{cell::RefCell, collections::BTreeMap};

/// Notes that this place was reached, under a name that no other place has. With a condition: only if that holds.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {
        $crate::probe::mark($name)
    };
    ($name:literal, $when:expr) => {
        if $crate::probe::is_on() && $when {
            $crate::probe::mark($name)
        }
    };
}

/// Whether the bug of this name is injected into this thread: false in every build but the mutant runner's.
/// `mutant!("name" => bug)` and `mutant!("name" if condition => bug)` run `bug` if it is.
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        $crate::probe::is_mutant($name)
    };
    ($name:literal $(if $when:expr)? => $bug:expr) => {
        if $crate::probe::is_mutant($name) $(&& $when)? {
            $bug;
        }
    };
}

/// An assertion that only the tests' builds make, optimised or not. It is for invariants that would cost each request time.
#[macro_export]
macro_rules! assert_in_tests {
    ($($assertion:tt)+) => {
        if cfg!(any(test, debug_assertions)) || $crate::probe::HAS_MARKS {
            assert!($($assertion)+);
        }
    };
}

/// Whether this build has the feature `marks`, as all builds of the simulators have.
pub const HAS_MARKS: bool = cfg!(feature = "marks");

#[cfg(feature = "marks")]
thread_local! {
    static IS_ON: Cell<bool> = const { Cell::new(false) };
    static MARKS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

#[cfg(feature = "mutants")]
thread_local! {
    static MUTANT: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Whether this thread counts marks and keeps records for the simulator's checks.
#[inline(always)]
pub fn is_on() -> bool {
    #[cfg(feature = "marks")]
    return IS_ON.get();
    #[cfg(not(feature = "marks"))]
    false
}

/// Makes this thread count marks and keep records for the simulator's checks. The caller must collect the records.
#[cfg(feature = "marks")]
pub fn switch_on() {
    IS_ON.set(true);
}

/// See [`mark!`].
#[inline(always)]
pub fn mark(name: &'static str) {
    #[cfg(feature = "marks")]
    if is_on() {
        MARKS.with_borrow_mut(|marks| *marks.entry(name).or_default() += 1);
    }
    #[cfg(not(feature = "marks"))]
    let _ = name;
}

/// See [`mutant!`].
#[inline(always)]
pub fn is_mutant(name: &'static str) -> bool {
    #[cfg(feature = "mutants")]
    return MUTANT.get() == Some(name);
    #[cfg(not(feature = "mutants"))]
    {
        let _ = name;
        false
    }
}

/// How often each marked place was reached in this thread since this was last asked.
#[cfg(feature = "marks")]
pub fn take_marks() -> BTreeMap<&'static str, u64> {
    MARKS.take()
}

/// Injects this bug, or none, into this thread.
#[cfg(feature = "mutants")]
pub fn set_mutant(name: Option<&'static str>) {
    MUTANT.set(name);
}
