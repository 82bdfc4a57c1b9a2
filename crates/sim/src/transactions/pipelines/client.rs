//! The state of the clients in connection order.

use std::collections::VecDeque;

use coracle_engine::{ClientId, ReadMode, Reply, Token};
use coracle_net::resp::Protocol;

use crate::queue::Micros;
use crate::transactions::{Awaited, Request, Watch};

/// The clients of a run.
#[derive(Default)]
pub(crate) struct Pipelines {
    pub(super) clients: Vec<Client>,
    /// Connections made so far.
    pub(super) connections: u64,
    /// The key set with the hot counters.
    pub(super) counters: Option<usize>,
}

impl Pipelines {
    /// Whether any command is under way.
    pub(crate) fn is_waiting(&self) -> bool {
        self.clients.iter().any(|client| !client.sent.is_empty())
    }
}

#[derive(Default)]
pub(super) struct Client {
    pub(super) connection: Option<Connection>,
    /// The commands of that connection, from the oldest without a reply on.
    pub(super) sent: VecDeque<Sent>,
    /// The key set to which no other client writes.
    pub(super) own_set: Option<usize>,
    /// Its session, and the last number that it has used there.
    pub(super) session: Option<(u64, u64)>,
    pub(super) watch: Option<Watch>,
}

impl Client {
    /// The requests on keys that are under way.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Request> {
        self.sent.iter().filter_map(|sent| match &sent.awaited {
            Awaited::Request(request) => Some(&**request),
            _ => None,
        })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Connection {
    /// Unique in the run.
    pub(super) number: u64,
    pub(super) host: usize,
    pub(super) id: ClientId,
    pub(super) read_mode: ReadMode,
    pub(super) protocol: Protocol,
    pub(super) last_token: Token,
    /// The tick of its core since which its oldest command has been the oldest.
    pub(super) progress_tick: u64,
    /// Its gate is closed until the next tick.
    pub(super) is_gated: bool,
}

/// A command that a core has received.
pub(super) struct Sent {
    pub(super) token: Token,
    pub(super) awaited: Awaited,
    pub(super) arrived: Micros,
    /// The engine takes it for a write, as it does any transaction.
    pub(super) may_write: bool,
    /// Some core had no configuration when it arrived.
    pub(super) is_early: bool,
    /// The worst end of an earlier write that was unanswered when it arrived.
    pub(super) behind: Option<Stop>,
    /// A read, or a command that met a limit, was refused while this one was under way: whether
    /// one of those was an earlier command.
    pub(super) follows_refusal: Option<bool>,
    /// The time of its reply, and the reply.
    pub(super) reply: Option<(u64, Reply)>,
}

/// How a write has stopped its pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stop {
    Uncertain,
    Refused,
}

impl Stop {
    pub(super) fn of(reply: &Reply) -> Option<Self> {
        let Reply::Error(text) = reply else { return None };
        match text.split(' ').next()? {
            "TRYAGAIN" | "CLUSTERDOWN" => Some(Self::Refused),
            "UNCERTAIN" => Some(Self::Uncertain),
            _ => None,
        }
    }
}
