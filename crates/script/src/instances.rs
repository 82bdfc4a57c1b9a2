//! A library of functions in a Lua state of its own (`docs/internals/lua.md`).
//!
//! Its top level runs once. That is sound only while its variables keep their values, so whatever a
//! call writes to them is undone, and a call that has left one changed is stopped.

use std::fmt;
use std::time::{Duration, Instant};

use coracle_engine::Reply;

use crate::bridge::{Stack, State, Table};
use crate::budget::{Budget, Outcome};
use crate::convert::{cut, error_text};
use crate::error::{Error, Result};
use crate::functions::{Function, FunctionFlags, Registered};
use crate::interpreter::{Call, Host};
use crate::kept::{LIBRARY, NOTE_LINE, RUN_TOP_LEVEL};
use crate::library::{self, LIBRARY_NAME, keep_element, table};
use crate::machine::{finish, push_strings};
use crate::planted::{Bug, planted};
use crate::receivers::uses_receiver_counts;
use crate::run::Run;
use crate::source::code;

const CHANGED: &str = "the function has changed a variable or table of its library's top level, \
    which Coracle does not keep between calls; declare it inside the function, or store it in a \
    key";

/// The results of a top level, by their positions in the list of `functions.lua`.
const CALLBACKS: usize = 1;
const DETAILS: usize = 2;

/// A library whose top level has run. It can be sent to the interpreter of another thread.
pub struct Library {
    state: State,
    /// The result of [`uses_receiver_counts`].
    uses_counts: bool,
    /// See [`Stack::note_block`].
    largest_bytes: usize,
}

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Library").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

impl Library {
    /// The memory of its Lua state, without the garbage of calls.
    pub fn bytes(&self) -> usize {
        self.state.heap().resident.get()
    }

    /// Compiles a library, and gives its top level at most `time`. Also returns what that
    /// registers.
    pub(crate) fn load(
        budget: &mut Budget,
        source: &[u8],
        time: Duration,
        host: &mut dyn Host,
    ) -> Outcome<(Self, Vec<Registered>)> {
        let (mut state, code) = (State::new(), code(source));
        let installed = state.enter(None, |stack| library::install(stack, |it| install(stack, it)));
        installed.expect("the sandbox is valid, and memory has no limit yet");
        let (dump, longest_bytes) = step(&mut state, budget, |state, budget| {
            let compile = |it: &Stack<'_>| it.compile(code, LIBRARY_NAME, &|| budget.check());
            state.enter(None, |stack| compile(stack).map(|()| stack.dump()))?.with_barriers()
        })?;
        step(&mut state, budget, |state, _| {
            state.enter(None, |stack| stack.load(&dump).and_then(|()| stack.keep(LIBRARY)))
        })?;
        let limits = budget.limits;
        budget.limits.time = limits.time.min(time);
        let ran = step(&mut state, budget, |state, budget| {
            let run = Run::new(budget, host);
            state.enter(Some(&run), |stack| {
                stack.note_block(longest_bytes);
                run_top_level(stack, &run)
            })
        });
        budget.limits = limits;
        let (functions, largest_bytes) = ran?;
        shrink(&mut state);
        state.heap().resident.set(state.heap().used());
        let (uses_counts, largest_bytes) =
            (uses_receiver_counts(code), largest_bytes.max(longest_bytes));
        Ok((Self { state, uses_counts, largest_bytes }, functions))
    }

    /// However the call ends, the library is afterwards as it was before.
    pub(crate) fn call(
        &mut self,
        budget: &mut Budget,
        function: Function<'_>,
        call: Call<'_>,
        host: &mut dyn Host,
        slack_bytes: usize,
    ) -> Outcome<Reply> {
        let before = self.state.heap().used();
        budget.begin(self.state.heap(), call.started);
        host.begin(self.uses_counts);
        let run = Run::new(budget, host);
        let mut reply = self.state.enter(Some(&run), |stack| {
            run.budget.check()?;
            stack.note_block(self.largest_bytes);
            stack.push_kept(LIBRARY)?;
            stack.take(|callbacks| {
                stack.push_kept(NOTE_LINE)?;
                stack.push_count(function.position + 1)?;
                stack.look_up(table(callbacks));
                push_strings(stack, run.budget, call.keys)?;
                push_strings(stack, run.budget, call.args)?;
                let is_ok = stack.call_with_handler(2).is_ok();
                finish(stack, &run, is_ok, &function.name, LIBRARY_NAME)
            })
        });
        let has_changed = !planted(Bug::LibraryKeepsState) && self.state.roll_back();
        if has_changed && reply.is_ok() {
            reply = Err(budget.refuse(CHANGED));
        }
        let outcome = budget.end(self.state.heap(), reply);
        self.collect(before, slack_bytes);
        outcome
    }

