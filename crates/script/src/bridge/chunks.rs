//! From source text to functions, and between functions and bytecode.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::{ptr, slice};

use mlua::ffi::{self, lua_State};

use super::Stack;
use crate::error::{Error, Result};

/// Bytes of source between two checks of the limits. The time for one `or` or `elseif` grows with
/// the number of those before it.
const PIECE_BYTES: usize = 1024;

/// Bytecode. Lua does not verify all of it, so only the bridge makes it.
#[derive(Debug)]
pub(crate) struct Dump(pub(super) Box<[u8]>);

impl Dump {
    pub(crate) const fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// What Lua has yet to read of a chunk.
struct Reader<'a> {
    rest: &'a [u8],
    piece_bytes: usize,
    /// Called before each piece. It must not panic.
    check: &'a dyn Fn() -> Result<()>,
    checked: Result<()>,
}

impl Stack<'_> {
    /// Compiles `code`, and pushes the function. It gives up when `check` fails.
    pub(crate) fn compile(
        &self,
        code: &[u8],
        name: &CStr,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        if code.first() == ffi::LUA_SIGNATURE.first() {
            return Err(Error::syntax("attempt to load a binary chunk (mode is 't')"));
        }
        let reader = Reader { rest: code, piece_bytes: PIECE_BYTES, check, checked: Ok(()) };
        // SAFETY: Lua does not take it for bytecode.
        unsafe { self.load_chunk(reader, name) }
    }

    /// Pushes the function that was dumped.
    pub(crate) fn load(&self, dump: &Dump) -> Result<()> {
        let check = &|| Ok(());
        let reader = Reader { rest: &dump.0, piece_bytes: usize::MAX, check, checked: Ok(()) };
        // SAFETY: the bridge has made this bytecode.
        unsafe { self.load_chunk(reader, c"") }
    }

    /// The bytecode of the top value, a function that was compiled.
    pub(crate) fn dump(&self) -> Dump {
        self.below(1);
        let mut out = Vec::<u8>::new();
        // SAFETY: there is a top value, and `out` outlives the call.
        let status = unsafe { ffi::lua_dump_(self.state, write, (&raw mut out).cast()) };
        assert_eq!(status, 0, "only a compiled function is dumped");
        Dump(out.into())
    }

    /// # Safety
    ///
    /// `reader` must have text, or the bytes of a [`Dump`].
    unsafe fn load_chunk(&self, mut reader: Reader<'_>, name: &CStr) -> Result<()> {
        self.reserve(1)?;
        self.heap.set_refusing(true);
        // SAFETY: the call is protected, and there is room for the function or the error. `reader`
        // outlives it.
        let status =
            unsafe { ffi::lua_load(self.state, read, (&raw mut reader).cast(), name.as_ptr()) };
        self.heap.set_refusing(false);
        self.top.set(self.top.get() + 1);
        // What Lua has read until then may well be a valid script.
        reader.checked?;
        match status {
            ffi::LUA_OK => Ok(()),
            ffi::LUA_ERRSYNTAX => Err(Error::syntax(self.top_text())),
            _ => Err(Error::on_stack()),
        }
    }
}

/// It must not call Lua: the parser's first read comes before the collector can see the chunk's
/// name (CVE-2025-49844).
unsafe extern "C-unwind" fn read(
    _: *mut lua_State,
    reader: *mut c_void,
    length: *mut usize,
) -> *const c_char {
    // SAFETY: Lua passes the pointer of `load_chunk`, and a place for the length.
    let (reader, length) = unsafe { (&mut *reader.cast::<Reader<'_>>(), &mut *length) };
    if reader.checked.is_ok() {
        reader.checked = (reader.check)();
    }
    if reader.checked.is_err() {
        return ptr::null();
    }
    let piece;
    (piece, reader.rest) = reader.rest.split_at(reader.piece_bytes.min(reader.rest.len()));
    *length = piece.len();
    piece.as_ptr().cast()
}

unsafe extern "C-unwind" fn write(
    _: *mut lua_State,
    start: *const c_void,
    length: usize,
    out: *mut c_void,
) -> c_int {
    if length > 0 {
        // SAFETY: Lua passes bytes of its own, and the pointer to `out`.
        unsafe { (*out.cast::<Vec<u8>>()).extend(slice::from_raw_parts(start.cast(), length)) };
    }
    0
}
