//! Tells whether tables and upvalues have changed, by reading them where Lua keeps them.
//!
//! This follows every call of a function. Lua's API would take ten times as long, and cannot tell
//! which closures share an upvalue. The types mirror `lobject.h` of Lua 5.1.5. No pointer is kept:
//! each check begins at a list that the state holds.

use std::collections::HashSet;
use std::ffi::{c_int, c_void};
use std::{ptr, slice};

use mlua::ffi;

use super::State;

/// The contents of a list of tables and functions, at one moment.
pub(crate) struct Snapshot {
    /// Where the list is kept.
    slot: c_int,
    /// Positions in the list.
    tables: Vec<usize>,
    /// For each upvalue, the position of one function that has it, and its number there.
    upvalues: Vec<(usize, usize)>,
    values: Vec<Plain>,
}

/// A type, and the bits of a number or an address.
type Plain = (c_int, u64);

#[repr(C)]
#[derive(Clone, Copy)]
union Payload {
    object: *const c_void,
    number: f64,
    truth: c_int,
}

/// `TValue`.
#[repr(C)]
#[derive(Clone, Copy)]
struct Tagged {
    payload: Payload,
    kind: c_int,
}

#[repr(C)]
struct Node {
    value: Tagged,
    key: Payload,
    key_kind: c_int,
    _next: *const Self,
}

#[repr(C)]
struct Table {
    _next: *const c_void,
    _kind_marks_flags: [u8; 3],
    nodes_log2: u8,
    metatable: *const Self,
    array: *const Tagged,
    nodes: *const Node,
    _last_free_and_gc_list: [*const c_void; 2],
    array_size: c_int,
}

/// `LClosure`, which has the same first fields as `CClosure`.
#[repr(C)]
struct Closure {
    _next: *const c_void,
    _kind_marks: [u8; 2],
    is_c: u8,
    upvalue_count: u8,
    _gc_list_globals_and_code: [*const c_void; 3],
    upvalues: [*const Upvalue; 0],
}

/// The first fields of `UpVal`.
#[repr(C)]
struct Upvalue {
    _next: *const c_void,
    _kind_marks: [u8; 2],
    value: *const Tagged,
}

/// A value of a state that is borrowed, so that nothing is changed or freed.
#[derive(Clone, Copy)]
struct Live<'a>(&'a Tagged);

impl State {
    /// Records the tables and functions of the list that is kept in `slot`. It must have been
    /// filled by appending, so that Lua has it as an array.
    pub(crate) fn snapshot(&mut self, slot: c_int) -> Snapshot {
        let (mut tables, mut upvalues, mut values) = (Vec::new(), Vec::new(), Vec::new());
        let mut known = HashSet::new();
        for (at, object) in self.list(slot).iter().map(Live).enumerate() {
            tables.extend(object.table().map(|_| at));
            for (number, value) in (0..).map_while(|it| Some((it, object.upvalue(it)?))) {
                upvalues.extend(known.insert(ptr::from_ref(value.0)).then_some((at, number)));
            }
        }
        let mut snapshot = Snapshot { slot, tables, upvalues, values: Vec::new() };
        self.visit(&snapshot, |value| {
            values.push(value);
            true
        });
        snapshot.values = values;
        snapshot
    }

    /// Whether they hold the same values as then, in the same order.
    pub(crate) fn is_unchanged(&mut self, snapshot: &Snapshot) -> bool {
        let mut values = snapshot.values.iter();
        self.visit(snapshot, |value| values.next() == Some(&value)) && values.next().is_none()
    }

    /// Calls `visit` with each value, until it returns false. Says whether it never did.
    #[inline]
    fn visit(&mut self, snapshot: &Snapshot, mut visit: impl FnMut(Plain) -> bool) -> bool {
        let objects = self.list(snapshot.slot);
        let of_upvalue = |&(at, number): &(usize, usize)| {
            Live(&objects[at]).upvalue(number).is_some_and(|it| visit(it.plain()))
        };
        snapshot.upvalues.iter().all(of_upvalue)
            && snapshot.tables.iter().all(|&at| Live(&objects[at]).visit_table(&mut visit))
    }

