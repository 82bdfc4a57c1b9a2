//! `CLIENT KILL` and `CLIENT UNBLOCK` for the whole cluster.
//!
//! The core that takes a command broadcasts it, and adds up the counts of all cores. It repeats it
//! for the nodes that have not answered. If one of those may still run, the reply says so. A kill
//! is kept after its reply, until each of them is back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coracle_engine::{ClusterMap, Reply, Token};
use coracle_raft::NodeId;

use super::queries::answer_of;
use super::{PubSub, Waiter};
use crate::admin::{Kill, KillAction};
use crate::broadcast::Kind;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::shared::has_client_id;

/// Begins the item. The ids of the nodes that it is for follow, and then [`Kill::encode`].
pub(super) const NAME: &[u8] = b"node|kill";
/// Commands of one core that are unanswered, and as many that are kept after their replies.
const KILLS_MAX: usize = 256;
/// How long a reply waits for a node.
const PATIENCE: Duration = Duration::from_secs(1);
/// The pause before the second broadcast. Each later one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// Broadcasts of one command. None is repeated unless a node that lacks it can be reached.
const ATTEMPTS_MAX: u32 = 16;

/// The commands of one core that have not reached all their nodes, oldest first.
#[derive(Default)]
pub(super) struct Kills {
    last: u64,
    open: BTreeMap<u64, Open>,
}

struct Open {
    kill: Kill,
    /// `None` once the client has its reply.
    token: Option<Token>,
    began: Instant,
    /// The nodes that have not answered.
    missing: BTreeSet<NodeId>,
    count: u64,
    attempts: u32,
    /// The earliest time of the next broadcast; `None` while one is under way.
    due: Option<Instant>,
}

impl Open {
    fn broadcast(&mut self, number: u64, pubsub: &mut PubSub) {
        let nodes = self.missing.iter().flat_map(|it| it.get().to_le_bytes()).collect();
        let kill = self.kill.encode(self.began.elapsed().as_millis() as u64);
        let body = answer_of([NAME.to_vec(), nodes].into_iter().chain(kill));
        (self.attempts, self.due) = (self.attempts + 1, None);
        pubsub.share(Kind::Query, body, Waiter::Kill(number));
    }

    /// Takes the answers to a broadcast: of each core the id of its node, and its count.
    fn take_answers(&mut self, answers: &[Vec<u8>], map: &ClusterMap) {
        let mut cores = BTreeMap::<_, u16>::new();
        for answer in answers {
            let &[node, count] = answer.as_chunks().0 else { continue };
            *cores.entry(u64::from_le_bytes(node)).or_default() += 1;
            self.count = self.count.saturating_add(u64::from_le_bytes(count));
        }
        self.missing.retain(|&it| cores.get(&it.get().into()) != Some(&map.core_count_of(it)));
        // An address names one connection.
        if self.count > 0 && self.kill.filter.addr.is_some() {
            self.missing.clear();
        }
        self.due = Some(Instant::now() + FIRST_PAUSE * (1 << (self.attempts - 1)));
    }

    /// The reply, once it is known.
    fn take_reply(&mut self, context: &Context<'_>) -> Option<(Token, Reply)> {
        let token = self.token.filter(|_| self.attempts > 0 && self.due.is_some())?;
        let silent = self.silent_nodes(context);
        let reply = if silent.is_empty() {
            self.kill.reply(self.count)
        } else if self.began.elapsed() >= PATIENCE {
            self.failure(&silent)
        } else {
            return None;
        };
        self.token = None;
        // Later it would end another wait than the one that was meant.
        if matches!(self.kill.action, KillAction::Unblock(_)) {
            self.missing.clear();
        }
        Some((token, reply))
    }

    /// The missing nodes that may have connections. A process that has ended has none, but a node
    /// that has lost most of its links cannot tell that from being cut off.
    fn silent_nodes(&self, context: &Context<'_>) -> Vec<NodeId> {
        let mut ended = context.shared.failover.view().0.ended;
        if 2 * ended.len() >= context.core.config().map.nodes().len() {
            ended.clear();
        }
        let is_silent = |it: &NodeId| !ended.contains(it) || is_reached(*it, context);
        self.missing.iter().copied().filter(is_silent).collect()
    }

