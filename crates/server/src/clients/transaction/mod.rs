//! `MULTI`, `EXEC`, `DISCARD`, `WATCH`, `UNWATCH` (Redis, "Transactions"): a connection keeps the
//! commands, and the engine executes them as one.

pub(super) mod exec;

use std::collections::BTreeSet;

use coracle_engine::command::{
    self, COMMAND_BYTES_MAX, Command, CommandId, InMulti, MESSAGE_BYTES_MAX, PausedBy,
    REQUEST_BYTES_MAX, Reach, Selection, Treatment, Wait, Watched,
};
use coracle_engine::{Publication, Reply, Token, WallMillis};

use self::exec::{Exec, Queue, is_named};
use super::packed::{ARGUMENT_BYTES, Packed};
use crate::access::Caller;
use crate::call::{Call, KeptCall};
use crate::failure::Failure;

pub(super) const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// What the encoding of a transaction adds: for its header and a session, for each command, and for
/// each watched key.
const FRAME_BYTES: usize = 64;
const COMMAND_FRAME_BYTES: usize = 4;
const WATCH_FRAME_BYTES: usize = 44;
/// Commands without keys in one transaction: all of them are executed in one turn of the core.
/// Messages are only queued then, and have a limit of their own.
const KEYLESS_MAX: usize = 1024;
const MESSAGES_MAX: usize = 100_000;
/// The bytes of both, and the memory of each argument beside its bytes.
const KEYLESS_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;
const KEYLESS_ARGUMENT_BYTES: usize = 48;
/// Bytes of watched keys. The core goes through them in one turn, too.
const WATCHED_BYTES_MAX: usize = COMMAND_BYTES_MAX;
/// How many of them may be [reports](InMulti::Report). This bounds the reply beforehand.
const REPORTS_MAX: usize = 64;
/// What a `WAIT` in a transaction becomes. As in Redis it waits for no replica, and counts those
/// that have the writes before the transaction; so it is asked when it is queued.
const QUEUED_WAIT: Wait = Wait { replicas: 0, timeout_ms: 1000 };

/// A command of a transaction that the node executes, after the engine has executed the others.
#[derive(Clone, Debug)]
pub(crate) struct Keyless {
    /// The position of its reply among those of `EXEC`.
    pub(crate) position: usize,
    /// The commands on keys before it.
    pub(crate) steps: usize,
    pub(crate) call: KeptCall,
    /// Its reply, if that is known before `EXEC`.
    pub(crate) reply: Option<Reply>,
    /// For a `TIME` with a command on keys behind it: the time of `EXEC`.
    pub(crate) began: Option<WallMillis>,
}

impl Keyless {
    /// Whether pub/sub executes it.
    pub(crate) const fn is_broadcast(&self) -> bool {
        is_broadcast(self.call.treatment())
    }

    /// The message of a `PUBLISH` or `SPUBLISH`.
    pub(crate) fn into_publication(self) -> Publication {
        let is_sharded = self.call.id() == CommandId::SPublish;
        let [_, channel, message] =
            self.call.into_args().try_into().expect("its arity was checked");
        Publication { channel, message, is_sharded }
    }
}

/// What commands or watched keys add to a transaction, as its limit counts it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    arguments: usize,
    bytes: usize,
}

impl Cost {
    /// What is kept of a command may be longer than its encoding, which drops options, or shorter:
    /// the payload of `RESTORE` may be compressed.
    pub(super) fn of(args: &[&[u8]], command: &Command) -> Self {
        let bytes = bytes_of(args).max(COMMAND_FRAME_BYTES + command.payload().len());
        Self { arguments: args.len(), bytes }
    }

    /// Counts more. The error names the limit.
    fn grow(&mut self, more: Self) -> Result<(), Failure> {
        self.arguments += more.arguments;
        self.bytes += more.bytes;
        if FRAME_BYTES + self.bytes <= REQUEST_BYTES_MAX {
            return Ok(());
        }
        Err(limit(format!(
            "ERR the transaction is larger than {REQUEST_BYTES_MAX} bytes, counting about 40 more \
             for each command and watched key; split it"
        )))
    }

