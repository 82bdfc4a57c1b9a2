//! A coordinator's copy of some keys. A command is executed on it by the code that buckets use;
//! what differs afterwards becomes the changes of a transaction. Time stands still meanwhile.

use std::collections::BTreeMap;
use std::fmt;

use ahash::RandomState;
use coracle_raft::{LogIndex, Payload};

use crate::command::encoding::{Header, Op, TIMED, View, set};
use crate::command::{Access, Command, Scope, Script, decode_spec, lookup, unknown_command};
use crate::execute::carried_expiry::{CarriedExpiries, ShardTime};
use crate::execute::effort::Effort;
use crate::execute::fetch::Found;
use crate::execute::keys::Keys;
use crate::execute::log_command::LogCommand;
use crate::execute::read::{REPLY_BYTES_MAX, read_bucket, version};
use crate::execute::values::Values;
use crate::execute::{whole_values, write};
use crate::store::{Item, Key, LOG_TIME, LogClock, Value};
use crate::values::cache::Cache;
use crate::values::located::Fetched;
use crate::{Reply, SlotId, WallMillis};

/// Bytes of values from which a command is given up.
const BYTES_MAX: usize = 32 << 20;

/// The version of what is written here: no entry of a log has it.
const WRITTEN: LogIndex = LogIndex::new(i64::MAX as u64);

/// Runs a script on its keys. With `Err`, which is the reply, the whole command writes nothing.
pub type ScriptRunner<'a> = dyn FnMut(Script<'_>, &mut Workspace) -> Result<Reply, Reply> + 'a;

/// What a command has come to, if the keys are as they were fetched.
#[derive(Debug)]
pub(crate) struct Evaluation {
    pub(crate) reply: Reply,
    /// At most one for each key, see [`crate::command::two_phase`].
    pub(crate) changes: Vec<Command>,
    /// The reply holds even if the keys were never all as fetched at the same time.
    pub(crate) is_certain: bool,
}

/// One key.
struct Copied {
    /// Its expiry when it was fetched; `None` if it was missing.
    old_expiry: Option<u64>,
    item: Option<Item>,
    has_new_value: bool,
    time: ShardTime,
}

#[derive(Default)]
struct Copies {
    keys: BTreeMap<Box<[u8]>, Copied>,
    /// Of all values.
    bytes: usize,
    /// The command that is executed changes no more than expiries in place.
    keeps_values: bool,
}

/// The keys of a script.
pub struct Workspace {
    copies: Copies,
    clock: LogClock,
    carried: CarriedExpiries,
    /// Keeps nothing: all values are in memory.
    cache: Cache,
    /// The script that runs must not write.
    is_read_only: bool,
    effort: Effort,
}

impl fmt::Debug for Workspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Workspace({} keys)", self.copies.keys.len())
    }
}

impl Workspace {
    /// None of the keys may have expired at the Unix time `wall`. All were read within `fetch_ms`.
    pub(crate) fn new(
        wall: u64,
        fetch_ms: u64,
        keys: impl Iterator<Item = (Box<[u8]>, Found)>,
    ) -> Self {
        let (mut copies, mut carried) = (Copies::default(), CarriedExpiries::new(fetch_ms));
        for (key, Found { version, expires_at, value, time }) in keys {
            carried.insert(expires_at, time);
            copies.bytes += value.len();
            let item = (version > 0).then(|| Item {
                key: Key::new(&key),
                value: Value::Memory(value),
                version: LogIndex::new(version.cast_unsigned()),
                expires_at,
                checksum: 0,
            });
            let old_expiry = item.is_some().then_some(expires_at);
            copies.keys.insert(key, Copied { old_expiry, item, has_new_value: false, time });
        }
        let clock = LogClock { log: 0, ahead: Some(wall.cast_signed()) };
        let cache = Cache::new(0, RandomState::with_seeds(1, 2, 3, 4));
        Self { copies, clock, carried, cache, is_read_only: false, effort: Effort::default() }
    }

    /// Executes a command of a script. `args[0]` is its name.
    pub fn call(&mut self, args: &[&[u8]]) -> Reply {
        let Some(spec) = args.first().and_then(|name| lookup(name)) else {
            return unknown_command(args);
        };
        if spec.scope != Scope::Data || spec.has_flag("noscript") {
            return Reply::error("ERR This Redis command is not allowed from script");
        }
        let mut command = match decode_spec(spec, args, WallMillis(self.clock.wall())) {
            Ok(command) if !command.has_tag() => command,
            Ok(_) => return Reply::error("ERR This Redis command is not allowed from script"),
            Err(refusal) => return refusal,
        };
        // Only the result is logged, so this needs no feature level.
        command.round_decimals();
        let view = command.view();
        if self.is_read_only && view.may_write() {
            return Reply::error("ERR Write commands are not allowed from read-only scripts.");
        }
        if let Some(key) = view.keys().find(|key| !self.copies.keys.contains_key(*key)) {
            let shown = key[..key.len().min(128)].escape_ascii();
            return Reply::Error(format!(
                "ERR the script uses the key '{shown}', which is not among its KEYS; pass all keys \
                 that it uses as keys of EVAL"
            ));
        }
        self.check_size().map_or_else(|refusal| refusal, |()| self.execute(&view))
    }

