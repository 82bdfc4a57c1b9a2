//! The same random commands on both servers, from empty databases to a comparison of all contents.

use std::collections::BTreeSet;

use coracle_engine::command::{self, CommandId, Scope};
use coracle_engine::{Reply, WallMillis};

use super::differences::{Known, always_changes, is_beyond_lua, known, overflows_in_redis};
use super::generate::Generator;
use super::redis::Redis;
use super::wire::{Answer, Call, Wire, call, show};
use crate::common::client::text;

/// Pipelines, transactions, scripts and writes of a session in one episode.
const STEPS: usize = 24;

/// Why an episode ends early.
pub(crate) enum End {
    /// By a known difference the servers hold different values.
    Parted,
    /// This difference is not known.
    Differs(String),
}

pub(crate) struct Episode<'a> {
    generator: Generator,
    ours: Wire,
    theirs: Wire,
    version: (u32, u32),
    /// The id for `KV.ONCE`, and its last number.
    session: (i64, u64),
    /// The commands that both servers have executed without an error.
    compared: &'a mut BTreeSet<CommandId>,
}

impl<'a> Episode<'a> {
    pub(crate) fn new(
        generator: Generator,
        (port, redis): (u16, &Redis),
        protocol: u64,
        compared: &'a mut BTreeSet<CommandId>,
    ) -> Self {
        let mut ours = Wire::connect(port, protocol);
        let theirs = Wire::connect(redis.port, protocol);
        let Reply::Integer(client) = ours.call(&call("KV.SESSION")).reply else {
            panic!("no session")
        };
        Self { generator, ours, theirs, version: redis.version, session: (client, 0), compared }
    }

    pub(crate) fn run(mut self) -> Result<(), End> {
        let fill = self.generator.fill("MSET $key $value $key $value $key $value $key $value");
        self.both(&[call("FLUSHALL"), fill])?;
        for _ in 0..STEPS {
            match self.generator.rng.u8(..9) {
                0 => self.write_in_session()?,
                1 => self.transaction(false)?,
                3 => self.scripts()?,
                2 => self.watched_transaction()?,
                _ => {
                    let count = self.generator.rng.usize(1..12);
                    let calls: Vec<_> = (0..count).map(|_| self.any_call()).collect();
                    self.both(&calls)?;
                }
            }
        }
        self.compare_contents()
    }

    /// Sends a pipeline to both, and compares the replies.
    fn both(&mut self, calls: &[Call]) -> Result<(), End> {
        let ours = self.ours.pipeline(calls);
        let theirs = self.theirs.pipeline(&calls.iter().map(for_redis).collect::<Vec<_>>());
        self.compare_all(calls, &ours, &theirs)
    }

    fn compare_all(
        &mut self,
        calls: &[Call],
        ours: &[Answer],
        theirs: &[Answer],
    ) -> Result<(), End> {
        let mut answers = calls.iter().zip(ours.iter().zip(theirs));
        answers.try_for_each(|(call, (ours, theirs))| self.compare(call, ours, theirs))
    }

    fn compare(&mut self, call: &Call, ours: &Answer, theirs: &Answer) -> Result<(), End> {
        let id = command::lookup(&call[0]).expect("a command of the table").id;
        if !matches!(ours.reply, Reply::Error(_)) {
            self.compared.insert(id);
        }
        let is_other_name = || text(&ours.reply).replace("'put'", "'set'") == text(&theirs.reply);
        if ours.bytes == theirs.bytes || (id == CommandId::Put && is_other_name()) {
            return Ok(());
        }
        match known(self.version, call, &ours.reply, &theirs.reply) {
            Some(Known::InReply) => Ok(()),
            Some(Known::InContents) => Err(End::Parted),
            None => Err(End::Differs(format!(
                "{}\n  Coracle: {}\n  Redis:   {}",
                show(call),
                ours.bytes.escape_ascii(),
                theirs.bytes.escape_ascii()
            ))),
        }
    }

    /// Coracle gets a write twice in `KV.ONCE`, Redis gets it once.
    fn write_in_session(&mut self) -> Result<(), End> {
        let (write, key) = loop {
            let call = self.valid_call();
            let spec = command::lookup(&call[0]).expect("it is valid");
            let key = spec.key_positions(call.len()).next().map(|at| call[at].clone());
            if let Some(key) = key.filter(|_| spec.scope == Scope::Data && spec.has_flag("write")) {
                break (call, key);
            }
        };
        self.session.1 += 1;
        let (client, number) = self.session;
        let mut once = call(&format!("KV.ONCE - {client} {number} {}", number - 1));
        once[1] = key;
        once.extend(write.clone());
        let theirs = self.theirs.call(&for_redis(&write));
        for _ in 0..2 {
            let ours = self.ours.call(&once);
            self.compare(&write, &ours, &theirs)?;
        }
        self.compared.insert(CommandId::KvOnce);
        Ok(())
    }

