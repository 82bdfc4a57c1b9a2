//! `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT` (Redis, "Scripting with Lua").

use std::sync::Arc;

use coracle_engine::Reply;
use coracle_engine::command::{self, Command, CommandId, Script, Selection, Spec};
use coracle_script::{Flags, SCRIPT_BYTES_MAX, Sha};

use super::Scripts;
use super::arguments::{NO_CLUSTER, WRITE_FLAG, key_count};
use super::cache::Origin;
use super::function_calls::{self, is_function_call};
use super::running::Kind;
use crate::access::Caller;
use crate::admin::{help, misuse};
use crate::call::Call;
use crate::failure::Failure;
use crate::mutex::lock;

const HELP: &[&str] = &[
    "SCRIPT <subcommand> [<arg> ...]. Subcommands are:",
    "EXISTS <sha1> [<sha1> ...]",
    "    Return for each script whether it is cached.",
    "FLUSH [ASYNC|SYNC]",
    "    Empty the script caches of all nodes.",
    "KILL",
    "    Stop the scripts that run on this node, and drop their writes.",
    "LOAD <script>",
    "    Compile a script and cache it on all nodes, without running it.",
    "HELP",
    "    Print this help.",
];

/// Stands for the text of a script that is not cached. Lua does not compile it.
const UNKNOWN: &[u8] = b"\0";

/// The connection's next action for `SCRIPT`.
pub(crate) enum Action {
    /// Send this reply.
    Answer(Reply),
    /// Have a worker compile and cache this script; the worker answers.
    Load(Box<[u8]>),
    /// Empty the caches of the other nodes too, and answer `OK`.
    FlushOthers,
}

/// Builds the command that runs a script for `caller`. `args[1]` is its source or a reference to
/// it, also for `EVALSHA`.
pub(crate) fn decode(caller: Caller, spec: &Spec, args: &[&[u8]]) -> Result<Command, Failure> {
    parse(caller, spec, args)?.command(caller.selection, caller.user.0).map_err(Failure::Limit)
}

/// As [`decode`], in a transaction. Only a limit is an error; any other becomes the script's reply.
pub(crate) fn decode_queued(
    caller: Caller,
    spec: &Spec,
    args: &[&[u8]],
) -> Result<Command, Failure> {
    if is_function_call(spec) {
        return function_calls::measure(caller, args);
    }
    match parse(caller, spec, args) {
        Ok(script) => script.command(caller.selection, caller.user.0).map_err(Failure::Limit),
        Err(Reply::Error(text)) if args[1].len() <= SCRIPT_BYTES_MAX => {
            Ok(command::fixed_error(&text))
        }
        Err(limit) => Err(Failure::Limit(limit)),
    }
}

/// The arguments with which to queue a command that [`Scripts::resolve`] has refused.
pub(crate) fn unresolved<'a>(spec: &Spec, args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut args = args.to_vec();
    if let Some(name) = args.get_mut(1).filter(|_| is_by_digest(spec)) {
        *name = UNKNOWN;
    }
    args
}

fn is_by_digest(spec: &Spec) -> bool {
    matches!(spec.id, CommandId::EvalSha | CommandId::EvalShaRo)
}

fn parse<'a>(caller: Caller, spec: &Spec, args: &[&'a [u8]]) -> Result<Script<'a>, Reply> {
    assert!(!is_function_call(spec), "the name of a function is not run as a script");
    let (keys, rest) = args[3..].split_at(key_count(args)?);
    if is_by_digest(spec) && args[1] == UNKNOWN {
        return Err(no_script());
    }
    let flags = Flags::of(args[1])?;
    let is_read_only = matches!(spec.id, CommandId::EvalRo | CommandId::EvalShaRo);
    if flags.no_cluster && caller.selection == Selection::CLUSTER {
        return Err(Reply::error(NO_CLUSTER));
    }
    if is_read_only && flags.is_declared && !flags.no_writes {
        return Err(Reply::error(WRITE_FLAG));
    }
    let is_read_only = is_read_only || flags.no_writes;
    Ok(Script { body: args[1], keys: keys.to_vec(), args: rest.to_vec(), is_read_only })
}

