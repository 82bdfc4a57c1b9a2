//! Undoes what a run has written to the tables and upvalues that outlive it.
//!
//! Those are *protected*: they have a bit in their header that Lua 5.1.5 leaves unused. Before the
//! first write to one, its content is saved in the journal, and it loses the bit until the
//! rollback. So a run pays for what it writes to, and not for what there is.
//!
//! The journal is a chain of Lua tables, so that the collector keeps what it refers to, and it
//! counts as memory of the run.

use std::ffi::{c_int, c_void};

use mlua::ffi::{self, lua_State};

use super::barriers::Target;
use super::objects::{Closure, Header, Object, RawTable, Tagged};
use super::{Stack, State, Table, Value, dispatch};
use crate::error::Result;

const PROTECTED: u8 = 1 << 7;
/// The key of the newest entry in the registry.
const NEWEST: c_int = 0;
/// The fields of an entry. It has a table and its copy, or a function, and the former value and
/// the number of one of its upvalues.
const PREVIOUS: c_int = 1;
const OBJECT: c_int = 2;
const SAVED: c_int = 3;
const NUMBER: c_int = 4;
/// `MAXTAGLOOP`: Lua follows `__newindex` through so many tables.
const CHAIN_MAX: usize = 100;
/// To skip the empty entries of a table is so much faster than to compare strings, for each byte.
const SCAN_SPEEDUP: usize = 64;

impl Stack<'_> {
    /// Protects a table and all that it can reach, except through metatables. Returns the size of
    /// block that [`Stack::note_block`] needs for them.
    pub(crate) fn protect(&self, root: Table<'_>) -> usize {
        let (mut pending, mut largest_bytes) = (vec![Object::Table(self.raw_table(root))], 0);
        // SAFETY: the root is on the stack and keeps the rest alive. Lua is not called.
        unsafe {
            let mut add = |pending: &mut Vec<_>, value: Tagged| match value.object() {
                Object::Text(text) => largest_bytes = largest_bytes.max(text.len()),
                Object::Table(it) if set_protected(it, true) => {}
                Object::Closure(it) if set_protected(it, true) => {}
                Object::Other => {}
                new => pending.push(new),
            };
            let mut table_bytes = 0;
            while let Some(object) = pending.pop() {
                if let Object::Table(table) = object {
                    table_bytes = table_bytes.max((*table).bytes());
                    (*table).entries().flatten().for_each(|value| add(&mut pending, value));
                } else if let Object::Closure(closure) = object {
                    for &upvalue in Closure::upvalues(closure) {
                        set_protected(upvalue, true);
                        add(&mut pending, *(*upvalue).value);
                    }
                }
            }
            largest_bytes.max(table_bytes / SCAN_SPEEDUP)
        }
    }

    /// Must come before each write to a table that a script has passed.
    #[inline]
    pub(crate) fn will_write(&self, table: Table<'_>) -> Result<()> {
        // SAFETY: the table is on the stack.
        if unsafe { is_protected(self.raw_table(table)) } { self.save_table(table) } else { Ok(()) }
    }

    /// Pushes the `__newindex` for the globals of code [with barriers](super::Dump::with_barriers).
    pub(crate) fn push_barrier(&self) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushcfunction(state, barrier) })?;
        self.check_heap()
    }

    /// Before `value[key] = …`, which `__newindex` may pass on through so many `tables`.
    fn will_assign(&self, value: Value<'_>, tables: usize) -> Result<()> {
        let (Value::Table(table), 1..) = (value, tables) else { return Ok(()) };
        self.will_write(table)?;
        self.push_metatable(table)?;
        self.take(|metatable| {
            let Value::Table(metatable) = metatable else { return Ok(()) };
            self.push_bytes(b"__newindex")?;
            self.look_up(metatable);
            self.take(|next| self.will_assign(next, tables - 1))
        })
    }

    #[cold]
    fn save_table(&self, table: Table<'_>) -> Result<()> {
        self.check_size(self.heap.used() + self.table_bytes(table))?;
        self.reserve(3)?;
        let (state, original) = (self.state, self.raw_table(table));
        // SAFETY: there is room, and the heap refuses nothing. The copy has the sizes of a table
        // that exists, and is filled before the collector's next step.
        unsafe {
            begin_entry(state, table.0);
            let has_nodes = (*original).nodes().as_ptr() != (*table_on_top(state)).nodes().as_ptr();
            let node_count = if has_nodes { (*original).nodes().len() } else { 0 };
            ffi::lua_createtable(state, (*original).array().len() as c_int, node_count as c_int);
            (*table_on_top(state)).copy_from(&*original);
            if ffi::lua_getmetatable(state, table.0) != 0 {
                ffi::lua_setmetatable(state, -2);
            }
            end_entry(state);
            set_protected(original, false);
        }
        self.check_heap()
    }

    /// Saves an upvalue of the function that has called the running one, if it is protected.
    fn save_upvalue(&self, number: u8) -> Result<()> {
        self.reserve(5)?;
        let (state, function, mut frame) = (self.state, self.top.get() + 1, Self::no_frame());
        // SAFETY: there is room, and the heap refuses nothing. Only a barrier gets here, so there
        // is a caller, which stays on the stack.
        unsafe {
            assert!(ffi::lua_getstack(state, 1, &raw mut frame) != 0, "a barrier has a caller");
            ffi::lua_getinfo(state, c"f".as_ptr(), &raw mut frame);
            assert_eq!(ffi::lua_type(state, function), ffi::LUA_TFUNCTION, "its frame is there");
            let closure = ffi::lua_topointer(state, function).cast();
            let upvalue = Closure::upvalues(closure)[usize::from(number) - 1];
            if is_protected(upvalue) {
                begin_entry(state, function);
                ffi::lua_pushnumber(state, number.into());
                ffi::lua_rawseti_(state, -2, NUMBER);
                ffi::lua_getupvalue(state, function, number.into());
                // `lua_setupvalue` does not tell the collector if only another closure has led it
                // to the upvalue. So the registry keeps the value too, for good.
                ffi::lua_pushlightuserdata(state, upvalue.cast::<c_void>());
                ffi::lua_pushvalue(state, -2);
                ffi::lua_rawset(state, ffi::LUA_REGISTRYINDEX);
                end_entry(state);
                set_protected(upvalue, false);
            }
        }
        self.cut(function - 1);
        self.check_heap()
    }
}

