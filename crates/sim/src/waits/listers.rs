//! The state of the listers.

use std::collections::{BTreeMap, VecDeque};

use coracle_engine::Database;

use super::keys::Hash;
use super::request::Request;
use crate::plan::MS;

/// The listers of a run, and what they have seen together.
#[derive(Default)]
pub(crate) struct Listers {
    /// By the index of the client, its request under way.
    pub(super) clients: BTreeMap<usize, Option<Sent>>,
    /// From this moment on, all tokens have existed.
    pub(super) tokens_from_ns: Option<u64>,
    /// By token, the name under which it was seen last.
    pub(super) tokens: BTreeMap<u64, String>,
    /// The newest hashes.
    pub(super) hashes: VecDeque<Hash>,
    pub(super) hashes_made: u64,
    /// By hash, the first answer that has missed its expiring fields.
    pub(super) missed_ns: BTreeMap<u64, u64>,
}

/// A request under way.
pub(super) struct Sent {
    pub(super) database: Database,
    pub(super) request: Request,
    pub(super) call_ns: u64,
    /// The wall clocks at its call, if all are right.
    pub(super) wall_ms: Option<u64>,
}

impl Listers {
    pub(crate) fn has(&self, client: usize) -> bool {
        self.clients.contains_key(&client)
    }

    pub(crate) fn is_waiting(&self, client: usize) -> bool {
        self.clients.get(&client).is_some_and(Option::is_some)
    }

    /// Handles a lost connection. No check depends on the outcome of its request.
    pub(crate) fn give_up(&mut self, client: usize) {
        self.clients.entry(client).and_modify(|sent| *sent = None);
    }

    /// A line for each request under way.
    pub(super) fn describe(&self) -> String {
        let open = self.clients.iter().filter_map(|(client, sent)| Some((client, sent.as_ref()?)));
        open.fold(String::new(), |all, (client, sent)| {
            let (ms, database) = (sent.call_ns / 1000 / MS, sent.database.get());
            format!("{all}\n  client {client} since {ms} ms in {database}: {:?}", sent.request)
        })
    }
}
