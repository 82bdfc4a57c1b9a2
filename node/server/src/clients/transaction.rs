//! `MULTI`, `EXEC`, `DISCARD`, `WATCH`, `UNWATCH` (Redis, "Transactions"): a connection keeps the
//! commands, and the engine executes them as one.

use std::collections::BTreeSet;

use coracle_acl::UserId;
use coracle_engine::command::{
    self, COMMAND_BYTES_MAX, Command, CommandId, Once, ReplyShape, Scope, Selection, Spec, Wait,
    Watched, transaction, transaction_once,
};
use coracle_engine::{Database, Publication, Reply, Token, WallMillis};

use crate::access::Caller;
use crate::{admin, scripts};

/// Memory that an argument or a watched key takes in addition to its own bytes.
const EACH_BYTES: usize = 48;
/// Arguments of all commands of a transaction, with their names and the watched keys: enough for
/// a `SET` on as many keys as a transaction may have. Short ones cost far more than their bytes.
const ARGUMENTS_MAX: usize = 300_000;
/// What the encoding of a transaction adds: for its header and a session, for each command, and for
/// each watched key.
const FRAME_BYTES: usize = 64;
const COMMAND_FRAME_BYTES: usize = 4;
const WATCH_FRAME_BYTES: usize = 44;
/// Commands without keys in one transaction: all of them are executed in one turn of the core.
/// Messages do not count, as they are only queued then.
const KEYLESS_MAX: usize = 1024;
/// How many of them may be [reports](is_report). This bounds the reply before anything is executed.
const REPORTS_MAX: usize = 64;
/// What a `WAIT` in a transaction becomes. As in Redis it waits for no replica, and counts those
/// that have the writes before the transaction; so it is asked when it is queued.
const QUEUED_WAIT: Wait = Wait { replicas: 0, timeout_ms: 1000 };

/// A validated command that waits for `EXEC`.
#[derive(Clone, Debug)]
struct Queued {
    spec: &'static Spec,
    args: Vec<Box<[u8]>>,
    /// The database at its place in the transaction.
    selection: Selection,
}

impl Queued {
    /// Decodes the command as if it were sent now: times to live count from `now`.
    fn decode(&self, user: UserId, now: WallMillis) -> Result<Command, Reply> {
        let args: Vec<&[u8]> = self.args.iter().map(|arg| &**arg).collect();
        let selection = self.selection;
        match self.spec.scope {
            Scope::Script => scripts::decode(Caller { user, selection }, self.spec, &args),
            _ => command::decode_in(selection, self.spec, &args, now),
        }
    }
}

/// A command of a transaction that the node executes, after the engine has executed the others.
#[derive(Clone, Debug)]
pub(crate) struct Keyless {
    /// The position of its reply among those of `EXEC`.
    pub(crate) position: usize,
    /// The commands on keys before it.
    pub(crate) steps: usize,
    /// Its row in the table of commands.
    pub(crate) spec: &'static Spec,
    /// Its name and arguments.
    pub(crate) args: Vec<Box<[u8]>>,
    /// Its reply, if that is known before `EXEC`.
    pub(crate) reply: Option<Reply>,
}

/// The size of a transaction's commands and watched keys, as its limits count it.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    arguments: usize,
    bytes: usize,
    /// Messages reach no log, so they have as much room again.
    message_bytes: usize,
}

impl Size {
    /// Counts more. The error names the limit that is exceeded.
    fn grow(&mut self, arguments: usize, bytes: usize) -> Result<(), Reply> {
        self.arguments += arguments;
        self.bytes += bytes;
        if self.arguments > ARGUMENTS_MAX {
            return Err(Reply::Error(format!(
                "ERR a transaction may have {ARGUMENTS_MAX} arguments, counting the names of its \
                 commands and watched keys; split it"
            )));
        }
        if FRAME_BYTES + self.bytes.max(self.message_bytes) > COMMAND_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR the transaction is larger than {COMMAND_BYTES_MAX} bytes, counting about 40 \
                 more for each command and watched key; split it"
            )));
        }
        Ok(())
    }
}

