//! Pub/sub on one core. Subscriptions stay on the subscriber's core; every message is broadcast to
//! all nodes, and so are the queries `PUBSUB` and `CLIENT LIST`. Nothing is logged.
//!
//! `commands` takes the commands of clients, `delivery` handles what cores have broadcast, and
//! `queries` answers and merges queries. `sharing` has what else nodes tell each other this way.
//! `keyspace` and `invalidations` send what key events cause.

pub(super) mod commands;
mod delivery;
mod dismissals;
mod fragments;
mod invalidations;
pub(super) mod key_counts;
pub(super) mod keyspace;
pub(super) mod kills;
mod pause;
mod pause_state;
mod queries;
mod script_messages;
mod script_queries;
mod sharing;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;

use coracle_engine::command::Reach;
use coracle_engine::{ClusterMap, CoreAddr, NodeQuery, PeerMessage, Publication, Reply, Token};
use coracle_ring::Chunk;

use self::fragments::{Outbox, Outgoing, Reassembly, WHOLE_BYTES_MAX};
use self::pause_state::{Draining, Pausing};
use self::queries::{Merge, Request};
use self::script_messages::ScriptMessage;
use super::output::pushes::{Backlog, Piece};
use super::subscriptions::{Index, Name, Space};
use crate::admin::PubSubUse;
use crate::broadcast::{Broadcast, Item, Kind, Limits, Siblings};
use crate::shared::Shared;

pub(super) use self::script_messages::ScriptMessages;

/// Queries of one core that may be unanswered. Their answers may be long, so more have to wait.
const QUERIES_MAX: usize = 16;

/// Whoever waits for the answers to an item.
#[derive(Debug)]
enum Waiter {
    /// A script has published it, or a client that is gone.
    Nobody,
    /// A command, whose reply they are.
    Command(Token, Merge),
    /// An `EXEC`, in whose reply they have this position.
    Part(Token, usize, Merge),
    /// A script that runs.
    Script(NodeQuery, Merge),
    /// A command with this reply.
    Reply(Token, Reply),
    /// They are scripts for the cache, and perhaps for the client with this slot and id.
    Scripts(Option<(usize, u64)>),
    SentinelPorts,
    /// The calls of `INFO` that wait for the counts of keys.
    KeyCounts,
    /// The `CLIENT KILL` or `UNBLOCK` with this number.
    Kill(u64),
    /// The held `CLIENT TRACKING` of the client with this slot and id.
    TargetSearch((usize, u64)),
    /// Such a client has an invalidation for the target with this id.
    Redirect((usize, u64), u64),
    /// `CLIENT PAUSE` or `UNPAUSE`.
    Pause(Pausing),
}

/// The state of [`sharing`].
#[derive(Default)]
struct Sharing {
    is_on: bool,
    /// The cores that did not lag at the last tick.
    current_cores: usize,
    /// All nodes were asked for their scripts since the start.
    has_asked_all: bool,
    /// Requests that are not sent yet, with the ids of their clients, by their slots.
    lookups: BTreeMap<usize, (u64, Vec<u8>)>,
}

/// A message whose delivery has begun.
struct Delivery {
    item: Item,
    /// The last pattern that was tried.
    pattern: Option<Name>,
    /// The message, if it is not in the item.
    fragments: Vec<Chunk>,
    /// The encoded message, once a subscriber needs it, if it is long.
    long: Vec<Rc<Piece>>,
    receivers: u64,
}

