//! Blocking commands. A *waiter* stays on its client's core, and makes non-blocking *tries*, which
//! find their way like any other command. Between them it sleeps in a *line* for each of its keys.
//! The core keeps *polls* open at the leaders, whose answers wake the oldest waiters of a line.
//!
//! Only tries have effects and give replies, so a wrong or late poll costs time, never safety.
//!
//! | file | what it holds |
//! |---|---|
//! | `lifecycle` | a waiter from its arrival to its reply |
//! | `waiter` | the tries of one command |
//! | `lines` | who sleeps for which key, and the polls for them |
//! | `leader` | the other end of a poll |

pub(super) mod leader;
mod lifecycle;
mod lines;
mod waiter;

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use self::lines::Lines;
use self::waiter::{State, Waiter};
use crate::ids::id_map::IdMap;
use crate::request::ClientCommand;
use crate::{ClientId, Token};

/// The blocked commands of one core.
#[derive(Debug, Default)]
pub(super) struct Blocking {
    last_id: u64,
    waiters: IdMap<u64, Box<Waiter>>,
    /// A client has one at most: its later commands wait.
    by_client: IdMap<ClientId, u64>,
    lines: Lines,
    /// See [`crate::Core::pause_blocking`].
    is_paused: bool,
    /// The boot clock at each timeout, and the waiter.
    timeouts: BTreeSet<(u64, u64)>,
    /// Waiters that rest, are gated, or sleep without having tried. The next tick looks at them.
    unsettled: Vec<u64>,
    /// The tick at which each woken waiter's line stops waiting for it.
    woken: VecDeque<(u64, u64)>,
    /// The sum of [`Waiter::wide_keys`] over the tries under way.
    wide_keys: usize,
    /// A first try waits for those, and later ones must not pass it.
    has_deferred: bool,
    /// Waiters that have found nothing.
    blocked: usize,
    bytes: usize,
    /// A pop that has shared the batch of its push is answered in this drain.
    pub(super) has_kept_promise: bool,
    /// The count of commands at which the clients that were answered then are back.
    pub(super) all_back_at: u64,
    /// See [`crate::Effects::disconnects`].
    pub(super) disconnects: Vec<Token>,
}

impl Blocking {
    /// The number of clients that wait for elements.
    pub(super) const fn blocked(&self) -> usize {
        self.blocked
    }

    pub(super) const fn has_unsent(&self) -> bool {
        self.lines.has_due()
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn is_asleep(&self, client: ClientId) -> bool {
        self.by_client.get(&client).is_some_and(|id| self.waiters[id].state == State::Sleeping)
    }

    fn waiter(&mut self, id: u64) -> &mut Waiter {
        self.waiters.get_mut(&id).expect("the waiter has not ended")
    }

    /// Changes the state of a waiter, and its places in lines with it.
    fn set_state(&mut self, id: u64, state: State) {
        let waiter = self.waiters.get_mut(&id).expect("the waiter has not ended");
        match mem::replace(&mut waiter.state, state) {
            State::Sleeping => self.lines.leave(id, &waiter.wants),
            State::Trying(kind) => self.wide_keys -= waiter.wide_keys(kind),
            State::Gated { .. } | State::Resting => {}
        }
        match state {
            State::Sleeping => self.lines.join(id, &waiter.wants),
            State::Trying(kind) => self.wide_keys += waiter.wide_keys(kind),
            State::Gated { .. } | State::Resting => {}
        }
    }

    /// Lets the line that has woken a waiter go on.
    pub(super) fn release_line(&mut self, id: u64) {
        if let Some(want) = self.waiters.get_mut(&id).and_then(|it| it.woken_by.take()) {
            self.lines.try_ends(want);
        }
    }

    fn remove(&mut self, id: u64) -> ClientCommand {
        self.release_line(id);
        self.set_state(id, State::Resting);
        let waiter = self.waiters.remove(&id).expect("the waiter has not ended");
        self.by_client.remove(&waiter.client.client);
        self.timeouts.remove(&(waiter.until_ms.unwrap_or(0), id));
        self.blocked -= usize::from(waiter.has_found_nothing);
        self.bytes -= waiter.bytes;
        waiter.client
    }
}
