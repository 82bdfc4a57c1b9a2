//! Rust code in front of a function of Lua's own library.
//!
//! Both run in one frame. So Lua's errors name the function and the line of the script as they do
//! in Redis, and the front costs no second call.

use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};

use mlua::ffi::{self, lua_State};

use super::{Stack, dispatch};
use crate::error::{Error, Result};
use crate::run::Run;

/// It sees the arguments first, and says what follows.
pub(crate) type Front = fn(&Stack<'_>, &Run<'_>) -> Result<Next>;

/// What follows a [`Front`].
#[derive(Clone, Copy)]
pub(crate) enum Next {
    /// Lua's function gets the arguments. The front has pushed nothing.
    Lua,
    /// The front has done the work, and has pushed the results.
    Done,
}

impl Stack<'_> {
    /// Puts `front` before a function of a global table. That function must need no upvalue.
    pub(crate) fn put_front(&self, library: &CStr, name: &CStr, front: Front) -> Result<()> {
        self.reserve(3)?;
        let (state, table) = (self.state, self.top.get() + 1);
        // SAFETY: there is room. The types are checked, and neither table has a metatable.
        unsafe {
            ffi::lua_getfield(state, ffi::LUA_GLOBALSINDEX, library.as_ptr());
            assert!(ffi::lua_type(state, table) == ffi::LUA_TTABLE, "{library:?} is a library");
            ffi::lua_pushlightuserdata(state, front as *mut c_void);
            ffi::lua_getfield(state, table, name.as_ptr());
            let is_plain =
                ffi::lua_iscfunction(state, -1) != 0 && ffi::lua_getupvalue(state, -1, 1).is_null();
            assert!(is_plain, "{name:?} is a C function without upvalues");
            ffi::lua_pushcclosure(state, call_front, 2);
            ffi::lua_setfield(state, table, name.as_ptr());
        }
        self.cut(table - 1);
        self.check_heap()
    }

    /// An argument as Lua's library reads an index: cut to 32 bits. `None` if it is no number.
    #[inline]
    pub(crate) fn index_arg(&self, position: usize) -> Option<i64> {
        let at = position as c_int;
        // SAFETY: the argument is there, and neither call changes it.
        unsafe {
            (self.has_arg(position) && ffi::lua_isnumber(self.state, at) != 0)
                .then(|| (ffi::lua_tointeger_(self.state, at) as c_int).into())
        }
    }

    /// Whether an argument is a function that runs no instructions of Lua.
    pub(crate) fn is_native_arg(&self, position: usize) -> bool {
        // SAFETY: the argument is there.
        self.has_arg(position)
            && unsafe { ffi::lua_iscfunction(self.state, position as c_int) != 0 }
    }

    /// An error that begins with the line of the caller, as those of Lua's library do.
    #[cold]
    pub(crate) fn error_at_caller(&self, text: &str) -> Error {
        // SAFETY: `push` makes room, and this pushes one string.
        let pushed = self.push(|state| unsafe { ffi::luaL_where(state, 1) });
        pushed.map_or_else(|error| error, |()| Error::runtime(self.top_text() + text))
    }
}

/// The C function of every [`Front`].
unsafe extern "C-unwind" fn call_front(state: *mut lua_State) -> c_int {
    let next = Cell::new(Next::Done);
    // SAFETY: `put_front` has made the upvalues. Lua's function may raise: this frame owns nothing.
    unsafe {
        let front = ffi::lua_touserdata(state, ffi::lua_upvalueindex(1));
        let front = std::mem::transmute::<*mut c_void, Front>(front);
        let results = dispatch(state, |stack, run| front(stack, run).map(|it| next.set(it)));
        match (next.get(), ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2))) {
            (Next::Lua, Some(function)) => function(state),
            _ => results,
        }
    }
}
