//! Executes a command on a coordinator's copies of its keys, with the handlers that buckets use.
//! What differs afterwards becomes the changes of a transaction. Time stands still meanwhile.

use std::fmt;

use ahash::RandomState;
use coracle_raft::Payload;

use crate::command::encoding::{CommandView, Op};
use crate::command::{
    Access, Command, CommandId, Scope, Script, Selection, decode_in, lookup, unknown_command,
    wrong_arity,
};
use crate::execute::copies::{BYTES_MAX, Copies, WRITTEN};
use crate::execute::fetch::Found;
use crate::execute::keys::Items;
use crate::execute::log_command::LogCommand;
use crate::execute::lookups::KeyLookups;
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::execute::{REPLY_BYTES_MAX, dispatch, version};
use crate::store::LogClock;
use crate::values::cache::Cache;
use crate::values::located::Fetched;
use crate::{Database, FeatureLevel, Reply, WallMillis};

/// Runs a script on its keys. With `Err`, which is the reply, the whole command writes nothing.
pub type ScriptRunner<'a> = dyn FnMut(Script<'_>, &mut Workspace) -> Result<Reply, Reply> + 'a;

/// The result of a command. It is valid if the keys are still as they were fetched.
#[derive(Debug)]
pub(crate) struct Evaluation {
    pub(crate) reply: Reply,
    /// At most one for each key, see [`crate::command::two_phase`].
    pub(crate) changes: Vec<Command>,
    /// The reply holds even if the keys were never all as fetched at the same time.
    pub(crate) is_certain: bool,
    pub(crate) lookups: KeyLookups,
}

/// The keys of a script.
pub struct Workspace {
    copies: Copies,
    clock: LogClock,
    /// Keeps nothing: all values are in memory.
    cache: Cache,
    /// The script that runs must not write.
    is_read_only: bool,
    /// On whose behalf that script runs.
    caller: u64,
    /// The database of that script. Its `SELECT` ends with it.
    selection: Selection,
    budget: WorkBudget,
    lookups: KeyLookups,
    level: FeatureLevel,
}

/// The circumstances of one attempt at a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// A Unix time at which none of the keys has expired.
    pub(crate) wall: u64,
    /// All keys were read within so many milliseconds.
    pub(crate) fetch_ms: u64,
    /// Differs from attempt to attempt, for random choices.
    pub(crate) seed: u64,
    /// The feature level of the cluster.
    pub(crate) level: FeatureLevel,
}

impl fmt::Debug for Workspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Workspace({} keys)", self.copies.key_count())
    }
}

impl Workspace {
    pub(crate) fn new(
        Setting { wall, fetch_ms, seed, level }: Setting,
        keys: impl Iterator<Item = (Box<[u8]>, Found)>,
    ) -> Self {
        let copies = Copies::new(fetch_ms, keys);
        let clock = LogClock { log: 0, ahead: Some(wall.cast_signed()) };
        let cache = Cache::new(0, RandomState::with_seeds(1, 2, 3, 4));
        Self {
            copies,
            clock,
            cache,
            is_read_only: false,
            caller: 0,
            selection: Selection::CLUSTER,
            lookups: KeyLookups::default(),
            budget: WorkBudget::new(seed),
            level,
        }
    }

    /// The number that the running script was given by [`Script::command_of`].
    pub const fn caller(&self) -> u64 {
        self.caller
    }

    /// Executes a command of a script. `args[0]` is its name.
    pub fn call(&mut self, args: &[&[u8]]) -> Reply {
        let Some(spec) = args.first().and_then(|name| lookup(name)) else {
            return unknown_command(args);
        };
        if spec.id == CommandId::Select {
            let [_, index] = args else { return wrong_arity(spec) };
            return self.select(index);
        }
        if spec.scope != Scope::Data || spec.has_flag("noscript") {
            return Reply::error("ERR This Redis command is not allowed from script");
        }
        let mut command = match decode_in(self.selection, spec, args, WallMillis(self.clock.wall()))
        {
            Ok(command) if !command.has_tag() => command,
            Ok(_) => return Reply::error("ERR This Redis command is not allowed from script"),
            Err(refusal) => return refusal,
        };
        // Only the result is logged, so this needs no feature level.
        command.round_decimals();
        let view = command.view();
        if self.level < FeatureLevel::NEWEST && view.level() > self.level.max(FeatureLevel::V2) {
            return Reply::error(
                "TRYAGAIN this command works once all nodes have started with this version; see \
                 'coracle ctl status'",
            );
        }
        if self.is_read_only && view.may_write() {
            return Reply::error("ERR Write commands are not allowed from read-only scripts.");
        }
        if let Some(key) = view.keys().find(|key| !self.copies.covers(key)) {
            let key = Database::labelled(key);
            let shown = key[..key.len().min(128)].escape_ascii();
            return Reply::Error(format!(
                "ERR the script uses the key '{shown}', which is not among its KEYS; pass all keys \
                 that it uses as keys of EVAL"
            ));
        }
        self.check_size().map_or_else(|refusal| refusal, |()| self.execute(&view))
    }