    const fn memory_bytes(self) -> usize {
        self.bytes + ARGUMENT_BYTES * self.arguments
    }
}

/// The transaction state of a connection: queued commands and watched keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transaction {
    /// The commands on keys since `MULTI`; `None` outside of it.
    queue: Option<Queue>,
    /// The other commands since `MULTI`. They stay until `EXEC` is answered.
    keyless: Vec<Keyless>,
    /// How many of them count against [`KEYLESS_MAX`].
    keyless_count: usize,
    report_count: usize,
    keyless_bytes: usize,
    /// The database of the next command, once a `SELECT` is queued. That of the connection changes
    /// only if the transaction is executed.
    selection: Option<Selection>,
    /// The commands on keys, and the watched keys.
    size: Cost,
    /// A queued command may write.
    may_write: bool,
    /// A command was refused, so `EXEC` will execute none.
    failed: bool,
    /// Redis would not have refused that command.
    has_met_limit: bool,
    /// Why it has failed, if no command has been told yet.
    refusal: Option<Reply>,
    /// That is because a write before the transaction has failed.
    is_stopped: bool,
    watched: Vec<Watched>,
    /// Keys that `WATCH` has failed to watch. A pipelined `EXEC` must not go ahead without them.
    unwatched: BTreeSet<Vec<u8>>,
    /// Keys whose versions are being asked for, with the prefix of their database.
    watching: Vec<Vec<u8>>,
    /// The last of `keyless` is a `WAIT` or `SCRIPT LOAD` whose reply is being asked for.
    is_asking: bool,
    /// The command that asks for either, or the `EXEC` that `keyless` waits for, once it is sent.
    token: Option<Token>,
}

fn bytes_of(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len()).sum()
}

fn limit(text: String) -> Failure {
    Failure::Limit(Reply::Error(text))
}

/// Whether pub/sub executes a command.
pub(super) const fn is_broadcast(treatment: &Treatment) -> bool {
    matches!(treatment.reach, Reach::Subscribers | Reach::Subscriptions | Reach::AllCores)
}

/// The connection's next action for a command of a transaction.
#[derive(Debug)]
pub(crate) enum Step {
    /// Send this reply.
    Answer(Reply),
    /// Execute this command instead.
    Submit(Command),
    /// Compile and cache this script.
    Load(Box<[u8]>),
    /// Execute this transaction, which stays open until [`Transaction::end`].
    Execute(Box<Exec>),
}

const QUEUED: Step = Step::Answer(Reply::Status("QUEUED"));

impl Transaction {
    pub(crate) const fn is_open(&self) -> bool {
        self.queue.is_some()
    }

    pub(super) const fn may_write(&self) -> bool {
        self.may_write
    }

    /// Whether a command is to be queued.
    #[inline]
    pub(super) fn queues(&self, call: &Call<'_>) -> bool {
        self.is_open() && call.treatment.in_multi != InMulti::AtOnce && !self.is_ended_by(call)
    }

    /// Whether a command executes it: `EXEC`, or `KV.ONCE` with `EXEC` or `DISCARD`.
    #[inline]
    pub(super) fn is_ended_by(&self, call: &Call<'_>) -> bool {
        let ends =
            |name: &&[u8]| is_named(name, CommandId::Exec) || is_named(name, CommandId::Discard);
        self.is_open()
            && (call.id == CommandId::Exec
                || (call.id == CommandId::KvOnce && call.args.get(5).is_some_and(ends)))
    }