    fn failure(&self, silent: &[NodeId]) -> Reply {
        let ids: Vec<_> = silent.iter().map(|it| it.get().to_string()).collect();
        let nodes = format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "));
        Reply::Error(match self.kill.action {
            KillAction::Unblock(_) => format!("ERR no answer from {nodes}, which has that client"),
            KillAction::Close | KillAction::CloseOne => format!(
                "ERR no answer from {nodes}, where such connections may still be open; {} closed \
                 elsewhere. Send the command again when all nodes are back",
                self.count
            ),
        })
    }
}

fn is_reached(node: NodeId, context: &Context<'_>) -> bool {
    let mut cores = context.core.config().map.cores_of(node);
    cores.any(|it| context.core.is_reachable(it) && context.peers.reaches(it))
}

/// Executes a command of this connection.
pub(in crate::clients) fn begin(
    connection: &mut Connection,
    kill: Kill,
    context: &mut Context<'_>,
) {
    let (map, pubsub) = (&context.core.config().map, &mut *context.pubsub);
    if pubsub.kills.open.values().filter(|it| it.token.is_some()).count() >= KILLS_MAX {
        return connection.answer(Reply::Error(format!(
            "ERR {KILLS_MAX} calls of CLIENT KILL and CLIENT UNBLOCK are under way, try again"
        )));
    }
    let ids = kill.filter.ids.as_ref();
    let is_meant =
        |node: &NodeId| ids.is_none_or(|it| it.iter().any(|&id| has_client_id(*node, id)));
    let missing: BTreeSet<_> = map.nodes().iter().map(|it| it.id).filter(is_meant).collect();
    if missing.is_empty() {
        return connection.answer(kill.reply(0));
    }
    let (token, began) = (Some(connection.expect_exclusive()), Instant::now());
    let mut open = Open { kill, token, began, missing, count: 0, attempts: 0, due: Some(began) };
    pubsub.kills.last += 1;
    // A core that starts would not wait for the answers of the others yet.
    if !pubsub.is_starting() {
        open.broadcast(pubsub.kills.last, pubsub);
    }
    pubsub.kills.open.insert(pubsub.kills.last, open);
}

/// Repeats the broadcasts that are due, and gives up waiting. Returns the replies.
pub(super) fn tick(context: &mut Context<'_>) -> Vec<(Token, Reply)> {
    if context.pubsub.kills.open.is_empty() || context.pubsub.is_starting() {
        return Vec::new();
    }
    let (mut all, now) = (std::mem::take(&mut context.pubsub.kills.open), Instant::now());
    let mut replies = Vec::new();
    all.retain(|&number, open| {
        open.missing.retain(|&it| context.core.config().map.node(it).is_some());
        replies.extend(open.take_reply(context));
        let is_due = open.due.is_some_and(|it| it <= now) && open.attempts < ATTEMPTS_MAX;
        let is_useful = || open.missing.iter().any(|&it| is_reached(it, context));
        if is_due && (open.attempts == 0 || is_useful()) {
            open.broadcast(number, context.pubsub);
        }
        open.token.is_some() || (!open.missing.is_empty() && open.attempts < ATTEMPTS_MAX)
    });
    let mut excess = all.values().filter(|it| it.token.is_none()).count();
    all.retain(|_, open| {
        let is_dropped = excess > KILLS_MAX && open.token.is_none();
        excess -= usize::from(is_dropped);
        !is_dropped
    });
    context.pubsub.kills.open = all;
    replies
}

/// Takes the answers to a broadcast of the command with this number. Returns its reply if that is
/// known now.
pub(super) fn answered(
    number: u64,
    answers: &[Vec<u8>],
    context: &mut Context<'_>,
) -> Option<(Token, Reply)> {
    let mut open = context.pubsub.kills.open.remove(&number)?;
    open.take_answers(answers, &context.core.config().map);
    let reply = open.take_reply(context);
    if !open.missing.is_empty() {
        context.pubsub.kills.open.insert(number, open);
    }
    reply
}

/// The answer of a core of node `me` to an item. `execute` returns the number of connections.
pub(super) fn answer(args: &[&[u8]], me: NodeId, execute: impl FnOnce(Kill) -> u64) -> Vec<u8> {
    let is_meant = |nodes: &[u8]| nodes.as_chunks().0.contains(&me.get().to_le_bytes());
    let own = args.split_first().filter(|(nodes, _)| is_meant(nodes));
    let count = own.and_then(|(_, kill)| Kill::decode(kill)).map(execute);
    count.map_or(Vec::new(), |count| [me.get().into(), count].map(u64::to_le_bytes).concat())
}
