//! The calls of a script: commands on keys, and the few others that scripts may use.

use std::sync::Arc;

use crate::command::encoding::CommandView;
use crate::command::error::{CommandError, MISSING, excerpt};
use crate::command::{
    CommandId, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, Scope, Selection, Spec, arity_error, decode_call,
    is_for_scripts_of_redis, is_newer, lookup, wrong_arity,
};
use crate::execute::listings::Listing;
use crate::execute::questions::NodeAnswers;
use crate::execute::workspace::{KeySource, Workspace};
use crate::store::stable_hash;
use crate::{Database, FeatureLevel, Publication, Reply, WallMillis};

const NOT_UPGRADED: &str = "TRYAGAIN this command works once all nodes have started with this \
    version, and after 'coracle ctl upgrade finish' if the upgrade is held; see \
    'coracle ctl status'";
/// Bytes accounted for a message, beside its content.
const PUBLICATION_BYTES: usize = 64;

const NOT_ALLOWED: &str = "This Redis command is not allowed from script";

/// The script that runs, and what its command knows.
#[derive(Debug)]
pub(super) struct Running {
    is_read_only: bool,
    /// Whether it runs on a full node. Without a shebang line its first write decides, as in Redis.
    allows_oom: Option<bool>,
    /// On whose behalf it runs.
    caller: u64,
    /// Its database. Its `SELECT` ends with it.
    selection: Selection,
    /// The scripts of its command that have begun.
    count: usize,
    seed: u64,
    pub(super) listings: Vec<Arc<Listing>>,
    pub(super) answers: Option<Arc<NodeAnswers>>,
    /// See [`Workspace::allow_node_queries`].
    pub(super) may_ask_node: bool,
    pub(super) counts_receivers: bool,
}

impl Default for Running {
    fn default() -> Self {
        Self::new(0, Vec::new(), None)
    }
}

impl Running {
    pub(super) const fn new(
        seed: u64,
        listings: Vec<Arc<Listing>>,
        answers: Option<Arc<NodeAnswers>>,
    ) -> Self {
        Self {
            is_read_only: false,
            allows_oom: None,
            caller: 0,
            selection: Selection::CLUSTER,
            count: 0,
            seed,
            listings,
            answers,
            may_ask_node: false,
            counts_receivers: false,
        }
    }

    /// A script of the command begins.
    pub(super) fn begin(&mut self, step: &CommandView<'_>) {
        (self.is_read_only, self.caller) = (!step.may_write(), step.at.0);
        (self.selection, self.allows_oom) = (step.script_selection(), None);
        (self.seed, self.count) = (stable_hash(b"next script", self.seed), self.count + 1);
    }
}

impl Workspace {
    /// The number that the running script was given by
    /// [`Script::command`](crate::command::Script::command).
    pub const fn caller(&self) -> u64 {
        self.script.caller
    }

    /// The database that the running script has selected.
    pub fn database(&self) -> Database {
        self.script.selection.database()
    }

    /// The seed for the random numbers of the running script. A script may run again with more
    /// keys, so it must make the same choices each time.
    pub const fn seed(&self) -> u64 {
        self.script.seed
    }

    /// Whether the running script is the first of its command.
    pub const fn is_first_script(&self) -> bool {
        self.script.count == 1
    }

    /// Makes the error with which the running script is about to end final: it is not run again.
    pub const fn cancel(&mut self) {
        self.pass.is_cancelled = true;
    }

    /// Tells whether the shebang line of the running script has `allow-oom`, if it has such a line.
    pub const fn declare_allow_oom(&mut self, is_allowed: bool) {
        self.script.allows_oom = Some(is_allowed);
    }

    /// Whether a call has met a limit that Redis does not have. Then the script writes nothing,
    /// and its client gets that error whatever the script returns, so it should be stopped.
    pub const fn is_refused(&self) -> bool {
        self.pass.refusal.is_some()
    }