    /// Number of queued commands; `None` outside of `MULTI`.
    pub(crate) fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(|queue| queue.len() + self.keyless.len())
    }

    /// The queued commands without keys.
    pub(crate) fn keyless_calls(&self) -> impl Iterator<Item = &KeptCall> {
        self.keyless.iter().map(|it| &it.call)
    }

    /// The caller of the next command, given that of the connection.
    pub(crate) fn caller(&self, caller: Caller) -> Caller {
        Caller { selection: self.selection.unwrap_or(caller.selection), ..caller }
    }

    /// Number of watched keys.
    pub(crate) const fn watched(&self) -> usize {
        self.watched.len()
    }

    /// Bytes that the transaction holds.
    pub(crate) const fn bytes(&self) -> usize {
        self.size.memory_bytes() + self.keyless_bytes
    }

    /// Records that a command was refused before it was queued. Within `MULTI`, this aborts the
    /// `EXEC`.
    pub(crate) const fn refused(&mut self) {
        self.failed |= self.queue.is_some();
    }

    /// Records a limit that fails the open transaction, or after `WATCH` the next one.
    pub(super) const fn meet_limit(&mut self) {
        (self.failed, self.has_met_limit) = (true, true);
    }

    /// Fails the transaction between two commands. The next one gets `refusal`.
    pub(crate) fn abort(&mut self, refusal: Reply) {
        if !self.needs_reply() {
            self.fail();
            (self.refusal, self.has_met_limit) = (Some(refusal), true);
        }
    }

    /// Fails the transaction, and frees what it holds.
    fn fail(&mut self) {
        self.queue.iter_mut().for_each(Queue::discard);
        (self.keyless, self.watched) = Default::default();
        (self.size, self.keyless_bytes, self.failed) = (Cost::default(), 0, true);
    }

    /// Fails an open transaction, because its pipeline is stopped.
    pub(crate) const fn stop(&mut self) {
        self.refused();
        self.is_stopped = self.queue.is_some();
    }

    /// Whether a transaction is open that cannot be executed, because its `WATCH` was refused.
    pub(crate) fn lacks_watch(&self) -> bool {
        self.queue.is_some() && !self.unwatched.is_empty()
    }

    /// Queues or executes an admitted command of `caller`. An error is a refusal like any other.
    pub(crate) fn take(
        &mut self,
        caller: Caller,
        call: &Call<'_>,
        now: WallMillis,
    ) -> Result<Step, Failure> {
        let (is_open, caller) = (self.is_open(), self.caller(caller));
        Ok(Step::Answer(match call.id {
            _ if self.queues(call) => return self.push(caller, call, now),
            CommandId::Multi if is_open => Reply::error("ERR MULTI calls can not be nested"),
            CommandId::Watch if is_open => Reply::error("ERR WATCH inside MULTI is not allowed"),
            CommandId::Exec if !is_open => Reply::error("ERR EXEC without MULTI"),
            CommandId::Discard if !is_open => Reply::error("ERR DISCARD without MULTI"),
            CommandId::Exec => return self.execute(None, now),
            CommandId::KvOnce => return self.execute(Some(call.args), now),
            CommandId::Watch => return self.watch(caller.selection, call, now).map(Step::Submit),
            CommandId::Multi => {
                self.queue = Some(Queue::default());
                Reply::OK
            }
            CommandId::Discard | CommandId::Unwatch => {
                *self = Self::default();
                Reply::OK
            }
            other => unreachable!("{other:?} is no command of transactions"),
        }))
    }

    /// Keeps a command for `EXEC`.
    fn push(&mut self, caller: Caller, call: &Call<'_>, now: WallMillis) -> Result<Step, Failure> {
        let Call { spec, args, .. } = *call;
        match call.id {
            CommandId::KvOnce => {
                call.check_arity().map_err(Failure::Limit)?;
                Err(limit("SESSIONCOMMAND in a transaction, KV.ONCE goes before EXEC only".into()))
            }
            _ if call.treatment.in_multi == InMulti::Committed => {
                let command =
                    exec::decode_queued(caller, spec, args, now).inspect_err(|_| self.fail())?;
                let step =
                    self.keep(caller, call, Cost::of(args, &command), |queue| queue.push(args))?;
                // A script names its caller, who may be another by then.
                if let Some(queue) =
                    self.queue.as_mut().filter(|_| !self.failed && !command.has_script())
                {
                    queue.keep_decoded(command, now);
                }
                Ok(step)
            }
            CommandId::Wait | CommandId::WaitAof if Wait::of_call(args).is_ok() => {
                self.push_ahead(call).map(|()| Step::Submit(QUEUED_WAIT.command(spec, now)))
            }
            CommandId::Select => {
                // `EXEC` reports a wrong index, and the commands behind it keep their database.
                self.selection = Some(caller.selection.select(args[1]).unwrap_or(caller.selection));
                self.push_keyless(call)
            }
            _ => self.push_keyless(call),
        }
    }

    /// Keeps a large command that has been decoded without an error.
    pub(super) fn push_validated(
        &mut self,
        caller: Caller,
        call: &Call<'_>,
        (args, cost): (Packed, Cost),
    ) -> Result<Step, Failure> {
        self.keep(self.caller(caller), call, cost, |queue| queue.append(args))
    }

    fn keep(
        &mut self,
        caller: Caller,
        call: &Call<'_>,
        cost: Cost,
        push: impl FnOnce(&mut Packed),
    ) -> Result<Step, Failure> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal.into());
        }
        self.may_write |= call.treatment.paused_by == PausedBy::Write;
        let queue = self.queue.get_or_insert_default().push(caller.selection);
        if !self.failed {
            push(queue);
            self.size.grow(cost).inspect_err(|_| self.fail())?;
        }
        Ok(QUEUED)
    }

    fn push_keyless(&mut self, call: &Call<'_>) -> Result<Step, Failure> {
        self.count_keyless(call).map_err(limit)?;
        self.may_write |= call.treatment.paused_by == PausedBy::Write;
        let position = self.queued().unwrap_or(0);
        let steps = self.queue.as_ref().map_or(0, Queue::len);
        self.keyless.push(Keyless {
            position,
            steps,
            call: KeptCall::new(call),
            reply: None,
            began: None,
        });
        Ok(QUEUED)
    }

    /// Keeps a command without keys whose reply the caller asks for now, as `EXEC` cannot wait.
    pub(super) fn push_ahead(&mut self, call: &Call<'_>) -> Result<(), Failure> {
        self.push_keyless(call).map(|_| self.is_asking = true)
    }

    /// The error names the limit that the command exceeds.
    fn count_keyless(&mut self, call: &Call<'_>) -> Result<(), String> {
        let bytes = self.keyless_bytes + bytes_of(call.args) + KEYLESS_ARGUMENT_BYTES * call.count;
        if bytes > KEYLESS_BYTES_MAX {
            return Err(format!(
                "ERR the messages and other commands without keys of a transaction may have \
                 {KEYLESS_BYTES_MAX} bytes; split it"
            ));
        }
        self.keyless_bytes = bytes;
        if call.treatment.reach == Reach::Subscribers {
            let text =
                || format!("ERR a transaction may publish {MESSAGES_MAX} messages; split it");
            let count = self.keyless.len().saturating_sub(self.keyless_count);
            return if count < MESSAGES_MAX { Ok(()) } else { Err(text()) };
        }
        self.keyless_count += 1;
        if self.keyless_count > KEYLESS_MAX {
            return Err(format!("ERR a transaction may have {KEYLESS_MAX} commands without keys"));
        }
        self.report_count += usize::from(call.treatment.in_multi == InMulti::Report);
        if self.report_count > REPORTS_MAX {
            return Err(format!(
                "ERR a transaction may have {REPORTS_MAX} calls of ACL, CLUSTER, COMMAND, \
                 FUNCTION, KV.STATUS, LATENCY and SLOWLOG; split it"
            ));
        }
        Ok(())
    }

    /// Takes out the commands without keys if this is the answer to their `EXEC`. `token` is `None`
    /// for an answer that the engine had no part in.
    pub(crate) fn take_keyless(&mut self, token: Option<Token>) -> Option<Vec<Keyless>> {
        (self.is_executing() && self.token == token).then(|| std::mem::take(self).keyless)
    }

    /// Whether a command without keys is queued, or waits for the answer to its `EXEC`.
    pub(crate) const fn has_keyless(&self) -> bool {
        !self.keyless.is_empty()
    }

    /// Whether a command of pub/sub is queued, or waits for the answer to its `EXEC`.
    pub(crate) fn has_pubsub(&self) -> bool {
        self.keyless.iter().any(Keyless::is_broadcast)
    }

    /// Takes out the messages of the `EXEC` that the engine is executing, if it has any.
    pub(crate) fn take_publications(&mut self) -> Option<(Token, Vec<Publication>)> {
        let token = self.token.filter(|_| self.is_executing())?;
        let messages =
            self.keyless.drain(..).filter(|it| it.call.treatment().reach == Reach::Subscribers);
        let all: Vec<_> = messages.map(Keyless::into_publication).collect();
        (!all.is_empty()).then_some((token, all))
    }

    /// Whether commands without keys wait for the answer to their `EXEC`.
    const fn is_executing(&self) -> bool {
        !self.keyless.is_empty() && self.queue.is_none()
    }

    /// Takes out what the engine executes. `once` has the arguments of `KV.ONCE`, if that ends it.
    fn execute(&mut self, once: Option<&[&[u8]]>, now: WallMillis) -> Result<Step, Failure> {
        self.check(once)?;
        let gaps = self.keyless.iter().map(|it| it.position).collect();
        let queue = self.queue.replace(Queue::default()).expect("it is open");
        for it in &mut self.keyless {
            it.began = (it.call.id() == CommandId::Time && it.steps < queue.len()).then_some(now);
        }
        let (watched, size) = (std::mem::take(&mut self.watched), std::mem::take(&mut self.size));
        let (once, arguments, bytes) = (once.map(Packed::of), size.arguments, size.memory_bytes());
        Ok(Step::Execute(Box::new(Exec { queue, watched, gaps, once, arguments, bytes })))
    }

    /// Ends a transaction that is executed. Its commands without keys stay for the answer.
    pub(super) fn end(&mut self) {
        let Self { keyless, keyless_bytes, .. } = std::mem::take(self);
        (self.keyless, self.keyless_bytes) = (keyless, keyless_bytes);
    }

    /// Checks that the transaction may be executed.
    fn check(&mut self, once: Option<&[&[u8]]>) -> Result<(), Failure> {
        let refusal = match once {
            _ if self.is_stopped => return Err(Reply::stopped().into()),
            _ if self.failed => ABORTED,
            _ if self.lacks_watch() => "EXECABORT Transaction discarded because WATCH has failed.",
            // A saved reply does not tell whether the first attempt has sent the messages.
            Some(_) if self.has_pubsub() => {
                self.has_met_limit = true;
                "SESSIONCOMMAND a transaction with pub/sub has no session; end it with EXEC"
            }
            // Room for its key, so that a retry with `DISCARD` fits if the first attempt did.
            Some(args) => {
                let bytes = WATCH_FRAME_BYTES + args[1].len();
                return self.size.grow(Cost { arguments: 0, bytes });
            }
            None => return Ok(()),
        };
        let reply = self.refusal.take().unwrap_or_else(|| Reply::error(refusal));
        Err(if self.has_met_limit { Failure::Limit(reply) } else { reply.into() })
    }

    /// Records a `WATCH` that is refused, so that no transaction goes ahead without its keys.
    pub(super) fn miss_watch(&mut self, selection: Selection, call: &Call<'_>) {
        if !self.is_open() && call.count > 1 && self.watch(selection, call, WallMillis(0)).is_ok() {
            self.watching.clear();
        }
    }

    /// Asks for the versions of keys. The connection takes no other command until they are known.
    fn watch(
        &mut self,
        selection: Selection,
        call: &Call<'_>,
        now: WallMillis,
    ) -> Result<Command, Failure> {
        let (keys, each) = (call.rest(), WATCH_FRAME_BYTES + selection.database().key(b"").len());
        let cost = Cost { arguments: keys.len(), bytes: each * keys.len() + bytes_of(keys) };
        let grown = match FRAME_BYTES + self.size.bytes + cost.bytes <= WATCHED_BYTES_MAX {
            true => self.size.grow(cost),
            false => Err(limit(format!(
                "ERR the watched keys are larger than {WATCHED_BYTES_MAX} bytes, counting \
                 {WATCH_FRAME_BYTES} more for each; watch fewer"
            ))),
        };
        let decode = |()| Ok(command::decode_in(selection, call.spec, call.args, now)?);
        let command = grown.and_then(decode).inspect_err(|_| self.meet_limit())?;
        self.watching = command.keys().map(<[u8]>::to_vec).collect();
        // Cluster clients expect `WATCH` to be redirected, and go on using the connection.
        if selection != Selection::CLUSTER {
            self.unwatched.extend(self.watching.iter().cloned());
        }
        Ok(command)
    }

    /// Whether later commands must wait for the engine's answer: to `WATCH`, to a queued `WAIT`, or
    /// to an `EXEC` whose commands without keys may change the connection.
    pub(crate) const fn needs_reply(&self) -> bool {
        !self.watching.is_empty() || self.is_asking || self.is_executing()
    }

    /// Records the token of a submitted command, if the transaction needs its reply.
    pub(crate) fn sent(&mut self, token: Token) {
        self.token = Some(token).filter(|_| self.needs_reply());
    }

    /// Keeps the versions for `WATCH` or the reply of a queued command, if `token` asked for it.
    /// Returns the reply for the client.
    pub(crate) fn answered(&mut self, token: Token, reply: Reply) -> Reply {
        if self.token != Some(token) {
            return reply;
        }
        self.token = None;
        if std::mem::take(&mut self.is_asking) {
            self.keyless.last_mut().expect("nothing was taken since").reply = Some(reply);
            return Reply::Status("QUEUED");
        }
        let keys = std::mem::take(&mut self.watching);
        let Reply::Array(versions) = reply else { return reply };
        for (key, version) in keys.into_iter().zip(versions) {
            let Reply::Integer(version) = version else { continue };
            self.unwatched.remove(&key);
            self.watched.push(Watched { key, version });
        }
        Reply::OK
    }
}

