//! The Lua state for scripts, with those that it has compiled.

use std::collections::HashMap;
use std::ffi::{CStr, c_int};
use std::fmt::Display;

use coracle_engine::Reply;

use crate::bridge::{Dump, Stack, State};
use crate::budget::Budget;
use crate::convert::{error_reply, result_reply};
use crate::error::Result;
use crate::interpreter::{Call, Host};
use crate::kept::{FIRST_SCRIPT, GLOBALS, NOTE_LINE, Name, VIEW_OF_GLOBALS};
use crate::library::{self, SCRIPT_NAME};
use crate::planted::{Bug, planted};
use crate::receivers::uses_receiver_counts;
use crate::run::Run;
use crate::source::{Sha, code};

/// Size charged for a compiled script in addition to its text.
pub(crate) const COMPILED_EACH_BYTES: usize = 512;

pub(crate) struct Machine {
    pub(crate) state: State,
    pub(crate) compiled_bytes: usize,
    compiled: HashMap<Sha, Compiled>,
    /// The script that ran last, which saves looking it up.
    last: Option<(Sha, Compiled)>,
}

#[derive(Clone, Copy)]
pub(crate) struct Compiled {
    slot: c_int,
    /// The result of [`uses_receiver_counts`].
    uses_counts: bool,
    /// None of its strings is longer.
    longest_bytes: usize,
}

impl Machine {
    pub(crate) fn new() -> Self {
        let mut state = State::new();
        let installed = state.enter(None, |stack| library::install(stack, |_| Ok(())));
        installed.expect("the sandbox is valid, and memory has no limit yet");
        Self { state, compiled_bytes: 0, compiled: HashMap::new(), last: None }
    }

    pub(crate) fn is_compiled(&self, sha: Sha) -> bool {
        self.compiled.contains_key(&sha)
    }

    /// Compiles a script unless that was done before.
    pub(crate) fn compiled(&mut self, budget: &Budget, sha: Sha, body: &[u8]) -> Result<Compiled> {
        if let Some(compiled) = self.compiled.get(&sha) {
            return Ok(*compiled);
        }
        let code = code(body);
        self.add(sha, code.len(), uses_receiver_counts(code), |stack| {
            stack.compile(code, SCRIPT_NAME, &|| budget.check())
        })
    }

    /// The bytecode of a script, and the result of [`uses_receiver_counts`].
    pub(crate) fn dump(&mut self, budget: &Budget, sha: Sha, body: &[u8]) -> Result<(Dump, bool)> {
        let Compiled { slot, uses_counts, .. } = self.compiled(budget, sha, body)?;
        self.state.enter(None, |stack| stack.push_kept(slot).map(|()| (stack.dump(), uses_counts)))
    }

    pub(crate) fn load(&mut self, sha: Sha, dump: &Dump, uses_counts: bool) -> Result<()> {
        if !self.is_compiled(sha) {
            self.add(sha, dump.bytes(), uses_counts, |stack| stack.load(dump))?;
        }
        Ok(())
    }

    pub(crate) fn run(
        &mut self,
        budget: &Budget,
        sha: Sha,
        call: Call<'_>,
        host: &mut dyn Host,
    ) -> Result<Reply> {
        let script = match self.last {
            Some((last, script)) if last == sha => script,
            _ => self.compiled(budget, sha, call.body)?,
        };
        self.last = Some((sha, script));
        host.begin(script.uses_counts);
        let run = Run::new(budget, host);
        let reply = self.state.enter(Some(&run), |stack| {
            stack.note_block(script.longest_bytes);
            stack.push_kept(GLOBALS)?;
            set_list(stack, run.budget, Name::Keys, call.keys)?;
            if !(planted(Bug::ArgvSurvivesRun) && call.args.is_empty()) {
                set_list(stack, run.budget, Name::Args, call.args)?;
            }
            execute(stack, &run, sha, script.slot)
        });
        // The state is used again after a host has ended the run, so this follows errors too.
        if !planted(Bug::ViewSurvivesRawset) {
            self.state.roll_back();
        }
        reply
    }

    /// Frees all that runs have made, also the last `KEYS` and `ARGV`. It comes between runs.
    pub(crate) fn collect(&mut self) {
        let cleared = self.state.enter(None, |stack| {
            stack.push_kept(GLOBALS)?;
            [Name::Keys, Name::Args].into_iter().try_for_each(|name| {
                name.push(stack)?;
                stack.push_boolean(false)?;
                stack.set()
            })
        });
        cleared.expect("memory has no limit between runs");
        self.state.collect();
    }

    /// Keeps the function that `push` makes of `bytes` of text or bytecode.
    fn add(
        &mut self,
        sha: Sha,
        bytes: usize,
        uses_counts: bool,
        push: impl FnOnce(&Stack<'_>) -> Result<()>,
    ) -> Result<Compiled> {
        // The limit on compiled bytes bounds their number.
        let slot = FIRST_SCRIPT + self.compiled.len() as c_int;
        self.state.enter(None, |stack| {
            push(stack)?;
            stack.push_kept(VIEW_OF_GLOBALS)?;
            stack.set_globals();
            stack.keep(slot)
        })?;
        // Lua has read each string into a buffer.
        let longest_bytes = self.state.heap().largest_bytes().min(bytes);
        let compiled = Compiled { slot, uses_counts, longest_bytes };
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
    run.budget.check()?;
    stack.take(|result| match is_ok {
        true => result_reply(stack, run, result),
        false => error_reply(stack, result, script, chunk, run.error_line.get()),
    })
}
