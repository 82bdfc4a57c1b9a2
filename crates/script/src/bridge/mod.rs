//! A safe interface to a Lua state, over Lua's C API. It has all `unsafe` code of this crate.
//!
//! Lua raises errors by `longjmp`, which must not cross a destructor. So no method of [`Stack`]
//! raises. These are all the ways in which the functions that it calls could:
//!
//! - An allocation is refused: the [`Heap`] refuses none outside of protected calls.
//! - A finalizer fails: only full userdata have one, and nothing can make those.
//! - Lua code runs, a key is nil or NaN, or a table overflows: those cases use a protected call.
//! - `next` misses its key: no table can change during [`Stack::all`].
//!
//! Only [`dispatch`] and the C functions beside it raise, and they own nothing. `dispatch` also
//! catches panics, which [`State::enter`] resumes.

mod barriers;
mod chunks;
mod fronts;
mod heap;
mod journal;
mod objects;
mod pace;
mod stack;

use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr;
use std::rc::Rc;

use mlua::ffi::{self, lua_State};

pub(crate) use self::chunks::Dump;
pub(crate) use self::fronts::{Front, Next};
pub(crate) use self::heap::Heap;
pub(crate) use self::stack::{Stack, Table, Value};
use crate::error::Result;
use crate::planted::{Bug, planted};
use crate::run::Run;

/// A function for Lua. Its results are what it leaves on the stack above its arguments.
pub(crate) type Native = fn(&mut Stack<'_>, &Run<'_>) -> Result<()>;

/// A Lua state with the libraries `string`, `table`, `math` and `coroutine`.
pub(crate) struct State {
    main: *mut lua_State,
    shared: Rc<Shared>,
}

// SAFETY: Lua keeps nothing of a state in a thread or a global. The `Rc` is never cloned, and the
// pointer to a run is set only while the state is borrowed.
unsafe impl Send for State {}

/// What all coroutines of a state can reach, as the user data of its allocator.
#[derive(Default)]
struct Shared {
    heap: Heap,
    /// The [`Run`] that [`State::enter`] has borrowed, or null.
    run: Cell<*const c_void>,
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

impl State {
    pub(crate) fn new() -> Self {
        let shared = Rc::<Shared>::default();
        shared.heap.lift_limit();
        // SAFETY: `drop` closes the state before it releases `shared`.
        let main = unsafe { ffi::lua_newstate(allocate, Rc::as_ptr(&shared).cast_mut().cast()) };
        assert!(!main.is_null(), "a heap without a limit refuses nothing");
        // SAFETY: the state is valid, and the call is protected.
        let status = unsafe { ffi::lua_cpcall(main, open, ptr::null_mut()) };
        assert_eq!(status, ffi::LUA_OK, "Lua's own libraries open");
        Self { main, shared }
    }

    pub(crate) fn heap(&self) -> &Heap {
        &self.shared.heap
    }

    /// Calls `act` with an empty stack. Lua can call a [`Native`] only if there is a `run`.
    pub(crate) fn enter<T>(
        &mut self,
        run: Option<&Run<'_>>,
        act: impl FnOnce(&mut Stack<'_>) -> Result<T>,
    ) -> Result<T> {
        let former = self.shared.run.replace(run.map_or(ptr::null(), ptr::from_ref).cast());
        assert!(former.is_null(), "the host of an earlier run is still there");
        // SAFETY: no Lua code is running, so this is the main thread's own frame. The state is
        // there for as long as it allocates.
        let mut stack = unsafe {
            self.shared.heap.pace.begin(self.main, run.map_or(0, |it| it.budget.work_bytes()));
            Stack::new(self.main, &self.shared.heap)
        };
        let result = act(&mut stack).map_err(|error| stack.detach(error));
        stack.clear();
        if !planted(Bug::HostOutlivesRun) {
            self.shared.run.set(ptr::null());
        }
        self.shared.panic.take().map_or(result, |panic| resume_unwind(panic))
    }

    /// Frees all garbage.
    pub(crate) fn collect(&mut self) {
        // SAFETY: the state is valid. Nothing raises, as the module's header says.
        unsafe { ffi::lua_gc(self.main, ffi::LUA_GCCOLLECT, 0) };
    }

    /// Lets the collector work as much as it would for small allocations of so many bytes in all.
    pub(crate) fn collect_for(&mut self, bytes: usize) {
        let kilobytes = c_int::try_from(bytes >> 10).unwrap_or(c_int::MAX);
        // SAFETY: as above.
        unsafe { ffi::lua_gc(self.main, ffi::LUA_GCSTEP, kilobytes) };
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: nothing borrows the state any more. Without finalizers, this calls no function.
        unsafe { ffi::lua_close(self.main) };
        debug_assert_eq!(self.shared.heap.used(), 0, "Lua has freed all its memory");
    }
}

/// Opens the libraries, without the functions that make userdata or load bytecode.
unsafe extern "C-unwind" fn open(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this in a protected call, with room for these values.
    unsafe {
        for open in [ffi::luaopen_base, ffi::luaopen_string, ffi::luaopen_table, ffi::luaopen_math]
        {
            ffi::lua_pushcfunction(state, open);
            ffi::lua_call(state, 0, 0);
        }
        for name in [c"newproxy", c"load", c"loadstring", c"loadfile", c"dofile"] {
            ffi::lua_pushnil(state);
            ffi::lua_setglobal(state, name.as_ptr());
        }
        ffi::lua_pushcfunction(state, protected_call);
        ffi::lua_setglobal(state, c"pcall".as_ptr());
        // Lua makes these texts outside of the protected call or coroutine that has failed. While
        // they exist, that takes no memory, and so cannot raise a second error.
        for text in [c"error in error handling", c"C stack overflow"] {
            ffi::lua_pushboolean(state, 1);
            ffi::lua_setfield(state, ffi::LUA_REGISTRYINDEX, text.as_ptr());
        }
    }
    0
}

unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    // SAFETY: `State::new` has given this pointer to Lua, which knows the sizes of its blocks.
    unsafe { (*shared.cast::<Shared>()).heap.resize(block.cast(), old_bytes, new_bytes).cast() }
}

unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: a hook has a frame like a C function's, and may raise.
    unsafe {
        let count = ffi::lua_gethookcount(state) as usize;
        dispatch(state, |_, run| run.budget.check_instructions(count));
    }
}