#[cfg(test)]
mod tests {
    use coracle_acl::{UserId, Users};
    use coracle_engine::Database;
    use coracle_engine::command::{ReplyShape, Scope};

    use super::*;
    use crate::access::Identity;

    const CALLER: Caller =
        Caller { user: UserId::DEFAULT, selection: Selection::of(Database::FIRST) };

    fn build(step: Result<Step, Failure>, now: u64) -> Result<(Command, ReplyShape), Reply> {
        let user = Identity::first(&Users::unstored(&[], [0; 32]));
        let built = step.and_then(|step| match step {
            Step::Answer(reply) => Err(reply.into()),
            Step::Submit(command) => Ok((command, ReplyShape::Plain)),
            Step::Execute(exec) if !exec.is_empty() => {
                exec.build(&user, &Default::default(), WallMillis(now))
            }
            Step::Execute(_) | Step::Load(_) => Err(Reply::Array(Vec::new()).into()),
        });
        built.map_err(|it| match it {
            Failure::Answered(reply) | Failure::Limit(reply) => reply,
            Failure::Denied(denial) => panic!("{denial:?}"),
        })
    }

    /// The reply to a line; `*` if the engine gets a command.
    fn run(transaction: &mut Transaction, line: &str) -> String {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let Some(call) = &Call::find(&args) else {
            transaction.refused();
            return "unknown".to_owned();
        };
        let is_end = transaction.is_ended_by(call);
        if !transaction.queues(call) && !is_end && call.spec.scope != Scope::Transaction {
            return "at once".to_owned();
        }
        let step = transaction.take(CALLER, call, WallMillis(1));
        match step {
            Ok(_) if is_end => transaction.end(),
            Ok(_) => {}
            Err(_) if is_end => *transaction = Transaction::default(),
            Err(_) => transaction.refused(),
        }
        match build(step, 1) {
            Err(Reply::Status(text)) => text.to_owned(),
            Err(Reply::Error(text)) => text,
            Err(other) => format!("{other:?}"),
            Ok((command, _)) => format!("* {}", command.payload().len()),
        }
    }

