//! The libraries of functions in a Lua state (`docs/internals/lua.md`).
//!
//! The top level of a library runs once in each state. That is sound only while its variables keep
//! their values, so a call that changes one is stopped, and the library is dropped.

use std::collections::HashMap;
use std::ffi::c_int;

use coracle_engine::Reply;

use crate::bridge::{Dump, Snapshot, Stack, Table, Value};
use crate::convert::{cut, error_text};
use crate::error::{Error, Result};
use crate::functions::{Function, FunctionFlags, Registered};
use crate::interpreter::{Call, Host, LogLevel};
use crate::kept::{NOTE_LINE, RENEW_GLOBALS, RUN_TOP_LEVEL, SANDBOX};
use crate::library::{LIBRARY_NAME, check_caught};
use crate::machine::{COMPILED_EACH_BYTES, Machine, finish, push_strings};
use crate::planted::{Bug, planted};
use crate::receivers::uses_receiver_counts;
use crate::run::Run;
use crate::source::{Sha, code};

const CHANGED: &str = "the function has changed a variable or table of its library's top level, \
    which Coracle does not keep between calls; declare it inside the function, or store it in a \
    key";

/// The libraries that a state has compiled.
#[derive(Default)]
pub(crate) struct Instances {
    all: HashMap<Sha, Instance>,
    /// Whether `functions.lua` has run. Most states never need it.
    is_installed: bool,
    /// What they have taken of memory, also those that are dropped.
    pub(crate) bytes: usize,
}

/// It keeps its chunk in `slot`, and the results of its top level in the slots behind that.
struct Instance {
    slot: c_int,
    /// The result of [`uses_receiver_counts`].
    uses_counts: bool,
    /// `None` until its top level has run.
    state: Option<Snapshot>,
}

/// The results of `run_top_level` in `functions.lua`, by their positions. The fourth keeps the
/// values of the snapshot alive.
const CALLBACKS: c_int = 1;
const DETAILS: c_int = 2;
const OBJECTS: c_int = 3;
const RESULTS: c_int = 4;

/// The host of a top level that has run before, at `FUNCTION LOAD`.
struct Silent;

impl Host for Silent {
    fn call(&mut self, _: &[&[u8]]) -> Reply {
        unreachable!("a top level has no `redis.call`")
    }

    fn log(&mut self, _: LogLevel, _: &str) {}

    fn seed(&self) -> u64 {
        0
    }
}

impl Machine {
    pub(crate) fn has_library(&self, sha: Sha) -> bool {
        self.libraries.all.contains_key(&sha)
    }

    /// Compiles a library unless that was done before.
    pub(crate) fn compile_library(&mut self, sha: Sha, source: &[u8]) -> Result<()> {
        if self.has_library(sha) {
            return Ok(());
        }
        let code = code(source);
        self.add_library(sha, uses_receiver_counts(code), |it| it.compile(code, LIBRARY_NAME))
    }

    /// The bytecode of a library, and the result of [`uses_receiver_counts`].
    pub(crate) fn dump_library(&mut self, sha: Sha, source: &[u8]) -> Result<(Dump, bool)> {
        self.compile_library(sha, source)?;
        let Instance { slot, uses_counts, .. } = self.libraries.all[&sha];
        self.state.enter(None, |stack| stack.push_kept(slot).map(|()| (stack.dump(), uses_counts)))
    }

    pub(crate) fn load_library(&mut self, sha: Sha, dump: &Dump, uses_counts: bool) -> Result<()> {
        match self.has_library(sha) {
            true => Ok(()),
            false => self.add_library(sha, uses_counts, |stack| stack.load(dump)),
        }
    }

    /// Runs the top level of a library, and returns what it has registered.
    pub(crate) fn describe(
        &mut self,
        sha: Sha,
        source: &[u8],
        host: &mut dyn Host,
    ) -> Result<Vec<Registered>> {
        let slot = self.instantiate(sha, source, host)?;
        let budget = &self.budget;
        self.state.enter(None, |stack| {
            with_kept(stack, slot + DETAILS, |details| {
                let mut bytes = 0;
                let read = |position| {
                    let it = stack.element(details, position, |it| registered(stack, table(it)))?;
                    // Any number of functions can share one long description.
                    bytes += it.name.len() + it.description.as_ref().map_or(0, Vec::len);
                    budget.check_size(bytes).map(|()| it)
                };
                (1..=stack.length(details)).map(read).collect()
            })
        })
    }

