//! Clients that send transactions and scripts on keys of any shards, and their state.

mod backups;
mod collection_workload;
mod key_set;
pub(crate) mod pipelines;
mod queue_workload;
mod replies;
pub(crate) mod scripts;
pub(crate) mod short_scripts;
mod traffic;
mod verdict;
mod waiters;
mod wire;
mod workload;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coracle_engine::Reply;

use self::backups::copier::Copier;
use self::key_set::KeySet;
pub(crate) use self::key_set::is_in_a_set;
use crate::serializability::{Answer, Command, Key, Transaction};

/// The transactions of a run.
#[derive(Default)]
pub(crate) struct Transactions {
    /// By the index of the client.
    clients: BTreeMap<usize, Teller>,
    /// Clients that sent their last commands while a core had no configuration.
    early: BTreeSet<usize>,
    /// All key sets that were ever in use.
    sets: Vec<KeySet>,
    /// Positions of those that clients write to now.
    in_use: Vec<usize>,
    /// Values made so far: each is written by one command only.
    values: u32,
    waiters: Waiters,
    /// The clients that make backups, by their index.
    copiers: BTreeMap<usize, Copier>,
}

impl Transactions {
    pub(crate) fn has(&self, client: usize) -> bool {
        self.clients.contains_key(&client)
    }

    pub(crate) fn is_waiting(&self, client: usize) -> bool {
        self.clients.get(&client).is_some_and(|teller| !teller.awaited.is_empty())
            || self.copiers.get(&client).is_some_and(Copier::is_waiting)
    }

    pub(crate) fn backs_up(&self, client: usize) -> bool {
        self.copiers.contains_key(&client)
    }

    fn of(&mut self, client: usize) -> &mut Teller {
        self.clients.entry(client).or_default()
    }
}

/// The blocked commands that the checks of queues follow.
#[derive(Default)]
struct Waiters {
    /// The set of the sleepers.
    set: Option<usize>,
    last_serial: u64,
    /// By their serial: the host, its generation, the position in `SLEEPS`, and the command.
    sleepers: BTreeMap<u64, (usize, u64, usize, Transaction)>,
    /// By client: the serial, the set and the call time of its latest blocking command.
    latest: BTreeMap<usize, (u64, usize, u64)>,
}

/// One client.
#[derive(Default)]
struct Teller {
    wants_session: bool,
    session: Option<u64>,
    last_number: u64,
    /// By step of the pipeline under way.
    awaited: BTreeMap<usize, Awaited>,
    /// The request of its session that it sends until there is a result.
    due: Option<Request>,
    /// Answered requests of its session that it has not acknowledged, oldest first.
    kept: VecDeque<Request>,
    watch: Option<Watch>,
    /// Results that it has got.
    results: u64,
}

/// The purpose of an awaited reply.
enum Awaited {
    SessionId,
    Versions,
    Request(Box<Request>),
}

/// `WATCH` and a read of some keys, and their replies once they are there.
struct Watch {
    set: usize,
    keys: Vec<Key>,
    versions: Option<Vec<i64>>,
    /// For each key, a read and its answer.
    seen: Option<Vec<(Command, Answer)>>,
}

impl Watch {
    /// Takes the reply to `WATCH`. Returns whether it has a version for each key.
    fn take_versions(&mut self, replies: &[Reply]) -> bool {
        let version = |reply: &Reply| match reply {
            Reply::Integer(version) => Some(*version),
            _ => None,
        };
        self.versions = replies.iter().map(version).collect();
        self.versions.as_ref().map(Vec::len) == Some(self.keys.len())
    }

    /// Takes the answers to the read of its keys.
    fn see(&mut self, commands: &[Command], answers: &[Answer]) {
        let get = |(&key, &value): (&_, &_)| (Command::Get(key), Answer::Value(value));
        self.seen = Some(match answers {
            [Answer::Values(values)] => self.keys.iter().zip(values).map(get).collect(),
            _ => commands.iter().cloned().zip(answers.iter().cloned()).collect(),
        });
    }
}

/// How commands are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// A single command.
    Alone,
    /// Between `MULTI` and `EXEC`.
    Multi,
    /// A script calls them.
    Script,
    /// A script calls them, and is then killed.
    KilledScript,
}

/// Commands that take effect atomically, from their first attempt until their client drops them.
struct Request {
    set: usize,
    shape: Shape,
    transaction: Transaction,
    /// It is a single command that may block.
    blocks: bool,
    /// Keys, and the versions that they must have.
    watched: Vec<(Key, i64)>,
    /// Its session, and its number there.
    once: Option<(u64, u64)>,
    attempts: u32,
    /// Some attempt may have been executed.
    is_uncertain: bool,
    /// Whether a time to live that it sets is to be kept exactly.
    times_count: bool,
    reply: Option<Reply>,
}

impl Request {
    const fn new(set: usize, shape: Shape, commands: Vec<Command>) -> Self {
        let transaction =
            Transaction { guards: Vec::new(), commands, call_ns: 0, pipeline: None, result: None };
        Self {
            set,
            shape,
            transaction,
            blocks: false,
            watched: Vec::new(),
            once: None,
            attempts: 0,
            is_uncertain: false,
            times_count: false,
            reply: None,
        }
    }

    /// Sessions take writes, but no scripts or blocking commands.
    fn fits_session(&self) -> bool {
        let has_script = matches!(self.shape, Shape::Script | Shape::KilledScript)
            || self.transaction.commands.iter().any(Command::is_script);
        self.transaction.writes() && !has_script && !self.blocks
    }
}
