//! The plan for transactions and scripts. Only the profiles with transactions draw it.

use std::fmt;

use super::{Fault, MS, Plan, Profile};
use crate::queue::Micros;
use crate::rng::Rng;

const DECLINED: &[f64] = &[1.0, 0.0, 0.0, 0.02, 0.02, 0.2];

/// Parameters of the clients with transactions, which come on top of the other clients.
#[derive(Clone, Copy, Debug)]
pub struct TransactionPlan {
    /// Number of such clients.
    pub clients: u32,
    /// How many of them write in a session.
    pub sessions: u32,
    /// Sets of keys that are in use at once.
    pub sets: usize,
    /// Mean time between an answer and the next command.
    pub think: Micros,
    /// Mean time that a script runs.
    pub script_time: Micros,
    /// Share of the scripts that a core declines in each way. At 1, all need threads.
    pub declined: f64,
    /// Share of attempts that their client may give up before the reply comes.
    pub impatience: f64,
    /// The fault that is aimed at the steps of transactions, whatever the other faults are.
    pub threat: Fault,
    /// Share of the cross-shard writes that meet this fault.
    pub threatened: f64,
}

impl Plan {
    /// Adds clients with transactions, if the profile has them.
    #[must_use]
    pub fn with_transactions(mut self, profile: Profile) -> Self {
        if !profile.has_transactions() {
            return self;
        }
        let mut rng = Rng::new(self.seed, "transactions");
        if self.groups == 1 && rng.chance(0.9) {
            self.groups = rng.between(2, 3) as u32;
            self.buckets *= self.groups as u16;
        }
        // The other clients are there to fill logs, to flush and to list keys.
        self.load.clients = self.load.clients.min(2);
        self.load.think = self.load.think.max(10 * MS);
        self.load.flush *= 3.0;
        self.load.whole *= 3.0;
        if let Some(changes) = self.changes.as_mut().filter(|_| !profile.is_condensed()) {
            changes.every *= 20;
        }
        // Those that keep nothing down can come often.
        let (threat, threatened) = *Rng::new(self.seed, "threats").pick(&[
            (Fault::Reset, 0.0),
            (Fault::Reset, 0.3),
            (Fault::Transfer, 0.3),
            (Fault::Kill, 0.03),
            (Fault::Pause, 0.03),
            (Fault::Cut, 0.05),
        ]);
        // Most clients of queues are blocked at any time.
        let clients = rng.between(2, 6) as u32 + 2 * u32::from(profile.has_queues());
        self.transactions = Some(TransactionPlan {
            clients,
            sessions: *rng.pick(&[0, clients / 2, clients - 1]),
            sets: rng.between(1, 3) as usize,
            think: *rng.pick(&[3, 15, 40]) * MS,
            script_time: *rng.pick(&[100, 2 * MS, 20 * MS]),
            declined: *Rng::new(self.seed, "short scripts").pick(DECLINED),
            impatience: *rng.pick(&[0.0, 0.05, 0.3]),
            threat,
            threatened,
        });
        self
    }
}

impl fmt::Display for TransactionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clients, sessions, sets, .. } = self;
        write!(f, "{clients} clients with transactions on {sets} sets, {sessions} in sessions")
    }
}
