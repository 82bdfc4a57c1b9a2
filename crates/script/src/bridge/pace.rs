//! How many instructions Lua runs between two checks of the limits.
//!
//! One instruction, or one call of Lua's library, can go through a whole string or table. So the
//! checks come closer together as the largest of those grows.

use std::cell::Cell;
use std::ffi::c_int;

use mlua::ffi::{self, lua_State};

use super::hook;
use crate::budget::CHECK_INSTRUCTIONS;

/// The interval of the hook of a state.
#[derive(Default)]
pub(super) struct Pace {
    main: Cell<*mut lua_State>,
    /// Bytes that the instructions between two checks may go through. 0 outside of a run.
    work_bytes: Cell<usize>,
    /// The size of block that the interval allows for.
    largest_bytes: Cell<usize>,
}

impl Pace {
    /// Begins a run, or with no `work_bytes` a time without checks.
    ///
    /// # Safety
    ///
    /// `main` must be valid whenever [`Pace::note`] is called, until the next call of this.
    #[inline]
    pub(super) unsafe fn begin(&self, main: *mut lua_State, work_bytes: usize) {
        self.main.set(main);
        self.work_bytes.set(work_bytes);
        self.largest_bytes.set(work_bytes / CHECK_INSTRUCTIONS);
        let mask = if work_bytes > 0 { ffi::LUA_MASKCOUNT } else { 0 };
        // SAFETY: the caller vouches for the state.
        unsafe { ffi::lua_sethook(main, Some(hook), mask, CHECK_INSTRUCTIONS as c_int) };
    }

    /// At least the size of the largest block that was noted since [`Pace::begin`].
    pub(super) const fn largest_bytes(&self) -> usize {
        self.largest_bytes.get()
    }

    /// Lua code can reach a string, table or stack of this size.
    #[inline]
    pub(super) fn note(&self, bytes: usize) {
        if bytes > self.largest_bytes.get() {
            self.quicken(bytes);
        }
    }

    /// Gives a coroutine the interval for blocks of up to `room_bytes`. The allocator cannot
    /// shorten it later, because it does not know which coroutine runs.
    ///
    /// # Safety
    ///
    /// `coroutine` must be valid.
    pub(super) unsafe fn set_for(&self, coroutine: *mut lua_State, room_bytes: usize) {
        let count = self.work_bytes.get() / room_bytes.max(self.largest_bytes.get()).max(1);
        let count = count.clamp(1, CHECK_INSTRUCTIONS) as c_int;
        // SAFETY: the caller vouches for it. This only sets fields, and is allowed at any moment.
        unsafe { ffi::lua_sethook(coroutine, Some(hook), ffi::LUA_MASKCOUNT, count) };
    }

    /// A new interval counts from zero. The rounding makes that happen only a few times.
    #[cold]
    fn quicken(&self, bytes: usize) {
        self.largest_bytes.set(bytes.checked_next_power_of_two().unwrap_or(usize::MAX));
        if self.work_bytes.get() > 0 {
            // SAFETY: the caller of `begin` vouches for it.
            unsafe { self.set_for(self.main.get(), 0) };
        }
    }
}