/// The pub/sub state of one core.
pub(crate) struct PubSub {
    broadcast: Broadcast<Waiter>,
    outbox: Outbox,
    reassembly: Reassembly,
    index: Index,
    /// The targets of redirects by id, each with its slot and the cores of its trackers.
    targets: BTreeMap<u64, (usize, BTreeSet<CoreAddr>)>,
    sharing: Sharing,
    kills: kills::Kills,
    key_counts: key_counts::KeyCounts,
    dismissal: Option<dismissals::Dismissal>,
    pause: Draining,
    /// The message that is being delivered, if that takes several turns.
    delivery: Option<Delivery>,
    backlog: Backlog,
    backlog_bytes_max: usize,
    open_queries: usize,
    script_messages: VecDeque<ScriptMessage>,
    /// Those that wait for room. The engine's limit on scripts bounds them.
    pub(crate) script_queries: VecDeque<NodeQuery>,
    /// The replies of transactions that wait for the answers to so many of their commands.
    transactions: BTreeMap<Token, (Vec<Reply>, usize)>,
    /// The slots of connections whose next command waits for room, or for the start.
    held: BTreeSet<usize>,
    published: u64,
    delivered: u64,
    closed_slow: u64,
    closed_lost: u64,
}

impl PubSub {
    pub(crate) fn new(me: CoreAddr, shared: &Shared, map: &ClusterMap) -> Self {
        let (config, filter) = (&shared.config, || Arc::clone(&shared.subscriptions));
        let (epoch, memory) =
            (RandomState::new().hash_one(me), config.client_memory_per_core_bytes());
        let limits = Limits::of_node(config.values().raft_tick_ms);
        let mut pubsub = Self {
            broadcast: Broadcast::new(
                me,
                epoch,
                limits,
                Siblings::new(filter(), delivery::channel_of),
            ),
            outbox: Outbox::new(epoch),
            reassembly: Reassembly::new(limits.kept_ticks),
            index: Index::new(memory / 2, filter(), me.core),
            targets: BTreeMap::new(),
            sharing: Sharing::default(),
            kills: kills::Kills::default(),
            key_counts: key_counts::KeyCounts::default(),
            dismissal: None,
            pause: Draining::default(),
            delivery: None,
            backlog: Backlog::default(),
            backlog_bytes_max: memory,
            open_queries: 0,
            script_messages: VecDeque::new(),
            script_queries: VecDeque::new(),
            transactions: BTreeMap::new(),
            held: BTreeSet::new(),
            published: 0,
            delivered: 0,
            closed_slow: 0,
            closed_lost: 0,
        };
        pubsub.follow(map);
        pubsub
    }

    /// Adapts to a new layout.
    pub(crate) fn follow(&mut self, map: &ClusterMap) {
        self.sharing.is_on = map.nodes().len() > 1;
        self.broadcast.follow(map);
    }

    /// Takes a frame of another core.
    pub(crate) fn receive(&mut self, from: CoreAddr, message: PeerMessage) {
        self.broadcast.receive(from, message);
    }

    /// Advances the timers. `reaches` tells whether the link to a core is up.
    pub(crate) fn tick(
        &mut self,
        reaches: impl Fn(CoreAddr) -> bool,
        is_slow: impl Fn(CoreAddr) -> bool,
    ) {
        self.broadcast.set_slow(is_slow);
        self.broadcast.tick(reaches);
        self.reassembly.tick();
    }

    /// Sends a message for which nobody waits.
    pub(super) fn publish(&mut self, publication: Publication) {
        self.send(self.request_of(publication), |_| Waiter::Nobody);
    }

    /// Takes the frames for other cores.
    pub(crate) fn take_sends(&mut self) -> impl Iterator<Item = (CoreAddr, PeerMessage)> {
        self.broadcast.take_sends()
    }

    /// Whether the next turn has something to do.
    pub(crate) fn has_work(&self) -> bool {
        self.delivery.is_some()
            || self.broadcast.has_work()
            || self.has_script_query()
            || self.outbox.may_send(&self.broadcast)
    }

    /// The numbers for `INFO` and the metrics.
    pub(crate) fn usage(&self) -> PubSubUse {
        use Space::{Channels, Patterns, ShardChannels};
        let [channels, patterns, shard_channels] =
            [Channels, Patterns, ShardChannels].map(|space| self.index.of(space).len() as u64);
        let under_way = self.broadcast.bytes() + self.outbox.bytes() + self.reassembly.bytes();
        PubSubUse {
            subscribers: self.index.subscribers() as u64,
            channels,
            patterns,
            shard_channels,
            bytes: (self.index.bytes() + self.backlog.bytes() + under_way) as u64,
            lagging_cores: self.broadcast.lagging() as u64,
            published: self.published,
            delivered: self.delivered,
            closed_slow: self.closed_slow,
            closed_lost: self.closed_lost,
        }
    }

