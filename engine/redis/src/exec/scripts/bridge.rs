//! The functions by which a script reaches its server, written against Lua's C API.
//!
//! The safe binding makes a closure for each script and a handle for each value, which takes longer than a short script.
//! Lua raises an error by `longjmp`. So no frame here has a value to drop while it calls a function of Lua that allocates.
#![expect(unsafe_code, reason = "the C API")]

use std::any::Any;
use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::NonNull;
use std::rc::Rc;

use mlua::{Function, LightUserData, Lua, ffi, lua_CFunction, lua_State};

/// An argument of a call.
pub(super) enum Word<'w> {
    Text(&'w [u8]),
    Number(f64),
    Other,
}

/// A result that the bridge gives to the script itself.
#[derive(Clone, Copy)]
pub(super) enum Scalar<'r> {
    Boolean(bool),
    Number(f64),
    Text(&'r [u8]),
    /// A table with the field `ok`.
    Status(&'r [u8]),
}

/// The server's side of a running script.
pub(super) trait Callee {
    /// The keys and the other arguments of the script.
    fn inputs(&self) -> [&[&[u8]]; 2];

    /// Runs a command, or `only_checks` the right to it. `None`: the function's fallback makes the result.
    fn call(&mut self, only_checks: bool, words: &mut dyn Iterator<Item = Word<'_>>) -> Option<Scalar<'_>>;
}

/// What the functions of one Lua state share.
#[derive(Default)]
pub(super) struct Bridge {
    /// It is set within [`Bridge::serve`], except while a function uses it.
    callee: Cell<Option<NonNull<dyn Callee>>>,
    /// A panic of the callee, which must not pass Lua's frames.
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

impl Bridge {
    /// The bridge of a state. The state keeps it, so it outlives the functions that point to it.
    pub(super) fn of(lua: &Lua) -> Rc<Bridge> {
        struct Kept(Rc<Bridge>);
        if lua.app_data_ref::<Kept>().is_none() {
            lua.set_app_data(Kept(Rc::default()));
        }
        Rc::clone(&lua.app_data_ref::<Kept>().expect("it is set").0)
    }

    /// Lets the functions use `callee` during `run`.
    pub(super) fn serve<R>(&self, callee: &mut dyn Callee, run: impl FnOnce() -> R) -> R {
        struct Serving<'b>(&'b Bridge);
        impl Drop for Serving<'_> {
            fn drop(&mut self) {
                self.0.callee.set(None);
            }
        }
        // SAFETY: only the lifetime changes, and `Serving` removes the pointer before the borrow ends.
        let callee =
            unsafe { std::mem::transmute::<NonNull<dyn Callee + '_>, NonNull<dyn Callee>>(callee.into()) };
        let _serving = Serving(self);
        self.callee.set(Some(callee));
        let result = run();
        self.resume_panic();
        result
    }

    /// Goes on with a panic of the callee. A fallback calls this first.
    pub(super) fn resume_panic(&self) {
        if let Some(panic) = self.panic.take() {
            resume_unwind(panic);
        }
    }
}

/// A function that returns the two tables of [`Callee::inputs`].
pub(super) fn inputs_function(lua: &Lua) -> mlua::Result<Function> {
    closure(lua, push_inputs, false, None)
}

/// A function that hands its arguments to [`Callee::call`].
pub(super) fn call_function(lua: &Lua, (only_checks, fallback): (bool, Function)) -> mlua::Result<Function> {
    closure(lua, call, only_checks, Some(fallback))
}

/// A C function whose upvalues are the bridge and the last two arguments. Scripts lack the library that could change them.
fn closure(
    lua: &Lua,
    function: lua_CFunction,
    only_checks: bool,
    fallback: Option<Function>,
) -> mlua::Result<Function> {
    let bridge = LightUserData(Rc::as_ptr(&Bridge::of(lua)).cast_mut().cast());
    // SAFETY: the three upvalues are on the stack, and the call is protected.
    unsafe {
        lua.exec_raw((bridge, only_checks, fallback), |state| ffi::lua_pushcclosure(state, function, 3))
    }
}

unsafe extern "C-unwind" fn push_inputs(state: *mut lua_State) -> c_int {
    // SAFETY: `closure` has set the upvalue. The callee is valid while it is set, and taking it makes this its only use. Lua gives a C
    // function 20 free places on the stack, of which this needs three. An error ends the script before it begins.
    unsafe {
        let bridge = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Bridge>();
        let Some(callee) = bridge.callee.take() else { return 0 };
        for list in &callee.as_ref().inputs() {
            ffi::lua_createtable(state, list.len().try_into().unwrap_or(0), 0);
            for (index, text) in (1..).zip(*list) {
                runtime::pulse::work(2 + text.len() as u64 / super::budget::UNIT_BYTES);
                ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
                ffi::lua_rawseti(state, -2, index);
            }
        }
        bridge.callee.set(Some(callee));
    }
    2
}

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: as in `push_inputs`. The bytes of a result are copied before any script runs, and so before the callee is used again.
    unsafe {
        match ask_callee(state) {
            Some(Scalar::Boolean(is)) => ffi::lua_pushboolean(state, is.into()),
            Some(Scalar::Number(number)) => ffi::lua_pushnumber(state, number),
            Some(Scalar::Text(text)) => _ = ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len()),
            Some(Scalar::Status(text)) => {
                ffi::lua_createtable(state, 0, 1);
                ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
                ffi::lua_setfield(state, -2, c"ok".as_ptr());
            }
            None => {
                ffi::lua_settop(state, 0);
                ffi::lua_pushvalue(state, ffi::lua_upvalueindex(3));
                ffi::lua_call(state, 0, 1);
            }
        }
    }
    1
}

/// Gives the callee the arguments on the stack. Nothing in it raises an error of Lua.
///
/// # Safety
/// `state` runs a function of [`call_function`], and the result is not used beyond the callee's next call.
unsafe fn ask_callee<'r>(state: *mut lua_State) -> Option<Scalar<'r>> {
    // SAFETY: as in `push_inputs`. All indexes are on the stack, which keeps their strings. A string is read without a conversion.
    unsafe {
        let bridge = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Bridge>();
        let only_checks = ffi::lua_toboolean(state, ffi::lua_upvalueindex(2)) != 0;
        let mut words = (1..=ffi::lua_gettop(state)).map(|index| match ffi::lua_type(state, index) {
            ffi::LUA_TSTRING => {
                let mut length = 0;
                let start = ffi::lua_tolstring(state, index, &raw mut length);
                Word::Text(std::slice::from_raw_parts(start.cast(), length))
            }
            ffi::LUA_TNUMBER => Word::Number(ffi::lua_tonumber(state, index)),
            _ => Word::Other,
        });
        let callee = bridge.callee.take()?;
        let result = catch_unwind(AssertUnwindSafe(|| (*callee.as_ptr()).call(only_checks, &mut words)));
        bridge.callee.set(Some(callee));
        result.map_err(|panic| bridge.panic.set(Some(panic))).ok()?
    }
}