    fn check(script: &[(&str, &str)]) {
        let mut transaction = Transaction::default();
        for (line, want) in script {
            let got = run(&mut transaction, line);
            assert!(got.starts_with(want), "{line}: {got}");
        }
    }

    #[test]
    fn commands_are_kept_until_exec() {
        check(&[
            ("SET a b", "at once"),
            ("MULTI", "OK"),
            ("SET a b", "QUEUED"),
            ("GET a", "QUEUED"),
            ("MULTI", "ERR MULTI calls can not be nested"),
            ("WATCH a", "ERR WATCH inside MULTI is not allowed"),
            ("QUIT", "at once"),
            ("EXEC", "* "),
            ("EXEC", "ERR EXEC without MULTI"),
            ("DISCARD", "ERR DISCARD without MULTI"),
            ("MULTI", "OK"),
            ("EXEC", "Array([])"),
            ("MULTI", "OK"),
            ("SET a b", "QUEUED"),
            ("DISCARD", "OK"),
            ("GET a", "at once"),
            ("UNWATCH", "OK"),
        ]);
    }

    /// If a client sends a whole transaction at once, it must not be executed in part.
    #[test]
    fn one_refused_command_stops_the_transaction() {
        for refused in ["NOSUCH a", "GET", "OBJECT x a", "FLUSHDB"] {
            let mut transaction = Transaction::default();
            run(&mut transaction, "MULTI");
            assert_eq!(run(&mut transaction, "SET a b"), "QUEUED");
            run(&mut transaction, refused);
            run(&mut transaction, "SET a b");
            let got = run(&mut transaction, "EXEC");
            assert!(got.starts_with("EXECABORT "), "{refused}: {got}");
            assert_eq!((transaction.bytes(), transaction.queued()), (0, None));
        }
    }