/// The transaction state of a connection: queued commands and watched keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transaction {
    /// The commands on keys since `MULTI`; `None` outside of it.
    queue: Option<Vec<Queued>>,
    /// The other commands since `MULTI`. They stay until `EXEC` is answered.
    keyless: Vec<Keyless>,
    /// How many of them count against [`KEYLESS_MAX`].
    keyless_count: usize,
    report_count: usize,
    /// The database of the next command, once a `SELECT` is queued. That of the connection changes
    /// only if the transaction is executed.
    selection: Option<Selection>,
    size: Size,
    /// A command was refused, so `EXEC` will execute none.
    failed: bool,
    /// That is because a write before the transaction has failed.
    is_stopped: bool,
    watched: Vec<Watched>,
    /// Keys that `WATCH` has failed to watch. A pipelined `EXEC` must not go ahead without them.
    unwatched: BTreeSet<Vec<u8>>,
    /// Keys whose versions are being asked for, with the prefix of their database.
    watching: Vec<Vec<u8>>,
    /// The last of `keyless` is a `WAIT` whose reply is being asked for.
    is_counting: bool,
    /// The command that asks for either, or the `EXEC` that `keyless` waits for, once it is sent.
    token: Option<Token>,
}

fn bytes_of(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len()).sum()
}

const fn is_message(spec: &Spec) -> bool {
    matches!(spec.id, CommandId::Publish | CommandId::SPublish)
}

/// Whether a command without keys may have a reply that is far longer than its arguments.
const fn is_report(spec: &Spec) -> bool {
    use CommandId::{Acl, Cluster, Command, KvStatus, Latency, SlowLog};
    matches!(spec.id, Acl | Cluster | Command | KvStatus | Latency | SlowLog)
}

fn is_named(name: &[u8], id: CommandId) -> bool {
    command::lookup(name).is_some_and(|spec| spec.id == id)
}

/// Whether a command executes the open transaction: `EXEC`, or `KV.ONCE` with `EXEC` or `DISCARD`.
pub(super) fn is_end(spec: &Spec, args: &[&[u8]]) -> bool {
    let ends = |name: &&[u8]| is_named(name, CommandId::Exec) || is_named(name, CommandId::Discard);
    spec.id == CommandId::Exec || (spec.id == CommandId::KvOnce && args.get(5).is_some_and(ends))
}

/// The connection's next action for a command of a transaction.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Send this reply.
    Answer(Reply),
    /// Execute this command instead.
    Submit(Command),
}

impl Transaction {
    /// Whether a command belongs to this transaction, instead of being executed at once.
    pub(crate) fn takes(&self, spec: &Spec) -> bool {
        let at_once = matches!(spec.id, CommandId::Quit | CommandId::Reset);
        spec.scope == Scope::Transaction || (self.queue.is_some() && !at_once)
    }

    /// Number of queued commands; `None` outside of `MULTI`.
    pub(crate) fn queued(&self) -> Option<usize> {
        self.queue.as_ref().map(|queue| queue.len() + self.keyless.len())
    }

    /// The queued commands with their arguments.
    pub(crate) fn calls(&self) -> impl Iterator<Item = (&'static Spec, Vec<&[u8]>)> {
        let on_keys = self.queue.iter().flatten().map(|it| (it.spec, &it.args));
        let all = on_keys.chain(self.keyless.iter().map(|it| (it.spec, &it.args)));
        all.map(|(spec, args)| (spec, args.iter().map(|arg| &**arg).collect()))
    }

    /// The shape that the reply of `EXEC` would have now.
    pub(crate) fn reply_shape(&self) -> ReplyShape {
        let queue = self.queue.iter().flatten();
        let mut shapes: Vec<_> = queue.map(|it| ReplyShape::of(it.spec, &it.args)).collect();
        self.keyless
            .iter()
            .for_each(|it| shapes.insert(it.position.min(shapes.len()), ReplyShape::Plain));
        ReplyShape::Transaction(shapes.into())
    }

    /// Number of watched keys.
    pub(crate) const fn watched(&self) -> usize {
        self.watched.len()
    }

    /// Bytes that the transaction holds.
    pub(crate) const fn bytes(&self) -> usize {
        self.size.bytes + self.size.message_bytes + EACH_BYTES * self.size.arguments
    }