    /// Executes a client's command, all of whose keys are here.
    pub(crate) fn evaluate(mut self, command: &Command, run: &mut ScriptRunner<'_>) -> Evaluation {
        let view = command.view();
        let has_changed = |part: View<'_>| {
            part.op == Op::Unchanged
                && part.number(1) != version(self.copies.get(part.key(), self.clock))
        };
        if view.parts().any(has_changed) {
            return Evaluation { reply: Reply::Null, changes: Vec::new(), is_certain: true };
        }
        let (reply, changes) = match self.execute_all(&view, run) {
            Ok(reply) => (reply, self.changes()),
            Err(refusal) => (refusal, Vec::new()),
        };
        // `WATCH` needs each version on its own.
        Evaluation { reply, changes, is_certain: view.op == Op::Version }
    }

    fn execute_all(&mut self, view: &View<'_>, run: &mut ScriptRunner<'_>) -> Result<Reply, Reply> {
        let (mut replies, mut bytes) = (Vec::new(), 0);
        for step in view.steps().filter(|step| step.op != Op::Unchanged) {
            let reply = match step.op {
                Op::Script => {
                    let script = step.script();
                    self.is_read_only = script.is_read_only;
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
        if self.copies.bytes <= BYTES_MAX {
            return Ok(());
        }
        Err(Reply::Error(format!(
            "ERR the values of the transaction grew beyond {BYTES_MAX} bytes, and it was not \
             executed; use fewer keys at once"
        )))
    }

    /// Executes one command that has no parts and is no script.
    fn execute(&mut self, view: &View<'_>) -> Reply {
        let Self { copies, clock, carried, cache, effort, .. } = self;
        if let Err(refusal) = effort.spend(copies, *clock, view) {
            return refusal;
        }
        if view.op.needs_coordinator() {
            return whole_values::execute(copies, *clock, view, WRITTEN);
        }
        let mut values = Values { cache, raft: None, fetched: &Fetched::new() };
        if view.op.access() == Access::Read {
            // `PEXPIRETIME` is to say what the shard that had the expiry says.
            let copied = copies.keys.get(view.key()).filter(|_| view.op == Op::Ttl);
            let source = copied.and_then(|copied| copied.expiry_source(carried));
            let now =
                source.map_or(*clock, |wall| LogClock { log: 0, ahead: Some(wall.cast_signed()) });
            let reply = read_bucket(copies, *clock, &mut values, view, now);
            return reply.expect("all values are in memory, and time stands still");
        }
        copies.keeps_values = matches!(view.op, Op::Expire | Op::Persist | Op::GetEx);
        let (view, payload) = (*view, &Payload::new(view.bytes(), 0));
        let (location, index, clock) = (None, WRITTEN, *clock);
        let command = LogCommand { view, payload, location, index, clock, needs_reply: true };
        write::execute_on(copies, &mut values, command)
    }

    fn changes(&self) -> Vec<Command> {
        self.copies
            .keys
            .iter()
            .filter_map(|(key, copied)| copied.change(key, &self.carried))
            .collect()
    }
}

impl Copied {
    /// The Unix time from which its time to live counts, if that is one of those fetched.
    fn expiry_source(&self, carried: &CarriedExpiries) -> Option<u64> {
        let expires_at = self.item.as_ref()?.expires_at;
        let is_own = self.old_expiry == Some(expires_at);
        carried.source(expires_at).map(|latest| if is_own { self.time.wall } else { latest })
    }

    /// The command that makes a key what its copy is.
    fn change(&self, key: &[u8], carried: &CarriedExpiries) -> Option<Command> {
        let header = |op| Header::new(op, SlotId::of_key(key), WallMillis(0));
        let Some(item) = &self.item else {
            return self.old_expiry.map(|_| header(Op::Del).encode(&[key]));
        };
        let expiring = |op| match item.expires_at {
            LOG_TIME.. => {
                let (left, source) = (item.expires_at - LOG_TIME, self.expiry_source(carried));
                match source.and_then(|source| carried.translate(left, source, self.time)) {
                    Some(end) => Header { expires_at: end.cast_signed(), ..header(op) },
                    None => {
                        Header { flags: TIMED, expires_at: left.max(1).cast_signed(), ..header(op) }
                    }
                }
            }
            at => Header { expires_at: at.cast_signed(), ..header(op) },
        };
        if !self.has_new_value {
            let op = if item.expires_at == 0 { Op::Persist } else { Op::Expire };
            return (item.version == WRITTEN).then(|| expiring(op).encode(&[key]));
        }
        let Value::Memory(value) = &item.value else { unreachable!("copies are in memory") };
        let header = match self.old_expiry == Some(item.expires_at) {
            true => Header { flags: set::KEEP_TTL, ..header(Op::Set) },
            false => expiring(Op::Set),
        };
        Some(header.encode(&[key, value]))
    }
}

impl Keys for Copies {
    fn get(&self, key: &[u8], _: LogClock) -> Option<&Item> {
        self.keys.get(key)?.item.as_ref()
    }

    fn insert(&mut self, item: Item) -> Option<Item> {
        let old = self.remove(item.key.bytes());
        let copied = self.keys.get_mut(item.key.bytes()).expect("all keys were fetched");
        self.bytes += item.value.len();
        (copied.item, copied.has_new_value) = (Some(item), true);
        old
    }

    fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.keys.get_mut(key)?.item.take().inspect(|old| self.bytes -= old.value.len())
    }

    fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Item) -> R) -> Option<R> {
        let copied = self.keys.get_mut(key)?;
        let item = copied.item.as_mut()?;
        self.bytes -= item.value.len();
        let result = change(item);
        self.bytes += item.value.len();
        copied.has_new_value |= !self.keeps_values;
        Some(result)
    }
}