pub(super) fn no_script() -> Reply {
    Reply::error("NOSCRIPT No matching script. Please use EVAL.")
}

impl Scripts {
    /// The digest and the cached text for `EVALSHA`. `EVAL` has its own, which is cached here and
    /// now: the next command of the pipeline may name it.
    pub(crate) fn resolve(&self, spec: &Spec, args: &[&[u8]]) -> Result<(Sha, Arc<[u8]>), Failure> {
        key_count(args)?;
        if !is_by_digest(spec) {
            let is_long = args[1].len() > SCRIPT_BYTES_MAX;
            return self.cache(args[1]).map_err(if is_long {
                Failure::Limit
            } else {
                Failure::from
            });
        }
        let cached = |sha| Some((sha, lock(&self.cache).get(sha)?));
        Sha::parse(args[1]).and_then(cached).ok_or_else(|| no_script().into())
    }

    /// Caches a script without compiling it.
    pub(crate) fn keep(&self, body: &[u8]) -> Result<Sha, Reply> {
        self.cache(body).map(|(sha, _)| sha)
    }

    fn cache(&self, body: &[u8]) -> Result<(Sha, Arc<[u8]>), Reply> {
        Flags::of(body)?;
        let sha = Sha::of(body);
        Ok((sha, lock(&self.cache).insert(sha, body, Origin::Eval)))
    }

    /// Executes `SCRIPT`.
    pub(crate) fn manage(&self, call: &Call<'_>) -> Action {
        let rest = call.rest();
        let is_mode =
            |mode: &[u8]| mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async");
        Action::Answer(match (call.id, rest) {
            (CommandId::ScriptLoad, [body]) => return self.load(body),
            (CommandId::ScriptExists, [_, ..]) => {
                Reply::Array(rest.iter().map(|sha| self.exists(sha)).collect())
            }
            (CommandId::ScriptFlush, [] | [_]) if rest.iter().copied().all(is_mode) => {
                self.flush();
                return Action::FlushOthers;
            }
            (CommandId::ScriptFlush, _) => {
                Reply::error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
            }
            (CommandId::ScriptKill, []) => self.kill(Kind::Script),
            (CommandId::ScriptHelp, []) => help(HELP),
            (CommandId::ScriptDebug, _) => {
                Reply::error("ERR SCRIPT DEBUG is not supported by Coracle")
            }
            _ => misuse(call),
        })
    }

    /// Stops all scripts or all functions of this node.
    pub(super) fn kill(&self, kind: Kind) -> Reply {
        let on_workers = self.workers.iter().filter_map(|worker| worker.kill(kind));
        let found: Vec<_> = self.kills.kill(kind).chain(on_workers).collect();
        let other = if kind == Kind::Script { "FUNCTION" } else { "SCRIPT" };
        match () {
            () if found.contains(&kind) => Reply::OK,
            () if found.is_empty() => Reply::error("NOTBUSY No scripts in execution right now."),
            () => Reply::Error(format!(
                "BUSY Redis is busy running a script. You can only call {other} KILL or SHUTDOWN \
                 NOSAVE."
            )),
        }
    }

    fn load(&self, body: &[u8]) -> Action {
        if let Err(refusal) = Flags::of(body) {
            return Action::Answer(refusal);
        }
        let sha = Sha::of(body);
        let mut cache = lock(&self.cache);
        if cache.origin(sha) == Some(Origin::Load) {
            cache.insert(sha, body, Origin::Load);
            return Action::Answer(sha.reply());
        }
        drop(cache);
        Action::Load(body.into())
    }

    fn exists(&self, sha: &[u8]) -> Reply {
        let origin = Sha::parse(sha).and_then(|sha| lock(&self.cache).origin(sha));
        Reply::Integer(i64::from(origin.is_some()))
    }

    /// Empties the cache of this node.
    pub(crate) fn flush(&self) {
        let old = lock(&self.cache).take();
        drop(old);
    }
}
