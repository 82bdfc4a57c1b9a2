//! The commands on keys that `MULTI` has queued, and the one command that `EXEC` makes of them.
//!
//! Not here: what may be queued, and the commands without keys (`transaction`).

use coracle_engine::command::{
    self, Command, CommandId, Once, ReplyShape, Scope, Selection, Spec, Watched, transaction,
    transaction_once,
};
use coracle_engine::{Database, Reply, WallMillis};

use crate::access::{Caller, Identity, authorize};
use crate::clients::packed::Packed;
use crate::failure::Failure;
use crate::scripts::{self, CurrentLibraries, FunctionCall, is_function_call};

/// Decodes a command on keys or a script as if it were sent `now`: times to live count from then.
#[inline(always)]
pub(crate) fn decode(
    caller: Caller,
    spec: &Spec,
    args: &[&[u8]],
    now: WallMillis,
) -> Result<Command, Failure> {
    Ok(match spec.scope {
        Scope::Script => scripts::decode(caller, spec, args)?,
        _ => command::decode_in(caller.selection, spec, args, now)?,
    })
}

/// As [`decode`], for a part of a transaction. An error fails all of that.
pub(crate) fn decode_queued(
    caller: Caller,
    spec: &Spec,
    args: &[&[u8]],
    now: WallMillis,
) -> Result<Command, Failure> {
    Ok(match spec.scope {
        Scope::Script => scripts::decode_queued(caller, spec, args)?,
        _ => command::decode_queued(caller.selection, spec, args, now)?,
    })
}

pub(crate) fn is_named(name: &[u8], id: CommandId) -> bool {
    command::lookup(name).is_some_and(|spec| spec.id == id)
}

/// Decoded commands that a transaction keeps beside their arguments, and bytes of each.
const DECODED_MAX: usize = 16;
const DECODED_BYTES_MAX: usize = 1024;

/// Validated commands that wait for `EXEC`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    commands: Packed,
    len: usize,
    /// The databases of the commands from these positions on.
    selections: Vec<(usize, Selection)>,
    /// The first commands as they were decoded at this time. Times to live count from `EXEC`, so
    /// they serve only if that comes in the same millisecond, as it does in a pipeline.
    decoded: (WallMillis, Vec<Command>),
}

impl Queue {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Counts a command, and returns where to put it.
    pub(crate) fn push(&mut self, selection: Selection) -> &mut Packed {
        if self.selections.last().is_none_or(|&(_, last)| last != selection) {
            self.selections.push((self.len, selection));
        }
        self.len += 1;
        &mut self.commands
    }

    /// Keeps the command that was counted last, if that may spare `EXEC` decoding it again.
    pub(crate) fn keep_decoded(&mut self, command: Command, now: WallMillis) {
        let (at, all) = &mut self.decoded;
        if all.len() + 1 == self.len
            && (all.is_empty() || *at == now)
            && all.len() < DECODED_MAX
            && command.payload().len() <= DECODED_BYTES_MAX
        {
            *at = now;
            all.push(command);
        }
    }

    /// Frees the commands, because none will be executed. They still count.
    pub(crate) fn discard(&mut self) {
        (self.commands, self.selections, self.decoded) = Default::default();
    }
}

/// A transaction that has ended.
#[derive(Debug)]
pub(crate) struct Exec {
    pub(crate) queue: Queue,
    pub(crate) watched: Vec<Watched>,
    /// The positions of its commands without keys among all commands.
    pub(crate) gaps: Vec<usize>,
    /// The arguments of `KV.ONCE`, if that has ended it.
    pub(crate) once: Option<Packed>,
    /// Its arguments, and the memory that it holds.
    pub(crate) arguments: usize,
    pub(crate) bytes: usize,
}

impl Exec {
    /// Whether the engine has no part in it.
    pub(crate) const fn is_empty(&self) -> bool {
        self.queue.len == 0 && self.watched.is_empty() && self.once.is_none()
    }

    /// Makes the command for the engine, and the shape of its reply. The queued commands are
    /// authorized again, because rights may have changed since. So may libraries.
    pub(crate) fn build(
        mut self,
        user: &Identity,
        libraries: &CurrentLibraries,
        now: WallMillis,
    ) -> Result<(Command, ReplyShape), Failure> {
        let (decoded_at, mut commands) = std::mem::take(&mut self.queue.decoded);
        commands.retain(|_| decoded_at == now);
        commands.reserve(self.queue.len - commands.len());
        let mut shapes = Vec::new();
        let (mut selections, mut gaps) = (&self.queue.selections[..], 0);
        let mut has_script = false;
        for (step, args) in self.queue.commands.commands().enumerate() {
            let spec = command::lookup(args[0]).expect("it was queued");
            authorize(user, spec, &args)?;
            if selections.get(1).is_some_and(|&(from, _)| from == step) {
                selections = &selections[1..];
            }
            let caller = Caller { user: user.id(), selection: selections[0].1 };
            if step == commands.len() {
                commands.push(match is_function_call(spec) {
                    true => {
                        FunctionCall::new(&libraries.current(), spec, &args).decode_queued(caller)
                    }
                    false => decode_queued(caller, spec, &args, now),
                }?);
            }
            has_script |= spec.scope == Scope::Script;
            while self.gaps.get(gaps) == Some(&(step + gaps)) {
                gaps += 1;
            }
            let shape = ReplyShape::of(spec, &args);
            if shape != ReplyShape::Plain {
                shapes.resize(step + gaps, ReplyShape::Plain);
                shapes.push(shape);
            }
        }
        self.queue.discard();
        let command = match self.once.take() {
            Some(once) => {
                let args = once.first(usize::MAX);
                Once::parse(&args)
                    .and_then(|once| self.in_session(&once, &commands, has_script, now))
                    .map_err(Failure::Limit)?
            }
            None => transaction(&self.watched, &commands, now),
        };
        Ok((command, ReplyShape::Transaction(shapes.into())))
    }

    fn in_session(
        mut self,
        once: &Once<'_>,
        commands: &[Command],
        has_script: bool,
        now: WallMillis,
    ) -> Result<Command, Reply> {
        let [name] = once.command else {
            return Err(Reply::error(
                "EXECABORT Transaction discarded because of: wrong number of arguments",
            ));
        };
        if is_named(name, CommandId::Discard) {
            // No key has this version: unless the reply is saved already, it becomes that of a
            // failed `WATCH`.
            self.watched = vec![Watched { key: once.key.to_vec(), version: -1 }];
        }
        if has_script {
            return Err(Reply::error("SESSIONCOMMAND a transaction with a script has no session"));
        }
        let first = commands.iter().find_map(|command| command.keys().next());
        let first = first.or_else(|| Some(&self.watched.first()?.key));
        once.check_key(first.map(|key| Database::split(key).1))?;
        Ok(transaction_once(&self.watched, commands, now, once.tag))
    }
}
