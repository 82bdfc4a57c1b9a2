//! The interpreter on the thread of a core, which declines scripts at random.

use std::sync::Arc;

use coracle_engine::command::Script;
use coracle_engine::{Declined, Reply, ShortRun, ShortScripts};

use super::scripts;
use crate::plan::{MS, Plan};
use crate::queue::Micros;
use crate::rng::Rng;

/// The users change this often. Each host learns of that a little later than the one before it.
const USERS_PERIOD: Micros = 700 * MS;
const USERS_LAG: Micros = 10 * MS;

pub(crate) struct CoreInterpreter<'a> {
    rng: &'a mut Rng,
    declined: f64,
    users_version: u64,
}

impl<'a> CoreInterpreter<'a> {
    /// That of a host for one drain.
    pub(crate) fn new(plan: &Plan, host: usize, now: Micros, rng: &'a mut Rng) -> Self {
        let users_version = now.saturating_sub(host as u64 * USERS_LAG) / USERS_PERIOD;
        Self { rng, declined: plan.transactions.map_or(0.0, |it| it.declined), users_version }
    }
}

impl ShortScripts for CoreInterpreter<'_> {
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        if self.declined == 1.0 {
            return Err(Declined::NeedsThread);
        } else if self.rng.chance(self.declined) {
            return Err(Declined::NotCompiled);
        }
        // One that overruns its time is stopped between two calls, or after the last.
        let overruns = self.rng.chance(self.declined);
        let mut calls_left = if overruns { self.rng.below(4) } else { u64::MAX };
        let reply = scripts::run(&script, &mut |args| match calls_left.checked_sub(1) {
            Some(left) => {
                calls_left = left;
                keys.call(args)
            }
            None => Reply::Null,
        });
        reply.ok().filter(|_| !overruns).ok_or(Declined::NeedsThread)
    }

    fn is_late(&mut self) -> bool {
        self.rng.chance(self.declined.min(0.2))
    }

    fn users_version(&self) -> u64 {
        self.users_version
    }

    fn text(&self, body: &[u8]) -> Option<Arc<[u8]>> {
        Some(body.into())
    }

    fn learn(&mut self, _: &[u8]) {}
}
