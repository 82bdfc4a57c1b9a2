//! A Lua state with what it keeps between runs: compiled scripts, and their globals.

use std::collections::HashMap;
use std::ffi::{CStr, c_int};
use std::fmt::Display;

use coracle_engine::Reply;

use crate::bridge::{Dump, Stack, State, Value};
use crate::budget::Budget;
use crate::convert::{error_reply, result_reply};
use crate::error::Result;
use crate::instances::Instances;
use crate::interpreter::{Call, Host};
use crate::kept::{FIRST_SCRIPT, GLOBALS, NEW_GLOBALS, NO_GLOBALS, NOTE_LINE, Name, SANDBOX};
use crate::library::{self, SCRIPT_NAME, check_caught};
use crate::planted::{Bug, planted};
use crate::receivers::uses_receiver_counts;
use crate::run::Run;
use crate::source::{Sha, code};

/// Size charged for a compiled script in addition to its text.
pub(crate) const COMPILED_EACH_BYTES: usize = 512;

pub(crate) struct Machine {
    pub(crate) state: State,
    pub(crate) budget: Budget,
    pub(crate) compiled_bytes: usize,
    compiled: HashMap<Sha, Compiled>,
    pub(crate) libraries: Instances,
    next_slot: c_int,
    /// The script that ran last, if the globals are still there. Only it refers to them.
    current: Option<(Sha, Compiled)>,
}

#[derive(Clone, Copy)]
pub(crate) struct Compiled {
    slot: c_int,
    /// The result of [`uses_receiver_counts`].
    uses_counts: bool,
}

impl Machine {
    pub(crate) fn new(budget: Budget) -> Self {
        let mut state = State::new();
        let installed = state.enter(None, |stack| {
            library::install(stack)?;
            stack.keep(SANDBOX)?;
            stack.push_kept(SANDBOX)?;
            stack.push_bytes(b"new_globals")?;
            stack.index()?;
            stack.keep(NEW_GLOBALS)?;
            stack.push_function(library::note_line, 0.0)?;
            stack.keep(NOTE_LINE)?;
            stack.push_table(0)?;
            stack.keep(NO_GLOBALS)?;
            Name::keep_all(stack)
        });
        installed.expect("the sandbox is valid, and memory has no limit yet");
        let ((compiled, libraries), next_slot) = (Default::default(), FIRST_SCRIPT);
        Self { state, budget, compiled_bytes: 0, compiled, libraries, next_slot, current: None }
    }

    /// The first of `count` unused slots. The limits on compiled bytes bound their number.
    pub(crate) const fn take_slots(&mut self, count: c_int) -> c_int {
        self.next_slot += count;
        self.next_slot - count
    }

    pub(crate) fn is_compiled(&self, sha: Sha) -> bool {
        self.compiled.contains_key(&sha)
    }

    /// Compiles a script unless that was done before.
    pub(crate) fn compiled(&mut self, sha: Sha, body: &[u8]) -> Result<Compiled> {
        if let Some(compiled) = self.compiled.get(&sha) {
            return Ok(*compiled);
        }
        let code = code(body);
        self.add(sha, code.len(), uses_receiver_counts(code), |it| it.compile(code, SCRIPT_NAME))
    }

    /// The bytecode of a script, and the result of [`uses_receiver_counts`].
    pub(crate) fn dump(&mut self, sha: Sha, body: &[u8]) -> Result<(Dump, bool)> {
        let Compiled { slot, uses_counts } = self.compiled(sha, body)?;
        self.state.enter(None, |stack| stack.push_kept(slot).map(|()| (stack.dump(), uses_counts)))
    }

    pub(crate) fn load(&mut self, sha: Sha, dump: &Dump, uses_counts: bool) -> Result<()> {
        if !self.is_compiled(sha) {
            self.add(sha, dump.bytes(), uses_counts, |stack| stack.load(dump))?;
        }
        Ok(())
    }

    pub(crate) fn run(&mut self, sha: Sha, call: Call<'_>, host: &mut dyn Host) -> Result<Reply> {
        let script = match self.current {
            Some((current, script)) if current == sha => script,
            _ => self.make_current(sha, call.body)?,
        };
        host.begin(script.uses_counts);
        let run = Run::new(&self.budget, host);
        let reply = self.state.enter(Some(&run), |stack| {
            stack.push_kept(GLOBALS)?;
            set_list(stack, run.budget, Name::Keys, call.keys)?;
            if !(planted(Bug::ArgvSurvivesRun) && call.args.is_empty()) {
                set_list(stack, run.budget, Name::Args, call.args)?;
            }
            execute(stack, &run, sha, script.slot)
        });
        // The state is used again after a host has ended the run, so this follows errors too.
        if run.has_spoiled_views.get() && !planted(Bug::ViewSurvivesRawset) {
            self.drop_globals();
        }
        reply
    }

