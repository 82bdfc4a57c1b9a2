//! The state of clients with a session, and the requests that they send.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::command::{
    Command, Once, Selection, SessionLimits, SessionTag, Watched, decode_once, transaction,
    transaction_once,
};
use coracle_engine::{Reply, WallMillis};

use crate::client::{Call, Open};
use crate::queue::Micros;
use crate::transactions::scripts::decode;

/// No key has this version: `DISCARD` is a transaction that watches it.
pub(crate) const DISCARD_VERSION: i64 = -1;

/// The sessions of a run.
#[derive(Default)]
pub(crate) struct Sessions {
    /// By the index of the client.
    pub(crate) clients: BTreeMap<usize, Session>,
    /// The time at which each id was requested.
    pub(crate) issued: BTreeMap<u64, Micros>,
    /// When a wall clock that may have jumped last measured an outage, and so moved log time.
    pub(crate) time_jumped: Option<Micros>,
}

impl Sessions {
    pub(crate) fn of(&mut self, client: usize) -> &mut Session {
        self.clients.entry(client).or_default()
    }

    pub(crate) fn is_waiting(&self, client: usize) -> bool {
        self.clients.get(&client).is_some_and(|session| !session.awaited.is_empty())
    }
}

/// One client. Its numbers go on from one id to the next.
#[derive(Default)]
pub(crate) struct Session {
    /// For new commands.
    pub(crate) id: Option<u64>,
    pub(crate) last_number: u64,
    /// All unacknowledged requests, by sequence number.
    pub(crate) requests: BTreeMap<u64, Request>,
    /// The requests to send again until they are answered.
    pub(crate) due: BTreeSet<u64>,
    /// By step of the pipeline under way.
    pub(crate) awaited: BTreeMap<usize, Awaited>,
    /// When that pipeline was sent.
    pub(crate) sent_ns: u64,
    /// A transaction whose `WATCH` has returned this version.
    pub(crate) watching: Option<(Vec<Call>, i64)>,
}

/// The purpose of an awaited reply.
pub(crate) enum Awaited {
    /// A new id, which must be above this one.
    Id(u64),
    /// The `WATCH` before this transaction.
    Watch(Vec<Call>),
    Request {
        number: u64,
        acknowledged: u64,
    },
}

/// How the commands of a request are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Without `KV.ONCE`.
    Plain,
    Write,
    Transaction,
    /// A transaction whose key must have this version.
    Watched(i64),
}

/// A command or transaction, from its first attempt until it is acknowledged.
pub(crate) struct Request {
    pub(crate) id: u64,
    pub(crate) form: Form,
    pub(crate) parts: Vec<Open>,
    pub(crate) attempts: u32,
    /// Some attempt may have been executed.
    pub(crate) is_uncertain: bool,
    pub(crate) reply: Option<Reply>,
}

impl Session {
    /// The next attempt at a request.
    pub(crate) fn attempt(&mut self, number: u64, limits: SessionLimits) -> (Attempt, Awaited) {
        let client = self.requests[&number].id;
        let oldest = self.requests.iter().find(|(_, request)| request.id == client);
        let acknowledged = oldest.map_or(number, |(&oldest, _)| oldest) - 1;
        let request = self.requests.get_mut(&number).expect("it is not acknowledged");
        let version = match request.form {
            Form::Watched(_) if request.attempts > 0 => Some(DISCARD_VERSION),
            Form::Watched(version) => Some(version),
            _ => None,
        };
        let guard = |version| Watched { key: request.parts[0].call.key.to_vec(), version };
        let (form, watched) = (request.form, version.map(guard).into_iter().collect());
        request.attempts += 1;
        let commands = request.parts.iter().map(|part| part.call.args.clone()).collect();
        let tag = Some(SessionTag { client, number, acknowledged, limits });
        let key = request.parts[0].call.key.to_vec();
        (
            Attempt { selection: Selection::CLUSTER, form, tag, key, commands, watched },
            Awaited::Request { number, acknowledged },
        )
    }

    /// Acknowledges the oldest answered requests, so that `kept` are left to be repeated.
    pub(crate) fn acknowledge(&mut self, kept: usize) {
        let mut excess = (self.requests.len() - self.due.len()).saturating_sub(kept);
        self.requests.retain(|number, _| {
            let goes = excess > 0 && !self.due.contains(number);
            excess -= usize::from(goes);
            !goes
        });
    }
}

/// A request as a node has it after parsing. On the wire it could not carry limits.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) selection: Selection,
    pub(crate) form: Form,
    pub(crate) tag: Option<SessionTag>,
    /// The key of `KV.ONCE`, if there is a tag.
    pub(crate) key: Vec<u8>,
    pub(crate) commands: Vec<Vec<Vec<u8>>>,
    pub(crate) watched: Vec<Watched>,
}

impl Attempt {
    pub(crate) fn plain(args: &[&[u8]]) -> Self {
        let commands = vec![args.iter().map(|arg| arg.to_vec()).collect()];
        Self {
            selection: Selection::CLUSTER,
            form: Form::Plain,
            tag: None,
            key: Vec::new(),
            commands,
            watched: Vec::new(),
        }
    }

    pub(crate) fn decode(&self, at: WallMillis) -> Result<Command, Reply> {
        let commands: Vec<Vec<&[u8]>> =
            self.commands.iter().map(|args| args.iter().map(Vec::as_slice).collect()).collect();
        let command = &commands[0];
        let queued = |args: &Vec<_>| decode(self.selection, true, args, at);
        let parts = || commands.iter().map(queued).collect::<Result<Vec<_>, _>>();
        match (self.tag, self.form) {
            (None, Form::Write) | (_, Form::Plain) => decode(self.selection, false, command, at),
            (Some(tag), Form::Write) => {
                decode_once(self.selection, &Once { key: &self.key, tag, command }, at)
                    .map_err(|error| error.reply)
            }
            (None, _) => Ok(transaction(&self.watched, &parts()?, at)),
            (Some(tag), _) => Ok(transaction_once(&self.watched, &parts()?, at, tag)),
        }
    }
}