    #[test]
    fn commands_without_keys_wait_for_the_answer_to_exec() {
        let mut transaction = Transaction::default();
        for line in ["MULTI", "PING", "SET a b", "UNWATCH"] {
            run(&mut transaction, line);
            assert!(transaction.take_keyless(None).is_none(), "{line}");
        }
        assert_eq!(transaction.queued(), Some(3));
        assert!(run(&mut transaction, "EXEC").starts_with("* "));
        transaction.sent(Token(7));
        assert!(transaction.take_keyless(Some(Token(6))).is_none() && transaction.needs_reply());
        let keyless = transaction.take_keyless(Some(Token(7))).expect("they were queued");
        assert_eq!(keyless.iter().map(|it| it.position).collect::<Vec<_>>(), [0, 2]);
        assert_eq!((transaction.needs_reply(), transaction.bytes()), (false, 0));
        run(&mut transaction, "MULTI");
        (0..KEYLESS_MAX).for_each(|_| assert_eq!(run(&mut transaction, "PING"), "QUEUED"));
        assert!(run(&mut transaction, "PING").starts_with("ERR a transaction may have 1024"));
        assert!(run(&mut transaction, "EXEC").starts_with("EXECABORT"));
        assert!(!transaction.needs_reply());
    }

    /// A time to live counts from `EXEC` on, however long ago the command was queued.
    #[test]
    fn times_to_live_begin_with_exec() {
        let exec = |queued_at| {
            let mut transaction = Transaction::default();
            let mut take = |line: &str, now| {
                let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                transaction.take(CALLER, &Call::find(&args).expect(line), WallMillis(now))
            };
            take("MULTI", queued_at).unwrap();
            take("SET a b EX 10", queued_at).unwrap();
            build(take("EXEC", 20_000), 20_000)
        };
        assert!(exec(1).is_ok());
        assert_eq!(exec(1), exec(20_000));
    }