    /// `call` has the source of the library.
    pub(crate) fn call_function(
        &mut self,
        function: Function<'_>,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply> {
        let sha = function.library;
        let Some(Instance { slot, uses_counts, state: Some(state) }) = self.libraries.all.get(&sha)
        else {
            self.instantiate(sha, call.body, &mut Silent)?;
            return self.call_function(function, call, host);
        };
        host.begin(*uses_counts);
        let run = Run::new(&self.budget, host);
        let reply = self.state.enter(Some(&run), |stack| {
            with_kept(stack, slot + CALLBACKS, |callbacks| {
                stack.push_kept(NOTE_LINE)?;
                stack.push_count(function.position + 1)?;
                stack.look_up(callbacks);
                push_strings(stack, run.budget, call.keys)?;
                push_strings(stack, run.budget, call.args)?;
                let is_ok = stack.call_with_handler(2).is_ok();
                finish(stack, &run, is_ok, &function.name, LIBRARY_NAME)
            })
        });
        // The state is used again after a host has ended the run, so this follows errors too.
        let is_unchanged = self.state.is_unchanged(state) || planted(Bug::LibraryKeepsState);
        if run.has_spoiled_views.get() {
            self.renew_function_globals();
        }
        if is_unchanged {
            return reply;
        }
        self.libraries.all.remove(&sha);
        reply.and_then(|_| Err(self.budget.refuse(CHANGED)))
    }

    /// Keeps the chunk that `push` makes.
    fn add_library(
        &mut self,
        sha: Sha,
        uses_counts: bool,
        push: impl FnOnce(&Stack<'_>) -> Result<()>,
    ) -> Result<()> {
        let (slot, before) = (self.take_slots(1 + RESULTS), self.state.heap().used());
        self.state.enter(None, |stack| push(stack).and_then(|()| stack.keep(slot)))?;
        self.libraries.all.insert(sha, Instance { slot, uses_counts, state: None });
        self.libraries.bytes +=
            COMPILED_EACH_BYTES + self.state.heap().used().saturating_sub(before);
        Ok(())
    }

    /// Runs the top level of a library, and returns its slot. Every error stops the run, because
    /// all libraries then have the globals of a top level.
    #[cold]
    fn instantiate(&mut self, sha: Sha, source: &[u8], host: &mut dyn Host) -> Result<c_int> {
        self.compile_library(sha, source)?;
        let (slot, before) = (self.libraries.all[&sha].slot, self.state.heap().used());
        let is_installed = std::mem::replace(&mut self.libraries.is_installed, true);
        let run = Run::new(&self.budget, host);
        self.state.enter(Some(&run), |stack| {
            if !is_installed {
                install(stack)?;
            }
            stack.push_kept(RUN_TOP_LEVEL)?;
            stack.push_kept(slot)?;
            let is_ok = stack.call(1).is_ok();
            stack.take(|result| {
                if !is_ok {
                    check_caught(result, &run)?;
                    return Err(run.budget.refuse(cut(&error_text(stack, result)?)));
                }
                (1..=RESULTS).try_for_each(|at| keep_element(stack, table(result), at, slot + at))
            })
        })?;
        let state = self.state.snapshot(slot + OBJECTS);
        self.libraries.bytes += state.bytes() + self.state.heap().used().saturating_sub(before);
        self.libraries.all.get_mut(&sha).expect("it was just compiled").state = Some(state);
        Ok(slot)
    }

    fn renew_function_globals(&mut self) {
        // The run is over, whatever it has left of its memory.
        self.state.heap().lift_limit();
        let renewed = self
            .state
            .enter(None, |stack| stack.push_kept(RENEW_GLOBALS).and_then(|()| stack.call(0)));
        renewed.expect("this allocates nothing that could be refused");
    }
}

/// Runs `functions.lua`, and keeps its results.
fn install(stack: &Stack<'_>) -> Result<()> {
    stack.compile(include_bytes!("functions.lua"), c"@sandbox")?;
    stack.push_kept(SANDBOX)?;
    stack.push_table(0)?;
    for (bit, name) in FunctionFlags::NAMES.into_iter().enumerate() {
        stack.set_field(name, || stack.push_count(1 << bit))?;
    }
    stack.call(2)?;
    stack.take(|results| {
        keep_element(stack, table(results), 1, RUN_TOP_LEVEL)?;
        keep_element(stack, table(results), 2, RENEW_GLOBALS)
    })
}

fn registered(stack: &Stack<'_>, details: Table<'_>) -> Result<Registered> {
    let text = |at| stack.element(details, at, |it| Ok(stack.to_text(it)?.map(Vec::from)));
    let name = text(1)?.and_then(|name| String::from_utf8(name).ok());
    let flags = stack.element(details, 2, |it| Ok(it.number()))?;
    let (name, flags) = name.zip(flags).ok_or_else(|| Error::runtime("a function has no name"))?;
    Ok(Registered { name, flags: FunctionFlags(flags as u8), description: text(3)? })
}

fn keep_element(stack: &Stack<'_>, list: Table<'_>, position: c_int, slot: c_int) -> Result<()> {
    stack.push_number(position.into())?;
    stack.look_up(list);
    stack.keep(slot)
}

#[inline]
fn with_kept<T>(
    stack: &Stack<'_>,
    slot: c_int,
    then: impl FnOnce(Table<'_>) -> Result<T>,
) -> Result<T> {
    stack.push_kept(slot)?;
    stack.take(|list| then(table(list)))
}

fn table(value: Value<'_>) -> Table<'_> {
    let Value::Table(table) = value else { unreachable!("`functions.lua` makes a table here") };
    table
}
