//! The steps of a turn that follow the node's copies and their lease.

use coracle_engine::{Document, WallMillis};
use coracle_setup::fatal::Fatal;

use super::EventLoop;
use crate::clients::Clients;
use crate::clock::Reading;
use crate::copies::{Freshness, Keeper};

/// How long logins wait for a lease.
const LOGINS_WAIT_MS: u32 = 1000;

/// What one core knows of the lease.
#[derive(Default)]
pub(super) struct LeaseView {
    pub(super) freshness: Freshness,
    /// Its end, when the core last took the copies.
    until_ms: u64,
    /// Ticks without it, since a majority last began to answer. Time in which the process stood
    /// does not count.
    stale_ticks: u32,
    contacts: u64,
}

impl EventLoop {
    /// Takes the lease, and then the copies. `reading` is from after the input of this turn has
    /// arrived, so all changes that were answered before it was sent are in force.
    #[inline]
    pub(super) fn follow_copies(&mut self, reading: &Reading) {
        self.lease.until_ms = self.shared.copies.current_until_ms();
        let is_current = reading.boot_ms() < self.lease.until_ms;
        if is_current != (self.lease.freshness == Freshness::Current) {
            self.turn_freshness(is_current);
        }
        self.core.set_frozen(self.shared.copies.pause.is_frozen());
        self.feeds.set_classes(self.shared.settings.notify_keyspace_events(), &mut self.core);
        if self.clients.has_older_users(&self.shared) {
            self.with_clients(reading.wall(), Clients::follow_users);
        }
    }

    /// The same for input that is taken later in a turn: the process may have stood meanwhile.
    #[inline]
    pub(super) fn check_lease(&mut self, reading: &Reading) {
        if reading.boot_ms() >= self.lease.until_ms {
            self.follow_copies(reading);
        }
    }

    #[cold]
    fn turn_freshness(&mut self, is_current: bool) {
        if is_current {
            if self.lease.freshness == Freshness::Overdue && self.keeper.is_some() {
                tracing::info!(target: "node", "users, settings and libraries are current again");
            }
            self.lease.freshness = Freshness::Current;
        } else {
            (self.lease.freshness, self.lease.stale_ticks) = (Freshness::Lapsed, 0);
            // A pop for a client that turns out to be deleted would take a job from the others.
            self.core.pause_blocking();
            self.clients.note_lapse();
        }
    }

    pub(super) fn tick_copies(&mut self, now: WallMillis) -> Result<(), Fatal> {
        let version = self.shared.document(Document::Settings).version();
        self.feeds.set_classes(self.shared.settings.notify_keyspace_events(), &mut self.core);
        self.shared.copies.note_ready(self.me.core, version);
        if self.keeper.is_some() {
            self.shared.copies.exchange(&mut self.core);
            self.renew_lease(true);
        }
        if self.lease.freshness != Freshness::Current {
            self.count_stale_tick();
        }
        let (standing, freshness) = (self.peers.standing(), self.lease.freshness);
        for (kind, fd) in self.held_clients.release(standing, freshness, &self.shared) {
            self.accepted(kind, fd, now)?;
        }
        Ok(())
    }

    /// Answers the asks that have arrived, and acts on what they and the answers say.
    #[cold]
    pub(super) fn answer_asks(&mut self) {
        let Some(keeper) = &mut self.keeper else { return };
        keeper.take_answers().for_each(|(to, answer)| self.peers.push(to, answer));
        if keeper.has_news() {
            self.renew_lease(false);
        }
    }

    /// Publishes the lease, and asks the other nodes if that is due.
    pub(super) fn renew_lease(&mut self, is_tick: bool) {
        let Some(keeper) = &mut self.keeper else { return };
        let Some(ask) = keeper.renew(&self.core, &self.shared.copies, is_tick) else { return };
        for to in Keeper::others(&self.core) {
            if self.peers.knows_leases(to) {
                self.peers.push(to, ask.clone());
            }
        }
    }

    fn count_stale_tick(&mut self) {
        let (lease, contacts) = (&mut self.lease, self.shared.copies.contacts());
        let is_new = std::mem::replace(&mut lease.contacts, contacts) != contacts;
        lease.stale_ticks = if is_new { 0 } else { lease.stale_ticks.saturating_add(1) };
        let next = match lease.stale_ticks {
            ticks if ticks >= self.core.config().forward_timeout_ticks => Freshness::Overdue,
            ticks if ticks >= LOGINS_WAIT_MS / self.shared.config.values().raft_tick_ms => {
                Freshness::Stale
            }
            _ => Freshness::Lapsed,
        };
        let is_news = std::mem::replace(&mut lease.freshness, next) != next;
        if is_news && next == Freshness::Overdue && self.keeper.is_some() {
            tracing::warn!(
                target: "node",
                "commands are refused: users, settings or libraries may have changed, and no \
                 majority of a shard confirms those of this node"
            );
        }
    }
}