/// The C function of every [`Native`].
unsafe extern "C-unwind" fn call_native(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack::push_function` has made a `Native` the first upvalue.
    unsafe {
        let native = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        dispatch(state, std::mem::transmute::<*mut c_void, Native>(native))
    }
}

/// `pcall(function, ...)`. Lua's own pushes its status past the end of a frame that the results
/// have filled, which ends a debug build.
unsafe extern "C-unwind" fn protected_call(state: *mut lua_State) -> c_int {
    // SAFETY: the frame has room for one more value before the call, and after one that has failed.
    unsafe {
        ffi::luaL_checkany(state, 1);
        ffi::lua_pushboolean(state, 1);
        ffi::lua_insert(state, 1);
        if ffi::lua_pcall(state, ffi::lua_gettop(state) - 2, ffi::LUA_MULTRET, 0) != ffi::LUA_OK {
            ffi::lua_pushboolean(state, 0);
            ffi::lua_replace(state, 1);
        }
        ffi::lua_gettop(state)
    }
}

/// `rawset(table, key, value)`.
unsafe extern "C-unwind" fn raw_set(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack::set` calls this with a table and two values.
    unsafe { ffi::lua_rawset(state, 1) };
    0
}

/// `value[key]`.
unsafe extern "C-unwind" fn index(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack::index` calls this with two values.
    unsafe { ffi::lua_gettable_(state, 1) };
    1
}

/// Calls `native`, and returns the count of its results, or raises its error.
///
/// # Safety
///
/// Lua must have just called the caller, which owns nothing, on a coroutine of a [`State`].
#[inline]
unsafe fn dispatch(
    state: *mut lua_State,
    native: impl Fn(&mut Stack<'_>, &Run<'_>) -> Result<()> + Copy,
) -> c_int {
    let mut shared = ptr::null_mut();
    // SAFETY: the state outlives its calls. Lua code runs only inside `State::enter`, which has
    // set `run` and borrows it. A `Native` takes any lifetime, so it can keep nothing of it.
    let (shared, run, mut stack) = unsafe {
        ffi::lua_getallocf(state, &raw mut shared);
        let shared = &*shared.cast::<Shared>();
        (shared, shared.run.get().cast::<Run<'_>>().as_ref(), Stack::new(state, &shared.heap))
    };
    shared.heap.set_refusing(false);
    let is_ok = run.is_some_and(|run| {
        let call = AssertUnwindSafe(|| {
            if shared.heap.is_exhausted() {
                // The next check ends the run. Each way to catch an error has one.
                run.budget.out_of_memory();
            }
            native(&mut stack, run).map_err(|error| stack.push_error(&error)).is_ok()
        });
        catch_unwind(call).unwrap_or_else(|panic| {
            // Without a run, every later `Native` and hook fails, so the script cannot go on.
            shared.run.set(ptr::null());
            shared.panic.set(Some(panic));
            false
        })
    });
    shared.heap.set_refusing(true);
    if is_ok {
        return stack.results();
    }
    // SAFETY: nothing in this frame has a destructor. An error needs a value, and if the frame has
    // none, it has room for one.
    unsafe {
        if ffi::lua_gettop(state) == 0 {
            ffi::lua_pushnil(state);
        }
        ffi::lua_error(state)
    }
}
