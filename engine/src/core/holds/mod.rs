//! Holds keep popped elements until it is known what has become of their replies
//! (`docs/internals/holds.md`).
//!
//! An element is always queued, held, dead or released, and each change is one entry. Only the
//! *holder*, which is the core of the client, knows whether a reply has left. It releases what was
//! delivered, and gives a verdict to each leader that asks about a hold. The leader does the rest.
//!
//! | file | what it holds |
//! |---|---|
//! | `api` | what drivers and the other parts call |
//! | `clients` | the pops of each client, until they are delivered and acknowledged |
//! | `ledger` | the numbers of a holder, their verdicts, and the releases that wait for a ride |
//! | `inquiry` | a leader's questions, and the ends of the holds that are not released |
//! | `requests` | the commands in flight |
//! | `hash_holds` | holds in the form of release 0.5.0 |

mod api;
mod clients;
mod hash_holds;
mod inquiry;
mod ledger;
mod requests;

use self::clients::Clients;
use self::hash_holds::HashHolds;
use self::inquiry::{Inquiry, LOOK_MS};
use self::ledger::Ledger;
use self::requests::Requests;
use crate::{CoreConfig, RedeliveryCounts};

/// All that one core knows about holds, beside the tables of its buckets.
#[derive(Debug)]
pub(super) struct Holds {
    clients: Clients,
    ledger: Ledger,
    inquiry: Inquiry,
    in_hashes: HashHolds,
    requests: Requests,
    /// See [`crate::Core::set_delivery_limit`].
    delivery_limit: u32,
    /// [`LOOK_MS`], except in tests.
    look_ms: u64,
    /// The number of the last look, and the boot clock at it.
    looks: u64,
    looked_at_ms: u64,
}

impl Holds {
    pub(super) fn new(config: &CoreConfig) -> Self {
        Self {
            clients: Clients::default(),
            ledger: Ledger::new(config),
            inquiry: Inquiry::default(),
            in_hashes: HashHolds::default(),
            requests: Requests::default(),
            delivery_limit: 0,
            look_ms: LOOK_MS,
            looks: 0,
            looked_at_ms: 0,
        }
    }

    pub(super) const fn counts(&self) -> RedeliveryCounts {
        let (holds, held) = (self.clients.lasting, self.clients.lasting_total);
        RedeliveryCounts { holds, held, requeued: self.requests.requeued, dead: self.requests.dead }
    }

    /// Memory of the lasting holds of this core's clients.
    pub(super) const fn bytes(&self) -> usize {
        self.clients.lasting as usize * clients::HOLD_BYTES
    }

    pub(super) const fn has_unsent(&self) -> bool {
        self.requests.has_unsent()
    }
}