    /// Records that a command was refused before it was queued. Within `MULTI`, this aborts the
    /// `EXEC`.
    pub(crate) const fn refused(&mut self) {
        self.failed |= self.queue.is_some();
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

    /// Queues or executes a command of `caller` for which [`Transaction::takes`] is true.
    pub(crate) fn take(
        &mut self,
        caller: Caller,
        spec: &'static Spec,
        args: &[&[u8]],
        now: WallMillis,
    ) -> Step {
        if !spec.accepts(args.len()) {
            self.refused();
            if spec.id == CommandId::Exec && self.queue.is_some() {
                *self = Self::default();
                let text = "EXECABORT Transaction discarded because of: wrong number of arguments";
                return Step::Answer(Reply::error(text));
            }
            return Step::Answer(command::wrong_arity(spec));
        }
        let (is_open, user) = (self.queue.is_some(), caller.user);
        let selection = self.selection.unwrap_or(caller.selection);
        let caller = Caller { user, selection };
        let refusal = match spec.id {
            CommandId::Multi if is_open => "ERR MULTI calls can not be nested",
            CommandId::Watch if is_open => "ERR WATCH inside MULTI is not allowed",
            CommandId::Exec if !is_open => "ERR EXEC without MULTI",
            CommandId::Discard if !is_open => "ERR DISCARD without MULTI",
            CommandId::Exec => return self.execute(user, None, now),
            CommandId::KvOnce if is_end(spec, args) => return self.execute(user, Some(args), now),
            CommandId::Watch => return self.watch(selection, spec, args, now),
            CommandId::Multi => {
                self.queue = Some(Vec::new());
                return Step::Answer(Reply::OK);
            }
            // The reply to `HELLO` could change its protocol halfway; the others need the engine.
            CommandId::Hello
            | CommandId::KvConfig
            | CommandId::KvLoad
            | CommandId::KvNoteBackup => {
                return Step::Answer(self.push(caller, spec, args, now));
            }
            _ if spec.is_kv_order() => return Step::Answer(self.push(caller, spec, args, now)),
            CommandId::Wait if Wait::parse(args[1], args[2]).is_ok() => {
                let reply = self.push_keyless(spec, args);
                self.is_counting = !matches!(reply, Reply::Error(_));
                return match self.is_counting {
                    true => Step::Submit(QUEUED_WAIT.command(now)),
                    false => Step::Answer(reply),
                };
            }
            CommandId::Select if is_open => {
                // `EXEC` reports a wrong index, and the commands behind it keep their database.
                self.selection = Some(selection.select(args[1]).unwrap_or(selection));
                return Step::Answer(self.push_keyless(spec, args));
            }
            CommandId::Script => return Step::Answer(self.push_keyless(spec, args)),
            id if is_open && (spec.scope == Scope::Node || id == CommandId::Unwatch) => {
                return Step::Answer(self.push_keyless(spec, args));
            }
            CommandId::Discard | CommandId::Unwatch => {
                *self = Self::default();
                return Step::Answer(Reply::OK);
            }
            _ => return Step::Answer(self.push(caller, spec, args, now)),
        };
        Step::Answer(Reply::error(refusal))
    }

    /// Keeps a command for `EXEC`.
    fn push(
        &mut self,
        caller: Caller,
        spec: &'static Spec,
        args: &[&[u8]],
        now: WallMillis,
    ) -> Reply {
        let checked = match spec.scope {
            Scope::Data if spec.id == CommandId::KvOnce => {
                Err(Reply::error("SESSIONCOMMAND in a transaction, KV.ONCE goes before EXEC only"))
            }
            Scope::Data => command::decode_in(caller.selection, spec, args, now),
            Scope::Script => scripts::decode(caller, spec, args),
            _ => Err(Reply::Error(format!("ERR '{}' is not allowed in a transaction", spec.name))),
        };
        // What is kept may be longer than its encoding, which drops options, or shorter: the
        // payload of `RESTORE` may be compressed.
        let bytes = |it: Command| bytes_of(args).max(COMMAND_FRAME_BYTES + it.payload().len());
        match checked.and_then(|it| self.size.grow(args.len(), bytes(it))) {
            Ok(()) => {
                let args = args.iter().map(|&arg| arg.into()).collect();
                self.queue.get_or_insert_default().push(Queued {
                    spec,
                    args,
                    selection: caller.selection,
                });
                Reply::Status("QUEUED")
            }
            Err(refusal) => {
                (self.queue, self.size, self.failed) = (Some(Vec::new()), Size::default(), true);
                self.keyless.clear();
                refusal
            }
        }
    }

    /// Keeps a command without keys for `EXEC`.
    fn push_keyless(&mut self, spec: &'static Spec, args: &[&[u8]]) -> Reply {
        if let Err(refusal) = self.admit_keyless(spec, args) {
            self.failed = true;
            return refusal;
        }
        let position = self.queued().unwrap_or(0);
        let args = args.iter().map(|&arg| arg.into()).collect();
        let steps = self.queue.as_ref().map_or(0, Vec::len);
        self.keyless.push(Keyless { position, steps, spec, args, reply: None });
        Reply::Status("QUEUED")
    }

    /// Counts a command without keys. After the commit it would be too late to refuse it.
    fn admit_keyless(&mut self, spec: &Spec, args: &[&[u8]]) -> Result<(), Reply> {
        if is_message(spec) {
            self.size.message_bytes += bytes_of(args);
            return self.size.grow(args.len(), 0);
        }
        self.keyless_count += 1;
        if self.keyless_count > KEYLESS_MAX {
            let text = format!("ERR a transaction may have {KEYLESS_MAX} commands without keys");
            return Err(Reply::Error(text));
        }
        self.report_count += usize::from(is_report(spec));
        if self.report_count > REPORTS_MAX {
            return Err(Reply::Error(format!(
                "ERR a transaction may have {REPORTS_MAX} calls of ACL, CLUSTER, COMMAND, \
                 KV.STATUS, LATENCY and SLOWLOG; split it"
            )));
        }
        admin::check_in_transaction(spec, args)?;
        self.size.grow(args.len(), bytes_of(args))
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
        self.keyless.iter().any(|command| command.spec.is_pubsub())
    }

    /// The `EXEC` that the engine is executing and its messages, if it has any.
    pub(crate) fn publications(&self) -> Option<(Token, Vec<Publication>)> {
        let token = self.token.filter(|_| self.is_executing())?;
        let publication = |command: &Keyless| Publication {
            channel: command.args[1].clone(),
            message: command.args[2].clone(),
            is_sharded: command.spec.id == CommandId::SPublish,
        };
        let all: Vec<_> =
            self.keyless.iter().filter(|it| is_message(it.spec)).map(publication).collect();
        (!all.is_empty()).then_some((token, all))
    }

    /// Whether commands without keys wait for the answer to their `EXEC`.
    const fn is_executing(&self) -> bool {
        !self.keyless.is_empty() && self.queue.is_none()
    }

    /// Ends the transaction. `once` has the arguments of `KV.ONCE`, if that ends it.
    fn execute(&mut self, user: UserId, once: Option<&[&[u8]]>, now: WallMillis) -> Step {
        let mut ended = std::mem::take(self);
        if !ended.failed && !ended.keyless.is_empty() {
            (self.keyless, self.size) = (std::mem::take(&mut ended.keyless), ended.size);
        }
        let command = ended.commands(user, now).and_then(|commands| match once {
            // A saved reply does not tell whether the first attempt has sent the messages.
            Some(_) if self.has_pubsub() => Err(Reply::error(
                "SESSIONCOMMAND a transaction with pub/sub has no session; end it with EXEC",
            )),
            Some(args) => ended.in_session(&Once::parse(args)?, &commands, now),
            None if commands.is_empty() && ended.watched.is_empty() => {
                Err(Reply::Array(Vec::new()))
            }
            None => Ok(transaction(&ended.watched, &commands, now)),
        });
        command.map_or_else(Step::Answer, Step::Submit)
    }

    fn commands(&self, user: UserId, now: WallMillis) -> Result<Vec<Command>, Reply> {
        if self.is_stopped {
            return Err(Reply::stopped());
        }
        if self.failed {
            return Err(Reply::error(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }
        if self.lacks_watch() {
            return Err(Reply::error("EXECABORT Transaction discarded because WATCH has failed."));
        }
        self.queue.iter().flatten().map(|queued| queued.decode(user, now)).collect()
    }

    fn in_session(
        mut self,
        once: &Once<'_>,
        commands: &[Command],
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
        if self.queue.iter().flatten().any(|queued| queued.spec.scope == Scope::Script) {
            return Err(Reply::error("SESSIONCOMMAND a transaction with a script has no session"));
        }
        // Room for that key, so that a retry with `DISCARD` fits if the first attempt did.
        self.size.grow(0, WATCH_FRAME_BYTES + once.key.len())?;
        let first = commands.first().and_then(|command| command.keys().next());
        let first = first.or_else(|| Some(&self.watched.first()?.key));
        once.check_key(first.map(|key| Database::split(key).1))?;
        Ok(transaction_once(&self.watched, commands, now, once.tag))
    }

    /// Asks for the versions of keys. The connection takes no other command until they are known.
    fn watch(
        &mut self,
        selection: Selection,
        spec: &Spec,
        args: &[&[u8]],
        now: WallMillis,
    ) -> Step {
        let (keys, each) = (&args[1..], WATCH_FRAME_BYTES + selection.database().key(b"").len());
        let grown = self.size.grow(keys.len(), each * keys.len() + bytes_of(keys));
        match grown.and_then(|()| command::decode_in(selection, spec, args, now)) {
            Ok(command) => {
                self.watching = command.keys().map(<[u8]>::to_vec).collect();
                // Cluster clients expect `WATCH` to be redirected, and go on using the connection.
                if selection != Selection::CLUSTER {
                    self.unwatched.extend(self.watching.iter().cloned());
                }
                Step::Submit(command)
            }
            Err(refusal) => {
                self.failed = true;
                Step::Answer(refusal)
            }
        }
    }

    /// Whether later commands must wait for the engine's answer: to `WATCH`, to a queued `WAIT`, or
    /// to an `EXEC` whose commands without keys may change the connection.
    pub(crate) const fn needs_reply(&self) -> bool {
        !self.watching.is_empty() || self.is_counting || self.is_executing()
    }

    /// Records the token of a submitted command, if the transaction needs its reply.
    pub(crate) fn sent(&mut self, token: Token) {
        self.token = Some(token).filter(|_| self.needs_reply());
    }

    /// Keeps the versions for `WATCH` or the count for `WAIT`, if `token` is that of their request.
    /// Returns the reply for the client.
    pub(crate) fn answered(&mut self, token: Token, reply: Reply) -> Reply {
        if self.token != Some(token) {
            return reply;
        }
        self.token = None;
        if std::mem::take(&mut self.is_counting) {
            self.keyless.last_mut().expect("nothing was taken since the WAIT").reply = Some(reply);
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
    use super::*;

    const CALLER: Caller =
        Caller { user: UserId::DEFAULT, selection: Selection::of(Database::FIRST) };

    /// The reply to a line; `*` if the engine gets a command.
    fn run(transaction: &mut Transaction, line: &str) -> String {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let Some(spec) = command::lookup(args[0]) else {
            transaction.refused();
            return "unknown".to_owned();
        };
        if !transaction.takes(spec) {
            return "at once".to_owned();
        }
        match transaction.take(CALLER, spec, &args, WallMillis(1)) {
            Step::Answer(Reply::Status(text)) => text.to_owned(),
            Step::Answer(Reply::Error(text)) => text,
            Step::Answer(other) => format!("{other:?}"),
            Step::Submit(command) => format!("* {}", command.payload().len()),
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
            ("EXEC x", "EXECABORT Transaction discarded because of: wrong number"),
            ("EXEC x", "ERR wrong number of arguments for 'exec'"),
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
        for refused in ["NOSUCH a", "GET", "INCRBY a x", "DBSIZE", "ECHO", "HELLO 3"] {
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
                transaction.take(
                    CALLER,
                    command::lookup(args[0]).expect(line),
                    &args,
                    WallMillis(now),
                )
            };
            take("MULTI", queued_at);
            take("SET a b EX 10", queued_at);
            take("EXEC", 20_000)
        };
        assert!(matches!(exec(1), Step::Submit(_)));
        assert_eq!(exec(1), exec(20_000));
    }

    /// Memory is bounded by what one command may have.
    #[test]
    fn a_transaction_is_as_long_as_one_command() {
        let mut transaction = Transaction::default();
        run(&mut transaction, "MULTI");
        let set = format!("SET a {}", "v".repeat(COMMAND_BYTES_MAX / 4));
        let replies: Vec<_> = (0..4).map(|_| run(&mut transaction, &set)).collect();
        assert_eq!(replies[2], "QUEUED");
        assert!(replies[3].starts_with("ERR the transaction is larger"), "{}", replies[3]);
        assert!(run(&mut transaction, "EXEC").starts_with("EXECABORT"));
    }

    /// 70,000 short commands were refused as larger than 9 MiB, four times their size.
    #[test]
    fn short_commands_meet_the_limit_that_is_named() {
        let fill = |line: &str| {
            let mut transaction = Transaction::default();
            run(&mut transaction, "MULTI");
            let mut replies = (0..).map(|count| (count, run(&mut transaction, line)));
            replies.find(|(_, reply)| reply != "QUEUED").expect("there is a limit")
        };
        let (count, refusal) = fill("SET k000001 ab");
        assert_eq!(count, 100_000);
        assert!(refusal.starts_with("ERR a transaction may have 300000 arguments"), "{refusal}");
        let (count, refusal) = fill(&format!("SET k {}", "v".repeat(99)));
        assert_eq!(count, (COMMAND_BYTES_MAX - FRAME_BYTES) / (100 + 36));
        assert!(refusal.starts_with("ERR the transaction is larger than 9437184"), "{refusal}");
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