impl State {
    /// Gives all that is protected its former content. Returns whether that has changed anything
    /// but a table with a metatable of old, which is a view.
    #[inline]
    pub(crate) fn roll_back(&mut self) -> bool {
        let (state, mut has_changed) = (self.main, false);
        // SAFETY: no Lua code is running, so the main frame is empty and has room, and the heap
        // refuses nothing. The entries are as `save_table` and `save_upvalue` have made them.
        unsafe {
            while ffi::lua_rawgeti(state, ffi::LUA_REGISTRYINDEX, NEWEST.into()) == ffi::LUA_TTABLE
            {
                ffi::lua_rawgeti_(state, 1, OBJECT);
                ffi::lua_rawgeti_(state, 1, SAVED);
                let is_table = ffi::lua_type(state, 2) == ffi::LUA_TTABLE;
                has_changed |= if is_table { restore_table(state) } else { restore_upvalue(state) };
                ffi::lua_rawgeti_(state, 1, PREVIOUS);
                ffi::lua_rawseti_(state, ffi::LUA_REGISTRYINDEX, NEWEST);
                ffi::lua_settop(state, 0);
            }
            ffi::lua_settop(state, 0);
        }
        has_changed
    }
}

/// `__newindex(globals, name, value)`.
unsafe extern "C-unwind" fn barrier(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls a metamethod with these arguments. Strings end with a zero, and the name of
    // a global is one.
    unsafe {
        // Most writes go to a plain table of the run.
        if *ffi::lua_tolstring(state, 2, std::ptr::null_mut()) == 0
            && ffi::lua_type(state, 3) == ffi::LUA_TTABLE
            && let table = table_on_top(state)
            && !is_protected(table)
            && (*table).metatable.is_null()
        {
            return 0;
        }
        dispatch(state, |stack, _| match Target::of_name(&stack.text_arg(2)?) {
            Some(Target::Table) => stack.will_assign(stack.arg(3), CHAIN_MAX),
            Some(Target::Upvalue(number)) => stack.save_upvalue(number),
            None => Err(stack.error_at_caller("Attempt to modify a readonly table")),
        })
    }
}