    /// A script that passes any command on, and one of those that libraries use.
    fn scripts(&mut self) -> Result<(), End> {
        let inner = self.valid_call();
        let spec = command::lookup(&inner[0]).expect("it is valid");
        let keys: Vec<_> = spec.key_positions(inner.len()).map(|at| inner[at].clone()).collect();
        let body = b"return redis.pcall(unpack(ARGV))".to_vec();
        let load = vec![b"SCRIPT".to_vec(), b"LOAD".to_vec(), body.clone()];
        self.both(std::slice::from_ref(&load))?;
        let digest = text(&self.ours.call(&load).reply).into_bytes();
        let (name, script) = match self.generator.rng.bool() {
            true => ("EVAL", body),
            false => ("EVALSHA", digest),
        };
        let name = if spec.has_flag("write") { name.to_owned() } else { format!("{name}_RO") };
        let head = vec![name.clone().into(), script, keys.len().to_string().into()];
        let eval = [head, keys, for_redis(&inner)].concat();
        let (ours, theirs) = (self.ours.call(&eval), self.theirs.call(&eval));
        if !is_beyond_lua(&ours.reply) {
            self.compare(&inner, &ours, &theirs)?;
        }
        if !matches!(ours.reply, Reply::Error(_)) {
            self.compared.insert(command::lookup(name.as_bytes()).expect("it exists").id);
        }
        let script = self.generator.script();
        self.both(&[script])
    }

    fn watched_transaction(&mut self) -> Result<(), End> {
        let (watch, between) = (self.generator.fill("WATCH $key $key"), self.any_call());
        let may_abort = always_changes(&between);
        let unwatch = (self.generator.rng.u8(..8) == 0).then(|| call("UNWATCH"));
        self.both(&[watch, between].into_iter().chain(unwatch).collect::<Vec<_>>())?;
        self.transaction(may_abort)
    }

    fn transaction(&mut self, may_abort: bool) -> Result<(), End> {
        let mut calls = vec![call("MULTI")];
        for _ in 0..self.generator.rng.usize(..7) {
            let is_any = self.generator.rng.u8(..8) == 0;
            calls.push(if is_any { self.any_call() } else { self.valid_call() });
        }
        let ours = self.ours.pipeline(&calls);
        let theirs = self.theirs.pipeline(&calls.iter().map(for_redis).collect::<Vec<_>>());
        // Coracle refuses a wrong option at once, and then the whole transaction. Redis queues it.
        let mut is_refused = false;
        for (call, (ours, theirs)) in calls.iter().zip(ours.iter().zip(&theirs)) {
            let is_early = matches!(ours.reply, Reply::Error(_)) && !is_valid(call);
            if is_early && theirs.reply == Reply::Status("QUEUED") {
                is_refused = true;
            } else {
                self.compare(call, ours, theirs)?;
            }
        }
        let (exec, discard) = (call("EXEC"), call("DISCARD"));
        if self.generator.rng.u8(..12) == 0 {
            return self.both(&[discard]);
        }
        let ours = self.ours.call(&exec);
        let is_aborted = text(&ours.reply).starts_with("EXECABORT");
        if (is_refused && is_aborted) || (may_abort && ours.reply == Reply::Null) {
            self.theirs.call(&discard);
            return Ok(());
        }
        let theirs = self.theirs.call(&exec);
        match (&ours.reply, &theirs.reply) {
            (Reply::Array(a), Reply::Array(b)) if a.len() == b.len() => {
                self.compared.insert(CommandId::Exec);
                self.compare_all(&calls[1..], &ours.items(), &theirs.items())
            }
            _ => self.compare(&exec, &ours, &theirs),
        }
    }

    fn any_call(&mut self) -> Call {
        let mut calls = std::iter::repeat_with(|| self.generator.call());
        calls.find(|call| !overflows_in_redis(call)).expect("it never ends")
    }

    fn valid_call(&mut self) -> Call {
        std::iter::repeat_with(|| self.any_call()).find(is_valid).expect("it never ends")
    }

    fn compare_contents(&mut self) -> Result<(), End> {
        let keys = |wire: &mut Wire| {
            let Reply::Array(keys) = wire.call(&call("KEYS *")).reply else { panic!("no keys") };
            let bytes = |key| if let Reply::Bulk(key) = key { key } else { panic!("{key:?}") };
            keys.into_iter().map(bytes).collect::<BTreeSet<_>>()
        };
        let all = &keys(&mut self.ours) | &keys(&mut self.theirs);
        let reads =
            |key: Vec<u8>| ["GET", "PEXPIRETIME"].map(|name| vec![name.into(), key.clone()]);
        self.both(&all.into_iter().flat_map(reads).collect::<Vec<_>>())
    }
}

fn is_valid(call: &Call) -> bool {
    let args: Vec<_> = call.iter().map(Vec::as_slice).collect();
    command::decode(&args, WallMillis(1)).is_ok()
}

/// Redis has no `PUT`.
fn for_redis(call: &Call) -> Call {
    let mut call = call.clone();
    if call[0].eq_ignore_ascii_case(b"put") {
        call[0] = b"SET".to_vec();
    }
    call
}
