//! Lua's tables, closures and strings where Lua keeps them, for what its API cannot tell or do.
//!
//! The types mirror `lobject.h` of Lua 5.1.5. A reference to one lasts only until Lua is called.

use std::ffi::{c_int, c_void};
use std::slice;

use mlua::ffi;

use super::{Stack, Table};

/// `CommonHeader`, with which each object begins.
#[repr(C)]
pub(super) struct Header {
    _next: *const c_void,
    _kind: u8,
    pub(super) marks: u8,
}

#[repr(C)]
#[derive(Clone, Copy)]
union Payload {
    object: *mut c_void,
    number: f64,
    truth: c_int,
}

/// `TValue`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Tagged {
    payload: Payload,
    kind: c_int,
}

#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Node {
    value: Tagged,
    key: Payload,
    key_kind: c_int,
    next: *mut Self,
}

/// `Table`.
#[repr(C)]
pub(super) struct RawTable {
    _next: *const c_void,
    _kind_marks: [u8; 2],
    /// A bit for each metamethod that it is known to lack.
    absent: u8,
    nodes_log2: u8,
    pub(super) metatable: *const Self,
    array: *mut Tagged,
    nodes: *mut Node,
    last_free: *mut Node,
    _gc_list: *const c_void,
    array_size: c_int,
}

/// `LClosure`, which has the same first fields as `CClosure`.
#[repr(C)]
pub(super) struct Closure {
    _next: *const c_void,
    _kind_marks: [u8; 2],
    is_c: u8,
    upvalue_count: u8,
    _gc_list_globals_and_code: [*const c_void; 3],
    upvalues: [*mut Upvalue; 0],
}

/// The first fields of `UpVal`.
#[repr(C)]
pub(super) struct Upvalue {
    _header: Header,
    pub(super) value: *const Tagged,
}

/// `TString`.
#[repr(C)]
struct Text {
    _header_and_hash: [u64; 2],
    length: usize,
    bytes: [u8; 0],
}

/// What a [`Tagged`] refers to.
pub(super) enum Object<'a> {
    Table(*mut RawTable),
    Closure(*mut Closure),
    Text(&'a [u8]),
    Other,
}

impl Stack<'_> {
    /// The memory of a table's entries, also of the empty ones.
    pub(crate) fn table_bytes(&self, table: Table<'_>) -> usize {
        // SAFETY: the table is on the stack.
        unsafe { (*self.raw_table(table)).bytes() }
    }

    /// Lua has the keys from 1 up to this in an array.
    pub(crate) fn array_size(&self, table: Table<'_>) -> usize {
        // SAFETY: the table is on the stack.
        unsafe { (*self.raw_table(table)).array().len() }
    }

    /// Sorts a list of numbers or of strings, if `may_sort` agrees on seeing the bytes of all its
    /// strings. Returns whether it has. Equal elements of such a list cannot be told apart, so the
    /// result is that of Lua's quicksort, without its quadratic worst case.
    pub(crate) fn sort_plain(&self, list: Table<'_>, may_sort: impl Fn(usize) -> bool) -> bool {
        let (length, table) = (self.length(list), self.raw_table(list));
        assert!(!self.is_walking.get(), "no table changes during a walk");
        // SAFETY: the table is on the stack, and keeps its strings alive. Lua is not called from
        // here on, and the collector does not mind in which order a table has its values.
        unsafe {
            if length == 0 || length > (*table).array().len() {
                return length == 0;
            }
            let items = slice::from_raw_parts_mut((*table).array, length);
            let is_plain = |it: f64| !it.is_nan() && it.to_bits() != (-0.0_f64).to_bits();
            if items.iter().all(|it| it.kind == ffi::LUA_TNUMBER && is_plain(it.payload.number)) {
                items.sort_unstable_by(|a, b| a.payload.number.total_cmp(&b.payload.number));
                return true;
            }
            let bytes = items.iter().map(|it| Some(it.text()?.len())).sum::<Option<usize>>();
            let is_sorted = bytes.is_some_and(may_sort);
            if is_sorted {
                // The process has the C locale, in which Lua compares bytes too.
                items.sort_unstable_by(|a, b| a.text().cmp(&b.text()));
            }
            is_sorted
        }
    }

    #[inline]
    pub(super) fn raw_table(&self, table: Table<'_>) -> *mut RawTable {
        // SAFETY: it is a table.
        unsafe { ffi::lua_topointer(self.state, self.table_at(table.0)).cast_mut().cast() }
    }
}