    #[test]
    fn a_transaction_is_as_long_as_one_command() {
        let mut transaction = Transaction::default();
        run(&mut transaction, "MULTI");
        transaction.size.bytes = REQUEST_BYTES_MAX - FRAME_BYTES - 38;
        assert_eq!(run(&mut transaction, "SET a b"), "QUEUED");
        let refusal = run(&mut transaction, "SET a b");
        assert!(refusal.starts_with("ERR the transaction is larger than 269484032"), "{refusal}");
        assert_eq!((run(&mut transaction, "SET a b").as_str(), transaction.bytes()), ("QUEUED", 0));
        assert!(run(&mut transaction, "EXEC").starts_with("EXECABORT"));
    }

    #[test]
    fn the_next_command_learns_why_a_transaction_was_aborted() {
        for (lines, want) in [(&["EXEC"][..], "OOM"), (&["SET a b", "EXEC"], "OOM EXECABORT")] {
            let mut transaction = Transaction::default();
            run(&mut transaction, "MULTI");
            transaction.abort(Reply::error("OOM"));
            let replies: Vec<_> = lines.iter().map(|line| run(&mut transaction, line)).collect();
            assert!(replies.join(" ").starts_with(want), "{replies:?}");
        }
    }

    #[test]
    fn shapes_have_the_positions_of_their_replies() {
        let mut transaction = Transaction::default();
        for line in ["MULTI", "PING", "GET a", "PING", "PING", "LPOP a 1", "GET a"] {
            run(&mut transaction, line);
        }
        let mut shapes = vec![ReplyShape::Plain; 4];
        shapes.push(ReplyShape::NullList);
        let (_, shape) = build(transaction.execute(None, WallMillis(1)), 1).expect("it is valid");
        assert_eq!(shape, ReplyShape::Transaction(shapes.into()));
    }