    fn select(&mut self, index: &[u8]) -> Reply {
        match self.selection.select(index) {
            Ok(selection) => self.selection = selection,
            Err(refusal) => return refusal,
        }
        Reply::OK
    }

    /// Executes a client's command, all of whose keys are here.
    pub(crate) fn evaluate(mut self, command: &Command, run: &mut ScriptRunner<'_>) -> Evaluation {
        let view = command.view();
        let has_changed = |part: CommandView<'_>| {
            part.op == Op::Unchanged && part.number(1) != version(self.copies.get(part.key()))
        };
        if view.parts().any(has_changed) {
            let (reply, changes, lookups) = (Reply::Null, Vec::new(), self.lookups);
            return Evaluation { reply, changes, is_certain: true, lookups };
        }
        let result = self.execute_all(&view, run);
        let result = result.and_then(|reply| Ok((reply, self.copies.changes()?)));
        let (reply, changes) = result.unwrap_or_else(|refusal| (refusal, Vec::new()));
        // `WATCH` needs each version on its own.
        Evaluation { reply, changes, is_certain: view.op == Op::Version, lookups: self.lookups }
    }

    fn execute_all(
        &mut self,
        view: &CommandView<'_>,
        run: &mut ScriptRunner<'_>,
    ) -> Result<Reply, Reply> {
        let (mut replies, mut bytes) = (Vec::new(), 0);
        for step in view.steps().filter(|step| step.op != Op::Unchanged) {
            let reply = match step.op {
                Op::Script => {
                    let script = step.script();
                    (self.is_read_only, self.caller) = (script.is_read_only, step.at.0);
                    self.selection = step.script_selection();
                    run(script, self)?
                }
                _ => self.execute(&step),
            };
            self.check_size()?;
            if view.op != Op::Exec {
                return Ok(reply);
            }
            bytes += reply.bytes();
            if bytes > REPLY_BYTES_MAX {
                return Err(Reply::Error(format!(
                    "ERR the transaction would answer with more than {REPLY_BYTES_MAX} bytes, and \
                     was not executed; ask for fewer values at once"
                )));
            }
            replies.push(reply);
        }
        Ok(Reply::Array(replies))
    }

    fn check_size(&self) -> Result<(), Reply> {
        if self.copies.bytes() <= BYTES_MAX {
            return Ok(());
        }
        Err(Reply::Error(format!(
            "ERR the values of the transaction grew beyond {BYTES_MAX} bytes, and it was not \
             executed; use fewer keys at once"
        )))
    }

    /// Executes one command that has no parts and is no script.
    fn execute(&mut self, view: &CommandView<'_>) -> Reply {
        // `PEXPIRETIME` is to say what the shard that had the expiry says.
        let source = (view.op == Op::Ttl).then(|| self.copies.expiry_source(view.key())).flatten();
        let (items, clock) = (Items::Copies(&mut self.copies), self.clock);
        if let Err(refusal) = dispatch::count_strings(&items, clock, view, &self.budget) {
            return refusal.into();
        }
        self.budget.begin_reply(0);
        let fetched = Fetched::new();
        let mut values = Values::new(&mut self.cache, None, &fetched);
        if view.op.access() == Access::Read {
            let now =
                source.map_or(clock, |wall| LogClock { log: 0, ahead: Some(wall.cast_signed()) });
            let reply = dispatch::read(items, &mut values, view, (clock, now), &self.budget);
            self.lookups += values.lookups;
            return reply.expect("all values are in memory, and time stands still");
        }
        let (view, payload) = (*view, &Payload::new(view.bytes(), 0));
        let command =
            LogCommand { view, payload, location: None, index: WRITTEN, clock, needs_reply: true };
        dispatch::write(items, &mut values, &command, &self.budget)
    }
}