impl Tagged {
    /// Its type, and the bits of a number or an address.
    pub(super) fn bits(self) -> (c_int, u64) {
        // SAFETY: each type reads the field that Lua has written for it.
        let bits = unsafe {
            match self.kind {
                ffi::LUA_TNIL => 0,
                ffi::LUA_TBOOLEAN => self.payload.truth as u64,
                ffi::LUA_TNUMBER => self.payload.number.to_bits(),
                _ => self.payload.object.addr() as u64,
            }
        };
        (self.kind, bits)
    }

    /// # Safety
    ///
    /// The value must be alive for `'a`.
    pub(super) unsafe fn object<'a>(self) -> Object<'a> {
        // SAFETY: values of these types point to such objects. The bytes of a string follow it.
        unsafe {
            match self.kind {
                ffi::LUA_TTABLE => Object::Table(self.payload.object.cast()),
                ffi::LUA_TFUNCTION => Object::Closure(self.payload.object.cast()),
                ffi::LUA_TSTRING => {
                    let text = self.payload.object.cast::<Text>();
                    let start = (&raw const (*text).bytes).cast();
                    Object::Text(slice::from_raw_parts(start, (*text).length))
                }
                _ => Object::Other,
            }
        }
    }

    /// # Safety
    ///
    /// As for [`Tagged::object`].
    unsafe fn text<'a>(self) -> Option<&'a [u8]> {
        // SAFETY: the caller vouches for it.
        if let Object::Text(text) = unsafe { self.object() } { Some(text) } else { None }
    }
}

impl RawTable {
    pub(super) const fn array(&self) -> &[Tagged] {
        if self.array_size == 0 {
            return &[];
        }
        // SAFETY: only Lua makes tables, and its array has this size.
        unsafe { slice::from_raw_parts(self.array, self.array_size as usize) }
    }

    /// All tables without nodes of their own share one empty node.
    pub(super) const fn nodes(&self) -> &[Node] {
        // SAFETY: only Lua makes tables, and it has so many nodes.
        unsafe { slice::from_raw_parts(self.nodes, 1 << self.nodes_log2) }
    }

    pub(super) const fn bytes(&self) -> usize {
        size_of_val(self.array()) + size_of_val(self.nodes())
    }

    /// The keys and values, in the order of `next`.
    pub(super) fn entries(&self) -> impl Iterator<Item = [Tagged; 2]> {
        let index = |number| Tagged { payload: Payload { number }, kind: ffi::LUA_TNUMBER };
        let listed = self.array().iter().zip(1..).map(move |(it, at)| [index(f64::from(at)), *it]);
        let hashed = |it: &Node| [Tagged { payload: it.key, kind: it.key_kind }, it.value];
        listed.chain(self.nodes().iter().map(hashed)).filter(|[_, it]| it.kind != ffi::LUA_TNIL)
    }

    /// Makes this the same as `other` in every place, so that `next` and `#` find the same too.
    ///
    /// # Safety
    ///
    /// The collector must not have seen this table yet, and both must have the same sizes.
    pub(super) unsafe fn copy_from(&mut self, other: &Self) {
        let moved = |node: *mut Node| {
            self.nodes.wrapping_byte_add(node.addr().wrapping_sub(other.nodes.addr()))
        };
        // SAFETY: the sizes are the same. The shared empty node is not written to.
        unsafe {
            if self.array_size > 0 {
                self.array.copy_from_nonoverlapping(other.array, other.array().len());
            }
            if self.nodes == other.nodes {
                return;
            }
            for (at, node) in other.nodes().iter().enumerate() {
                let next = if node.next.is_null() { node.next } else { moved(node.next) };
                self.nodes.add(at).write(Node { next, ..*node });
            }
        }
        (self.last_free, self.absent) = (moved(other.last_free), 0);
    }

    /// Exchanges the entries of two tables.
    ///
    /// # Safety
    ///
    /// The collector must go through each table again before its next step, or never reach it
    /// again.
    pub(super) const unsafe fn swap_entries(&mut self, other: &mut Self) {
        use std::mem::swap;
        swap(&mut self.array, &mut other.array);
        swap(&mut self.array_size, &mut other.array_size);
        swap(&mut self.nodes, &mut other.nodes);
        swap(&mut self.nodes_log2, &mut other.nodes_log2);
        swap(&mut self.last_free, &mut other.last_free);
        (self.absent, other.absent) = (0, 0);
    }
}

impl Closure {
    /// Those of a function of Lua. One of C has none that a script can change.
    ///
    /// # Safety
    ///
    /// The closure must be alive for `'a`.
    pub(super) unsafe fn upvalues<'a>(closure: *const Self) -> &'a [*mut Upvalue] {
        // SAFETY: a closure of Lua is followed by the pointers to its upvalues.
        unsafe {
            let count = if (*closure).is_c == 0 { (*closure).upvalue_count } else { 0 };
            slice::from_raw_parts((&raw const (*closure).upvalues).cast(), count.into())
        }
    }
}