    /// What is counted is what the engine gets, so that it always fits into one command.
    #[test]
    fn the_size_is_that_of_the_encoding() {
        let mut transaction = Transaction::default();
        run(&mut transaction, "WATCH a bc");
        transaction.sent(Token(7));
        transaction.answered(Token(7), Reply::Array(vec![Reply::Integer(3); 2]));
        for line in ["MULTI", "SET a b", "INCR n"] {
            run(&mut transaction, line);
        }
        let counted = FRAME_BYTES + transaction.size.bytes;
        assert_eq!(run(&mut transaction, "KV.ONCE a 1 1 0 EXEC"), format!("* {counted}"));
    }

    /// The versions that `WATCH` asks for go with the next transaction, and only with that.
    #[test]
    fn watched_keys_go_with_the_next_transaction() {
        let mut transaction = Transaction::default();
        let plain = |transaction: &mut Transaction| {
            run(transaction, "MULTI");
            run(transaction, "SET a b");
            run(transaction, "EXEC")
        };
        let without = plain(&mut transaction);
        assert!(run(&mut transaction, "WATCH k1 k2").starts_with("* "));
        assert!(transaction.needs_reply());
        transaction.sent(Token(7));
        let other = transaction.answered(Token(6), Reply::Integer(1));
        assert_eq!((other, transaction.needs_reply()), (Reply::Integer(1), true));
        let versions = Reply::Array(vec![Reply::Integer(3), Reply::Integer(0)]);
        assert_eq!(transaction.answered(Token(7), versions), Reply::OK);
        assert_eq!((transaction.needs_reply(), transaction.watched()), (false, 2));
        assert_ne!(plain(&mut transaction), without);
        assert_eq!(plain(&mut transaction), without, "they are forgotten");
        // There is nothing to execute, but the engine still has to check the watched keys.
        run(&mut transaction, "WATCH k");
        transaction.sent(Token(7));
        transaction.answered(Token(7), Reply::Array(vec![Reply::Integer(3)]));
        run(&mut transaction, "MULTI");
        assert!(run(&mut transaction, "EXEC").starts_with("* "));
        run(&mut transaction, "WATCH k");
        transaction.sent(Token(8));
        let moved = Reply::error("MOVED 1 h:1");
        assert_eq!(transaction.answered(Token(8), moved.clone()), moved);
        assert_eq!((transaction.needs_reply(), transaction.watched()), (false, 0));
    }
}