    /// Executes a command of a script. `args[0]` is its name.
    pub fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.call_with(args, None)
    }

    /// As [`Workspace::call`]. With a `source`, the script runs on a core.
    pub(crate) fn call_with(
        &mut self,
        args: &[&[u8]],
        source: Option<&mut KeySource<'_>>,
    ) -> Reply {
        if self.setting.waiting.is_some() {
            self.check_progress();
        }
        if let Some(refusal) = self.pass.refusal.clone().or_else(|| self.check_size().err()) {
            return self.refuse(refusal);
        }
        let name = args.first().copied().unwrap_or_default();
        let Some(spec) = lookup(name) else {
            if is_for_scripts_of_redis(name) {
                return self.refuse(unsupported(name).into());
            }
            let error = CommandError::other("Unknown Redis command called from script");
            return self.fail_call(if is_newer(name) { error.missing(name) } else { error });
        };
        if !spec.accepts(args.len()) {
            let error =
                CommandError::other("Wrong number of args calling Redis command from script");
            return self.fail_call(arity_error(spec, args, error));
        }
        let result = match spec.scope {
            _ if spec.is_noscript() || spec.id == CommandId::KvOnce => {
                Err(CommandError::other(NOT_ALLOWED))
            }
            Scope::Data => self.call_on_keys(spec, args, source),
            _ => self.call_without_keys(spec, args),
        };
        result.unwrap_or_else(|error| self.fail_call(error))
    }

    #[cold]
    fn fail_call(&mut self, error: CommandError) -> Reply {
        let may_be_caught = !error.is_limit() || matches!(error, CommandError::Missing(_));
        if may_be_caught { error.into() } else { self.refuse(error.into()) }
    }

    /// Refuses a script that has raised or returned a [`CommandError::Missing`], instead of doing
    /// without the feature. In Lua an error is only its text, which a script may put into its own.
    #[inline]
    pub(super) fn end_script(&mut self, reply: &Reply) {
        if let Reply::Error(text) = reply
            && text.contains(MISSING)
        {
            self.refuse(Reply::error(text.trim_end_matches('.')));
        }
    }

    fn call_on_keys(
        &mut self,
        spec: &Spec,
        args: &[&[u8]],
        source: Option<&mut KeySource<'_>>,
    ) -> Result<Reply, CommandError> {
        let mut command =
            decode_call(self.script.selection, spec, args, WallMillis(self.setting.wall))
                .map_err(|error| self.decode_error(spec, error))?;
        command.use_forms_of_scripts();
        let view = command.view();
        if self.setting.level < FeatureLevel::NEWEST && view.level() > self.setting.level {
            self.pass.lacks_level = true;
            return Err(CommandError::Limit(NOT_UPGRADED.to_owned()));
        }
        if view.may_write() {
            self.check_write()?;
            let allows_oom = *self.script.allows_oom.get_or_insert_with(|| !view.adds_memory());
            self.pass.needs_memory |= !allows_oom;
        }
        if let Some(source) = source {
            if view.op.is_slow() {
                return Err(CommandError::limit("the command is too slow for a core"));
            }
            self.read_keys(&view, source);
        }
        self.pass.note_call(&view);
        let reply = self.execute(&view);
        if self.can_wait() {
            self.note_elements(&view, &reply);
        }
        Ok(reply)
    }

    fn call_without_keys(&mut self, spec: &Spec, args: &[&[u8]]) -> Result<Reply, CommandError> {
        Ok(match (spec.id, args) {
            (CommandId::Select, [_, index]) => match self.script.selection.select(index) {
                Ok(selection) => {
                    self.script.selection = selection;
                    Reply::OK
                }
                Err(error) => error,
            },
            (CommandId::Ping, [_]) => Reply::Status("PONG"),
            (CommandId::Ping | CommandId::Echo, [_, text]) => Reply::Bulk(text.to_vec()),
            (CommandId::Ping, _) => wrong_arity(spec),
            (CommandId::Time, _) => {
                self.pass.needs_round |= self.setting.is_wall_of_follower;
                let now = self.setting.time_us + self.pass.position as u64;
                self.pass.told_us = now;
                let text = |number: u64| Reply::Bulk(number.to_string().into_bytes());
                Reply::Array(vec![text(now / 1_000_000), text(now % 1_000_000)])
            }
            // No replica has the writes of a script that has not ended.
            (CommandId::Wait, _) => Reply::Integer(0),
            _ if spec.lists_keys() => {
                let command = decode_call(self.script.selection, spec, args, WallMillis(0))?;
                let reply = self.list(&command.view())?;
                self.pass.read_ahead.add_reply(&reply);
                reply
            }
            (CommandId::Publish | CommandId::SPublish, [_, channel, message]) => {
                self.check_write()?;
                if channel.len() > KEY_BYTES_MAX || message.len() > MESSAGE_BYTES_MAX {
                    return Err(CommandError::limit(format_args!(
                        "a channel may have {KEY_BYTES_MAX} bytes, and a message \
                         {MESSAGE_BYTES_MAX}"
                    )));
                }
                self.pass.bytes += PUBLICATION_BYTES + channel.len() + message.len();
                let (channel, message) = ((*channel).into(), (*message).into());
                let is_sharded = spec.id == CommandId::SPublish;
                let publication = Publication { channel, message, is_sharded };
                self.pass.publications.push((self.pass.step, publication));
                self.count_receivers(spec, args[1])
            }
            (_, [_, rest @ ..])
                if self.script.may_ask_node && matches!(spec.name, "info" | "pubsub") =>
            {
                self.call_node(spec, rest)?
            }
            _ => return Err(unsupported(args[0])),
        })
    }

    /// Redis refuses a write before it looks at the arguments.
    #[cold]
    fn decode_error(&self, spec: &Spec, error: CommandError) -> CommandError {
        self.check_write().err().filter(|_| spec.has_flag("write")).unwrap_or(error)
    }

    fn check_write(&self) -> Result<(), CommandError> {
        match self.script.is_read_only {
            true => {
                Err(CommandError::other("Write commands are not allowed from read-only scripts."))
            }
            false => Ok(()),
        }
    }
}

/// The error for a command that only the scripts of Redis can call.
fn unsupported(name: &[u8]) -> CommandError {
    let name = excerpt(name);
    CommandError::limit(format_args!("{NOT_ALLOWED}: Coracle does not support '{name}' there"))
}