    /// Frees all that runs have made, also the last `KEYS` and `ARGV`.
    pub(crate) fn collect(&mut self) {
        self.drop_globals();
        self.state.collect();
    }

    /// Gives the globals to a script, and makes them if there are none.
    fn make_current(&mut self, sha: Sha, body: &[u8]) -> Result<Compiled> {
        let script = self.compiled(sha, body)?;
        let former = self.current.take();
        self.state.enter(None, |stack| {
            match former {
                Some((_, former)) => take_globals(stack, former)?,
                None => {
                    stack.push_kept(NEW_GLOBALS)?;
                    stack.call(0)?;
                    stack.keep(GLOBALS)?;
                }
            }
            stack.push_kept(GLOBALS)?;
            stack.take(|globals| {
                let Value::Table(globals) = globals else { unreachable!("globals are a table") };
                stack.push_kept(script.slot)?;
                Name::Globals.push(stack)?;
                stack.look_up(globals);
                stack.set_globals();
                Ok(())
            })
        })?;
        self.current = Some((sha, script));
        Ok(script)
    }

    fn drop_globals(&mut self) {
        let Some((_, script)) = self.current.take() else { return };
        // The run is over, whatever it has left of its memory.
        self.state.heap().lift_limit();
        let dropped = self.state.enter(None, |stack| {
            take_globals(stack, script)?;
            stack.push_boolean(false)?;
            stack.keep(GLOBALS)
        });
        dropped.expect("this allocates nothing that could be refused");
    }

    /// Keeps the function that `push` makes of `bytes` of text or bytecode.
    fn add(
        &mut self,
        sha: Sha,
        bytes: usize,
        uses_counts: bool,
        push: impl FnOnce(&Stack<'_>) -> Result<()>,
    ) -> Result<Compiled> {
        let compiled = Compiled { slot: self.take_slots(1), uses_counts };
        self.state.enter(None, |stack| push(stack).and_then(|()| stack.keep(compiled.slot)))?;
        self.compiled.insert(sha, compiled);
        self.compiled_bytes += COMPILED_EACH_BYTES + bytes;
        Ok(compiled)
    }
}

/// Puts `KEYS` or `ARGV` into the globals, which are on top.
fn set_list(stack: &Stack<'_>, budget: &Budget, name: Name, items: &[&[u8]]) -> Result<()> {
    name.push(stack)?;
    push_strings(stack, budget, items)?;
    stack.set()
}

#[inline(always)]
pub(crate) fn push_strings(stack: &Stack<'_>, budget: &Budget, items: &[&[u8]]) -> Result<()> {
    // Lua hashes at most 32 bytes of a string, so it may compare each with all before it.
    stack.push_list(items.len(), items, |item| {
        budget.step()?;
        stack.push_bytes(item)
    })
}

fn execute(stack: &Stack<'_>, run: &Run<'_>, sha: Sha, script: c_int) -> Result<Reply> {
    stack.push_kept(NOTE_LINE)?;
    stack.push_kept(script)?;
    let is_ok = stack.call_with_handler(0).is_ok();
    finish(stack, run, is_ok, &sha, SCRIPT_NAME)
}

/// Converts the result or the error of a call. An error names its `script` and `chunk`.
#[inline(always)]
pub(crate) fn finish(
    stack: &Stack<'_>,
    run: &Run<'_>,
    is_ok: bool,
    script: &dyn Display,
    chunk: &CStr,
) -> Result<Reply> {
    stack.take(|result| {
        if is_ok {
            run.budget.check()?;
            result_reply(stack, run, result)
        } else {
            check_caught(result, run)?;
            error_reply(stack, result, script, chunk, run.error_line.get())
        }
    })
}

fn take_globals(stack: &Stack<'_>, script: Compiled) -> Result<()> {
    stack.push_kept(script.slot)?;
    stack.push_kept(NO_GLOBALS)?;
    stack.set_globals();
    Ok(())
}