    /// Whether a command may go on, behind the `earlier` messages of its connection's scripts.
    pub(super) fn takes(&self, reach: Reach, earlier: &ScriptMessages) -> bool {
        !self.is_starting()
            && match reach {
                Reach::Subscribers => self.has_room(),
                Reach::AllCores => self.has_room() && self.open_queries < QUERIES_MAX,
                Reach::Subscriptions => earlier.are_delivered(self),
                _ => true,
            }
    }

    /// Whether the connection with this id gets the invalidations of others.
    pub(super) fn is_target(&self, id: u64) -> bool {
        self.targets.contains_key(&id)
    }

    /// Has the connection in this slot looked at once that may have changed.
    pub(super) fn wake_with_room(&mut self, slot: usize) {
        self.held.insert(slot);
    }

    /// Whether commands have to wait, because the core has only just started.
    fn is_starting(&self) -> bool {
        self.broadcast.is_starting()
    }

    /// Whether whoever can wait may send another message or query.
    fn has_room(&self) -> bool {
        self.broadcast.has_room() && self.outbox.is_empty()
    }

    fn request_of(&self, Publication { channel, message, is_sharded }: Publication) -> Request {
        let name = if is_sharded { "spublish" } else { "publish" };
        self.message_request(name, &channel, message.into_vec().into())
    }

    fn message_request(&self, name: &str, channel: &[u8], message: Cow<'_, [u8]>) -> Request {
        if message.len() <= WHOLE_BYTES_MAX {
            return Request::new(name, &[channel, &message], Merge::Sum);
        }
        Request { long: message.into_owned(), ..Request::new(name, &[channel, b""], Merge::Sum) }
    }

    fn send(
        &mut self,
        Request { body, long, merge }: Request,
        waiter: impl FnOnce(Merge) -> Waiter,
    ) {
        let kind = merge.kind();
        match kind {
            Kind::Message => self.published += 1,
            Kind::Query => self.open_queries += 1,
        }
        let item = Outgoing { kind, body, message: long, waiter: waiter(merge) };
        self.outbox.push(item, &mut self.broadcast);
    }

    /// The reply to a command, if these are the last answers that it needs.
    fn reply_of(&mut self, waiter: Waiter, answers: &[Vec<u8>]) -> Option<(Token, Reply)> {
        let (token, position, merge) = match waiter {
            Waiter::Script(..) => unreachable!("its answers go to the engine"),
            Waiter::Nobody
            | Waiter::Scripts(_)
            | Waiter::SentinelPorts
            | Waiter::KeyCounts
            | Waiter::Kill(_)
            | Waiter::Pause(_)
            | Waiter::TargetSearch(_)
            | Waiter::Redirect(..) => return None,
            Waiter::Reply(token, reply) => return Some((token, reply)),
            Waiter::Command(token, merge) => (token, None, merge),
            Waiter::Part(token, at, merge) => (token, Some(at), merge),
        };
        self.open_queries -= usize::from(merge.kind() == Kind::Query);
        self.complete(token, position, merge.reply(answers))
    }

    /// Takes a reply, or the part of an `EXEC` at `position`. Returns the reply once it is whole.
    pub(super) fn complete(
        &mut self,
        token: Token,
        position: Option<usize>,
        reply: Reply,
    ) -> Option<(Token, Reply)> {
        let Some(position) = position else { return Some((token, reply)) };
        let (replies, missing) = self.transactions.get_mut(&token).expect("it has parts");
        replies[position] = reply;
        *missing -= 1;
        let (replies, _) = (*missing == 0).then(|| self.transactions.remove(&token))??;
        Some((token, Reply::Array(replies)))
    }
}