/// Pushes an entry for the value at `object`.
///
/// # Safety
///
/// There must be room for two values, and the heap must not be refusing.
unsafe fn begin_entry(state: *mut lua_State, object: c_int) {
    // SAFETY: the table has a place for each field.
    unsafe {
        ffi::lua_createtable(state, NUMBER, 0);
        ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, NEWEST);
        ffi::lua_rawseti_(state, -2, PREVIOUS);
        ffi::lua_pushvalue(state, object);
        ffi::lua_rawseti_(state, -2, OBJECT);
    }
}

/// Pops what is saved and its entry, which becomes the newest.
///
/// # Safety
///
/// Both must be there, and the heap must not be refusing.
unsafe fn end_entry(state: *mut lua_State) {
    // SAFETY: the caller vouches for them.
    unsafe {
        ffi::lua_rawseti_(state, -2, SAVED);
        ffi::lua_rawseti_(state, ffi::LUA_REGISTRYINDEX, NEWEST);
    }
}

/// Returns whether it had changed, and is no view.
///
/// # Safety
///
/// The frame must hold an entry, its table and its copy. The caller must drop the entry before the
/// collector's next step.
#[cold]
unsafe fn restore_table(state: *mut lua_State) -> bool {
    // SAFETY: both tables are alive, and no reference to one outlasts a call of Lua.
    unsafe {
        let [table, copy] =
            [2, 3].map(|at| ffi::lua_topointer(state, at).cast::<RawTable>().cast_mut());
        let bits = |it: *mut RawTable| (*it).entries().map(|entry| entry.map(Tagged::bits));
        let has_changed = (*copy).metatable.is_null()
            && !((*table).metatable.is_null() && bits(table).eq(bits(copy)));
        // A metatable that the collector has not seen makes it go through the table again.
        ffi::lua_createtable(state, 0, 0);
        ffi::lua_setmetatable(state, 2);
        (*table).swap_entries(&mut *copy);
        if ffi::lua_getmetatable(state, 3) == 0 {
            ffi::lua_pushnil(state);
        }
        ffi::lua_setmetatable(state, 2);
        set_protected(table, true);
        has_changed
    }
}

/// Returns whether it had changed.
///
/// # Safety
///
/// The frame must hold an entry, its function and the former value.
#[cold]
unsafe fn restore_upvalue(state: *mut lua_State) -> bool {
    // SAFETY: the function is alive, and has this upvalue.
    unsafe {
        ffi::lua_rawgeti_(state, 1, NUMBER);
        let number = ffi::lua_tonumber(state, -1) as usize;
        ffi::lua_settop(state, 3);
        let upvalue = Closure::upvalues(ffi::lua_topointer(state, 2).cast())[number - 1];
        let left = (*(*upvalue).value).bits();
        ffi::lua_setupvalue(state, 2, number as c_int);
        set_protected(upvalue, true);
        left != (*(*upvalue).value).bits()
    }
}

/// # Safety
///
/// The top value must be a table.
unsafe fn table_on_top(state: *mut lua_State) -> *mut RawTable {
    // SAFETY: the caller vouches for it.
    unsafe { ffi::lua_topointer(state, -1).cast_mut().cast() }
}

/// # Safety
///
/// `object` must be a table, closure or upvalue that is alive.
#[inline]
unsafe fn is_protected<T>(object: *mut T) -> bool {
    // SAFETY: each begins with a header.
    unsafe { (*object.cast::<Header>()).marks & PROTECTED != 0 }
}

/// Returns whether it was protected before.
///
/// # Safety
///
/// As for [`is_protected`].
unsafe fn set_protected<T>(object: *mut T, is_on: bool) -> bool {
    // SAFETY: each begins with a header. Lua changes only the other bits.
    unsafe {
        let (was_on, marks) = (is_protected(object), &raw mut (*object.cast::<Header>()).marks);
        *marks = if is_on { *marks | PROTECTED } else { *marks & !PROTECTED };
        was_on
    }
}
