//! One frame of Lua's stack. No method raises a Lua error; misuse fails an assertion.

use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::marker::PhantomData;
use std::{ptr, slice};

use mlua::ffi::{self, lua_State};

use super::{Heap, Native, call_native, index, raw_set};
use crate::error::{Cause, Error, NO_MEMORY, Result};

/// In a larger heap, a table may overflow or grow far beyond the memory limit in one step. What a
/// library keeps does not count: a run has a copy of each table of that which it writes to.
const SMALL_HEAP_BYTES: usize = 2 << 20;
/// The size of an element of a list.
const ELEMENT_BYTES: usize = 16;

/// A value that stays on the stack for `'a`.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    Table(Table<'a>),
    Function,
    Thread,
    /// `cjson.null`, the only userdata.
    Null,
}

/// The place of a table on the stack.
#[derive(Clone, Copy)]
pub(crate) struct Table<'a>(pub(super) c_int, PhantomData<&'a ()>);

/// The arguments of a function, and what it has pushed. After an error, more may be left on it.
pub(crate) struct Stack<'a> {
    pub(super) state: *mut lua_State,
    pub(super) heap: &'a Heap,
    args: c_int,
    /// The values up to here may be borrowed, so they cannot be popped or replaced.
    floor: Cell<c_int>,
    pub(super) top: Cell<c_int>,
    /// Lua has room up to here.
    room: Cell<c_int>,
    /// [`Stack::all`] is under way.
    pub(super) is_walking: Cell<bool>,
}

impl<'a> Stack<'a> {
    /// # Safety
    ///
    /// `state` must use `heap`, and have a frame with `LUA_MINSTACK` free places that nothing else
    /// uses. The heap must not be refusing when a method is called.
    #[inline]
    pub(super) unsafe fn new(state: *mut lua_State, heap: &'a Heap) -> Self {
        // SAFETY: the caller vouches for the state.
        let args = unsafe { ffi::lua_gettop(state) };
        let (floor, top, room) = (args.into(), args.into(), (args + ffi::LUA_MINSTACK).into());
        Self { state, heap, args, floor, top, room, is_walking: false.into() }
    }

    pub(crate) const fn arg_count(&self) -> usize {
        self.args as usize
    }

    /// The count of the values above the arguments.
    pub(crate) const fn results(&self) -> c_int {
        self.top.get() - self.args
    }