    fn list(&mut self, slot: c_int) -> &[Tagged] {
        // SAFETY: no Lua code is running, so the main frame has room, and nothing here allocates.
        // The registry keeps the table for as long as the state is borrowed.
        unsafe {
            ffi::lua_rawgeti_(self.main, ffi::LUA_REGISTRYINDEX, slot);
            assert_eq!(ffi::lua_type(self.main, -1), ffi::LUA_TTABLE, "a list is kept");
            let table = &*ffi::lua_topointer(self.main, -1).cast::<Table>();
            ffi::lua_settop(self.main, -2);
            table.array()
        }
    }
}

impl Snapshot {
    /// Its size in memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.tables) + size_of_val(&*self.upvalues) + size_of_val(&*self.values)
    }
}

impl Table {
    const fn array(&self) -> &[Tagged] {
        if self.array_size == 0 {
            return &[];
        }
        // SAFETY: only Lua makes tables, and its array has this size.
        unsafe { slice::from_raw_parts(self.array, self.array_size as usize) }
    }

    const fn nodes(&self) -> &[Node] {
        // SAFETY: likewise. A table without nodes points to an empty one.
        unsafe { slice::from_raw_parts(self.nodes, 1 << self.nodes_log2) }
    }
}

impl<'a> Live<'a> {
    #[inline]
    fn plain(self) -> Plain {
        let Tagged { payload, kind } = self.0;
        // SAFETY: each type reads the field that Lua has written for it.
        let bits = unsafe {
            match *kind {
                ffi::LUA_TNIL => 0,
                ffi::LUA_TBOOLEAN => payload.truth as u64,
                ffi::LUA_TNUMBER => payload.number.to_bits(),
                _ => payload.object.addr() as u64,
            }
        };
        (*kind, bits)
    }

    #[inline]
    fn table(self) -> Option<&'a Table> {
        // SAFETY: the value is a table, and is alive.
        (self.0.kind == ffi::LUA_TTABLE).then(|| unsafe { &*self.0.payload.object.cast() })
    }

    /// The value of an upvalue, if this is a function of Lua that has so many.
    #[inline]
    fn upvalue(self, number: usize) -> Option<Self> {
        if self.0.kind != ffi::LUA_TFUNCTION {
            return None;
        }
        // SAFETY: the value is a closure, and is alive. One of Lua is followed by pointers to its
        // upvalues, each of which points to its value.
        unsafe {
            let closure = self.0.payload.object.cast::<Closure>();
            ((*closure).is_c == 0 && number < usize::from((*closure).upvalue_count)).then(|| {
                let upvalues = (&raw const (*closure).upvalues).cast::<*const Upvalue>();
                Live(&*(**upvalues.add(number)).value)
            })
        }
    }

    /// Visits each key and value of a table, and as its end the metatable.
    #[inline]
    fn visit_table(self, visit: &mut impl FnMut(Plain) -> bool) -> bool {
        let Some(table) = self.table() else { return false };
        for (at, value) in table.array().iter().enumerate() {
            let key = (ffi::LUA_TNUMBER, ((at + 1) as f64).to_bits());
            if value.kind != ffi::LUA_TNIL && !(visit(key) && visit(Live(value).plain())) {
                return false;
            }
        }
        for node in table.nodes().iter().filter(|node| node.value.kind != ffi::LUA_TNIL) {
            let key = Tagged { payload: node.key, kind: node.key_kind };
            if !(visit(Live(&key).plain()) && visit(Live(&node.value).plain())) {
                return false;
            }
        }
        visit((ffi::LUA_TNONE, table.metatable.addr() as u64))
    }
}