    /// Keeps the garbage near the size of the library, with work in proportion to what the last
    /// call has added to the bytes from `before` it. Lua alone falls behind after large
    /// allocations.
    fn collect(&mut self, before: usize, slack_bytes: usize) {
        let (used, resident) = (self.state.heap().used(), self.bytes());
        match used.saturating_sub(before) {
            _ if used <= 2 * resident + slack_bytes => {}
            added if added > resident => shrink(&mut self.state),
            added => self.state.collect_for(2 * added),
        }
    }
}

/// One step of loading, with limits of its own.
fn step<T>(
    state: &mut State,
    budget: &mut Budget,
    act: impl FnOnce(&mut State, &Budget) -> Result<T>,
) -> Outcome<T> {
    state.collect();
    budget.begin(state.heap(), Instant::now());
    let result = act(state, budget);
    budget.end(state.heap(), result)
}

/// Each collection only halves Lua's stack, its table of strings and its buffer.
fn shrink(state: &mut State) {
    loop {
        let before = state.heap().used();
        state.collect();
        if state.heap().used() >= before - before / 16 {
            return;
        }
    }
}

/// Runs `functions.lua` on the results of `sandbox.lua`, and keeps its own.
fn install(stack: &Stack<'_>, sandbox: Table<'_>) -> Result<()> {
    stack.compile(include_bytes!("functions.lua"), c"@sandbox", &|| Ok(()))?;
    stack.push_count(4)?;
    stack.look_up(sandbox);
    stack.push_table(0)?;
    for (bit, name) in FunctionFlags::NAMES.into_iter().enumerate() {
        stack.set_field(name, || stack.push_count(1 << bit))?;
    }
    stack.push_barrier()?;
    stack.call(3)?;
    stack.keep(RUN_TOP_LEVEL)
}

/// Returns what it has registered, and the result of protecting all that those functions can reach.
fn run_top_level(stack: &Stack<'_>, run: &Run<'_>) -> Result<(Vec<Registered>, usize)> {
    stack.push_kept(RUN_TOP_LEVEL)?;
    stack.push_kept(LIBRARY)?;
    let is_ok = stack.call(1).is_ok();
    stack.take(|result| {
        if !is_ok {
            return Err(run.budget.refuse(cut(&error_text(stack, result)?)));
        }
        let results = table(result);
        keep_element(stack, results, CALLBACKS, LIBRARY)?;
        let functions =
            stack.element(results, DETAILS, |it| read_details(stack, run, table(it)))?;
        Ok((functions, stack.element(results, CALLBACKS, |it| Ok(stack.protect(table(it))))?))
    })
}

fn read_details(stack: &Stack<'_>, run: &Run<'_>, details: Table<'_>) -> Result<Vec<Registered>> {
    let mut bytes = 0;
    let read = |position| {
        let it = stack.element(details, position, |it| registered(stack, table(it)))?;
        // Any number of functions can share one long description.
        bytes += it.name.len() + it.description.as_ref().map_or(0, Vec::len);
        run.budget.check_size(bytes).map(|()| it)
    };
    (1..=stack.length(details)).map(read).collect()
}

fn registered(stack: &Stack<'_>, details: Table<'_>) -> Result<Registered> {
    let text = |at| stack.element(details, at, |it| Ok(stack.to_text(it)?.map(Vec::from)));
    let name = text(1)?.and_then(|name| String::from_utf8(name).ok());
    let flags = stack.element(details, 2, |it| Ok(it.number()))?;
    let (name, flags) = name.zip(flags).ok_or_else(|| Error::runtime("a function has no name"))?;
    Ok(Registered { name, flags: FunctionFlags(flags as u8), description: text(3)? })
}