    /// An argument, counted from 1; nil if there is none.
    #[inline]
    pub(crate) fn arg(&self, position: usize) -> Value<'_> {
        // SAFETY: arguments are below the floor until `clear`, which ends all borrows.
        if self.has_arg(position) { unsafe { self.value(position as c_int) } } else { Value::Nil }
    }

    /// The tag of the running function.
    pub(crate) fn tag(&self) -> f64 {
        let mut frame = Self::no_frame();
        // SAFETY: where there is a frame at level 0, a `Native` runs, which has this upvalue.
        unsafe {
            assert!(ffi::lua_getstack(self.state, 0, &raw mut frame) != 0, "a function runs");
            ffi::lua_tonumber(self.state, ffi::lua_upvalueindex(2))
        }
    }

    /// Calls `then` with the top value, and pops that.
    #[inline]
    pub(crate) fn take<T>(&self, then: impl FnOnce(Value<'_>) -> Result<T>) -> Result<T> {
        let below = self.below(1);
        // SAFETY: the value is below the floor for as long as `then` can hold it.
        let result = self.frozen(|| then(unsafe { self.value(below + 1) }))?;
        self.cut(below);
        Ok(result)
    }

    /// Calls `visit` with each key and value, until it returns false. Says whether it never did.
    pub(crate) fn all(
        &self,
        table: Table<'_>,
        mut visit: impl FnMut(Value<'_>, Value<'_>) -> Result<bool>,
    ) -> Result<bool> {
        let (table, key) = (self.table_at(table.0), self.top.get() + 1);
        self.reserve(2)?;
        self.push_nil()?;
        let (was_walking, mut goes_on) = (self.is_walking.replace(true), true);
        // SAFETY: the top value is nil or the last key, which is still in the table.
        while goes_on && unsafe { ffi::lua_next(self.state, table) } != 0 {
            self.top.set(key + 1);
            // SAFETY: both are below the floor for as long as `visit` can hold them.
            goes_on = self.frozen(|| unsafe { visit(self.value(key), self.value(key + 1)) })?;
            self.cut(key);
        }
        self.is_walking.set(was_walking);
        self.cut(key - 1);
        Ok(goes_on)
    }

    /// `#table`.
    pub(crate) fn length(&self, table: Table<'_>) -> usize {
        // SAFETY: it is a table.
        unsafe { ffi::lua_objlen(self.state, self.table_at(table.0)) }
    }

    /// Replaces the top value with what `table` has under that key. No metamethod is called.
    #[inline]
    pub(crate) fn look_up(&self, table: Table<'_>) {
        self.below(1);
        // SAFETY: it is a table, and the key may be replaced.
        unsafe { ffi::lua_rawget_(self.state, self.table_at(table.0)) };
    }

    /// What `tonumber` makes of a string.
    pub(crate) fn parse_number(&self, text: &[u8]) -> Result<Option<f64>> {
        self.push_bytes(text)?;
        // SAFETY: the string is there.
        let number = unsafe {
            (ffi::lua_isnumber(self.state, -1) != 0).then(|| ffi::lua_tonumber(self.state, -1))
        };
        self.take(|_| Ok(number))
    }

    /// Pushes what `tostring` makes of a number.
    pub(crate) fn push_number_text(&self, number: f64) -> Result<()> {
        self.push_number(number)?;
        // SAFETY: this replaces the number.
        unsafe { ffi::lua_tolstring(self.state, -1, ptr::null_mut()) };
        self.check_heap()
    }

    #[inline]
    pub(crate) fn push_nil(&self) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushnil(state) })
    }

    pub(crate) fn push_null(&self) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushlightuserdata(state, ptr::null_mut()) })
    }

    #[inline]
    pub(crate) fn push_boolean(&self, truth: bool) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushboolean(state, truth.into()) })
    }

    #[inline]
    pub(crate) fn push_number(&self, number: f64) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushnumber(state, number) })
    }

    #[inline]
    pub(crate) fn push_bytes(&self, bytes: &[u8]) -> Result<()> {
        self.check_size(bytes.len())?;
        // Lua allocates nothing for a string that it still has.
        self.note_block(bytes.len());
        // C needs a valid pointer even for no bytes.
        let start = if bytes.is_empty() { c"".as_ptr() } else { bytes.as_ptr().cast() };
        // SAFETY: `push` makes room, and Lua copies the bytes.
        self.push(|state| unsafe { ffi::lua_pushlstring_(state, start, bytes.len()) })?;
        self.check_heap()
    }

    /// Pushes an empty table with room for some `fields`.
    #[inline]
    pub(crate) fn push_table(&self, fields: u8) -> Result<()> {
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_createtable(state, 0, fields.into()) })?;
        self.check_heap()
    }

    /// Pushes a list of `length` items, each of which `push` turns into one value.
    #[inline]
    pub(crate) fn push_list<T>(
        &self,
        length: usize,
        items: impl IntoIterator<Item = T>,
        mut push: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        self.check_size(length.saturating_mul(ELEMENT_BYTES).saturating_add(self.heap.used()))?;
        let length = c_int::try_from(length).map_err(|_| self.out_of_memory())?;
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_createtable(state, length, 0) })?;
        let list = self.top.get();
        self.frozen(|| {
            for (at, item) in (0..length).zip(items) {
                push(item)?;
                assert_eq!(self.top.get(), list + 1, "an item is one value");
                // SAFETY: the list is below the floor, and has a place for the value.
                unsafe { ffi::lua_rawseti_(self.state, list, at + 1) };
                self.top.set(list);
            }
            self.check_heap()
        })
    }

    /// Pushes a function that can ask for its `tag`.
    pub(crate) fn push_function(&self, native: Native, tag: f64) -> Result<()> {
        self.reserve(2)?;
        // SAFETY: there is room for both upvalues, which the function replaces.
        self.push(|state| unsafe {
            ffi::lua_pushlightuserdata(state, native as *mut c_void);
            ffi::lua_pushnumber(state, tag);
            ffi::lua_pushcclosure(state, call_native, 2);
        })?;
        self.check_heap()
    }

    pub(crate) fn push_arg(&self, position: usize) -> Result<()> {
        if self.has_arg(position) { self.push_copy(position as c_int) } else { self.push_nil() }
    }

    /// Pushes the metatable, or nil.
    pub(crate) fn push_metatable(&self, table: Table<'_>) -> Result<()> {
        let table = self.table_at(table.0);
        // SAFETY: `push` makes room, and either call pushes one value.
        self.push(|state| unsafe {
            if ffi::lua_getmetatable(state, table) == 0 {
                ffi::lua_pushnil(state);
            }
        })
    }

    /// Pushes what [`Stack::keep`] has kept in `slot`.
    #[inline]
    pub(crate) fn push_kept(&self, slot: c_int) -> Result<()> {
        // SAFETY: `push` makes room, and the registry is a table.
        self.push(|state| unsafe { ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, slot) })
    }

    /// Pops a value, and keeps it for later runs where no script can reach it.
    pub(crate) fn keep(&self, slot: c_int) -> Result<()> {
        let below = self.below(1);
        self.push_copy(ffi::LUA_REGISTRYINDEX)?;
        self.push_number(slot.into())?;
        self.push_copy(below + 1)?;
        self.set()?;
        self.cut(below);
        Ok(())
    }

    /// Pops a value and a key, and puts them into the table below. No metamethod is called.
    #[inline]
    pub(crate) fn set(&self) -> Result<()> {
        let table = self.table_at(self.below(3) + 1);
        assert!(!self.is_walking.get(), "no table changes during a walk");
        // SAFETY: the key is not used after this statement.
        let is_key = match unsafe { self.value(table + 1) } {
            Value::Number(number) => !number.is_nan(),
            other => !matches!(other, Value::Nil),
        };
        if is_key && self.heap.used() <= self.heap.resident.get() + SMALL_HEAP_BYTES {
            // SAFETY: the table takes this key, and is too small to overflow.
            unsafe { ffi::lua_rawset(self.state, table) };
            self.top.set(table);
        } else {
            self.call_on_copies(raw_set, 3)?;
            self.cut(table);
        }
        self.check_heap()
    }

    /// Pops a table, and makes it the metatable of the table below.
    pub(crate) fn set_metatable(&self) {
        let table = self.table_at(self.below(2) + 1);
        self.table_at(table + 1);
        // SAFETY: both are tables.
        unsafe { ffi::lua_setmetatable(self.state, table) };
        self.top.set(table);
    }

    /// Pops a table, and makes it the globals of the function below.
    #[inline]
    pub(crate) fn set_globals(&self) {
        let function = self.below(2) + 1;
        self.table_at(function + 1);
        // SAFETY: the top value is a table. Lua ignores a value below that has no globals.
        unsafe { ffi::lua_setfenv(self.state, function) };
        self.top.set(function);
    }

    /// Moves the top value in front of the other results.
    pub(crate) fn make_first_result(&self) {
        let first = self.below(self.results().max(1)) + 1;
        // SAFETY: the values that move are above the floor.
        unsafe { ffi::lua_insert(self.state, first) };
    }

    /// Replaces a value and a key with `value[key]`, which may call a metamethod.
    pub(crate) fn index(&self) -> Result<()> {
        let first = self.below(2) + 1;
        self.call_on_copies(index, 2)?;
        // SAFETY: that place is above the floor.
        unsafe { ffi::lua_replace(self.state, first) };
        self.cut(first);
        Ok(())
    }

    /// Replaces a function and its `args` with its first result, or with its error.
    pub(crate) fn call(&self, args: u8) -> Result<()> {
        self.call_protected(args.into(), 0)
    }

    /// Calls a function with its `args`. The function below it sees errors as they are raised.
    #[inline]
    pub(crate) fn call_with_handler(&self, args: u8) -> Result<()> {
        self.call_protected(args.into(), self.below(c_int::from(args) + 2) + 1)
    }

    /// Makes the checks of the limits close enough for a string or table of this size.
    #[inline]
    pub(crate) fn note_block(&self, bytes: usize) {
        self.heap.pace.note(bytes);
    }

    /// The same for an argument that is a coroutine, and for any block that it may make.
    pub(crate) fn pace_coroutine(&self, position: usize) {
        if let Value::Thread = self.arg(position) {
            let room_bytes = self.heap.limit().saturating_sub(self.heap.used());
            // SAFETY: the coroutine is on the stack.
            unsafe {
                self.heap
                    .pace
                    .set_for(ffi::lua_tothread(self.state, position as c_int), room_bytes);
            }
        }
    }

    /// Bytes in use in Lua's heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap.used()
    }

    /// The line that the caller at `level` has reached, if it is of a chunk with such a name.
    pub(crate) fn line_of_caller(&self, level: u8, names: &[&CStr]) -> Option<usize> {
        let mut frame = Self::no_frame();
        // SAFETY: `lua_getinfo` gets what `lua_getstack` has filled in, and sets `source`.
        let is_of_chunk = unsafe {
            ffi::lua_getstack(self.state, level.into(), &raw mut frame) != 0
                && ffi::lua_getinfo(self.state, c"Sl".as_ptr(), &raw mut frame) != 0
                && names.contains(&CStr::from_ptr(frame.source))
        };
        usize::try_from(frame.currentline).ok().filter(|_| is_of_chunk)
    }

    /// Pops everything, the arguments too.
    #[inline]
    pub(crate) fn clear(&mut self) {
        (self.args, self.floor, self.is_walking) = Default::default();
        self.cut(0);
    }

    /// Makes `error` the top value.
    #[cold]
    pub(super) fn push_error(&mut self, error: &Error) {
        let (Cause::Runtime(text) | Cause::Syntax(text)) = error.cause() else { return };
        self.cut(self.args);
        if self.push_bytes(text.as_bytes()).is_err() {
            self.cut(self.args);
            // SAFETY: there is room above the arguments.
            unsafe {
                ffi::lua_pushlstring_(self.state, NO_MEMORY.as_ptr().cast(), NO_MEMORY.len());
            }
        }
    }

    /// Turns an error that is on the stack into one that outlives it.
    #[cold]
    pub(super) fn detach(&self, error: Error) -> Error {
        match error.cause() {
            Cause::OnStack => Error::runtime(self.top_text()),
            _ => error,
        }
    }

    pub(super) fn top_text(&self) -> String {
        assert!(self.top.get() > 0, "an error is on the stack");
        // SAFETY: the text is copied at once.
        match unsafe { self.value(self.top.get()) } {
            Value::String(text) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        }
    }

    /// # Safety
    ///
    /// There must be a value `at` this place, for as long as the result is used.
    #[inline(always)]
    unsafe fn value(&self, at: c_int) -> Value<'_> {
        // SAFETY: each function gets the type that it is for, so none converts or allocates. Lua
        // never moves a string, and frees none that is on the stack.
        unsafe {
            match ffi::lua_type(self.state, at) {
                ffi::LUA_TSTRING => {
                    let mut length = 0;
                    let start = ffi::lua_tolstring(self.state, at, &raw mut length);
                    Value::String(slice::from_raw_parts(start.cast(), length))
                }
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(self.state, at)),
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(self.state, at) != 0),
                ffi::LUA_TTABLE => Value::Table(Table(at, PhantomData)),
                ffi::LUA_TFUNCTION => Value::Function,
                ffi::LUA_TTHREAD => Value::Thread,
                ffi::LUA_TLIGHTUSERDATA => Value::Null,
                _ => Value::Nil,
            }
        }
    }

    /// Calls `function` with copies of the top `count` values, and pushes its result.
    #[inline(never)]
    fn call_on_copies(&self, function: ffi::lua_CFunction, count: c_int) -> Result<()> {
        let below = self.below(count);
        // SAFETY: `push` makes room.
        self.push(|state| unsafe { ffi::lua_pushcfunction(state, function) })?;
        (1..=count).try_for_each(|at| self.push_copy(below + at))?;
        self.call_protected(count, 0)
    }

    #[inline]
    fn call_protected(&self, args: c_int, handler: c_int) -> Result<()> {
        let function = self.below(args + 1) + 1;
        assert!(!self.is_walking.get(), "no Lua code runs during a walk");
        self.heap.set_refusing(true);
        // SAFETY: the call is protected, and its result or error takes the function's place.
        let status = unsafe { ffi::lua_pcall(self.state, args, 1, handler) };
        self.heap.set_refusing(false);
        self.top.set(function);
        if status == ffi::LUA_OK { Ok(()) } else { Err(Error::on_stack()) }
    }

    fn push_copy(&self, of: c_int) -> Result<()> {
        // SAFETY: `push` makes room, and the callers name a value that is there.
        self.push(|state| unsafe { ffi::lua_pushvalue(state, of) })
    }

    /// Makes room for the one value that `push` pushes.
    #[inline]
    pub(super) fn push(&self, push: impl FnOnce(*mut lua_State)) -> Result<()> {
        self.reserve(1)?;
        push(self.state);
        self.top.set(self.top.get() + 1);
        Ok(())
    }

    #[inline]
    pub(super) fn reserve(&self, count: c_int) -> Result<()> {
        if self.top.get() + count <= self.room.get() { Ok(()) } else { self.grow(count) }
    }

    #[cold]
    fn grow(&self, count: c_int) -> Result<()> {
        // SAFETY: this has no precondition.
        if unsafe { ffi::lua_checkstack(self.state, count) } == 0 {
            // A frame has 8,000 places, and only the functions named `unpack` need so many.
            return Err(Error::runtime("too many results to unpack"));
        }
        self.room.set(self.top.get() + count);
        self.check_heap()
    }

    /// Pops down to `top`, where nothing above is borrowed.
    #[inline]
    pub(super) fn cut(&self, top: c_int) {
        // SAFETY: the callers name a place in the frame.
        unsafe { ffi::lua_settop(self.state, top) };
        self.top.set(top);
    }

    /// Calls `act`, which cannot pop what is on the stack now.
    #[inline]
    fn frozen<T>(&self, act: impl FnOnce() -> T) -> T {
        let floor = self.floor.replace(self.top.get());
        let result = act();
        self.floor.set(floor);
        result
    }

    /// The place below the top `count` values, which may be popped.
    #[inline]
    pub(super) fn below(&self, count: c_int) -> c_int {
        let below = self.top.get() - count;
        assert!(below >= self.floor.get(), "the values have been pushed, and are not borrowed");
        below
    }

    #[inline]
    pub(super) fn table_at(&self, at: c_int) -> c_int {
        // SAFETY: the place is in the frame.
        let kind = (at <= self.top.get()).then(|| unsafe { ffi::lua_type(self.state, at) });
        assert!(kind == Some(ffi::LUA_TTABLE), "a table is expected");
        at
    }

    pub(super) const fn has_arg(&self, position: usize) -> bool {
        1 <= position && position <= self.arg_count()
    }

    pub(super) const fn no_frame() -> ffi::lua_Debug {
        // SAFETY: it has only integers and raw pointers.
        unsafe { std::mem::zeroed() }
    }

    #[inline]
    pub(super) fn check_heap(&self) -> Result<()> {
        self.check_size(self.heap.used())
    }

    #[inline]
    pub(super) fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes <= self.heap.limit() { Ok(()) } else { Err(self.out_of_memory()) }
    }

    #[cold]
    fn out_of_memory(&self) -> Error {
        self.heap.exhaust();
        Error::runtime(NO_MEMORY)
    }
}
