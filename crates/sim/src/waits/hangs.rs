//! Checks that no command hangs while a majority is healthy, and that no shard is called stuck
//! without a fault.

use coracle_engine::Reply;

use crate::client::{Verdict, judge_error};
use crate::event::Step;
use crate::host::Asker;
use crate::orders::OPERATOR;
use crate::plan::{MS, SECOND, WaitPlan};
use crate::queue::Micros;
use crate::world::World;

/// A refusal after so long a wait is that of a command that has hung until its deadline of 2.5 s.
const REFUSAL_MAX: Micros = 2 * SECOND;
/// How long a fault goes on after its end: the locks of a lost coordinator stay for up to 1.6 s, by
/// ticks that may be 20 % long.
const AFTERMATH: Micros = 2 * SECOND;

impl World {
    /// Checks a core at its tick.
    pub(crate) fn check_waits(&self, host: usize) -> Step {
        let state = &self.hosts[host];
        let stuck = state.core.as_ref().and_then(|core| core.stuck_shards().next());
        // Filling the disks brings faults of its own: replicas out of space, and power losses.
        let is_calm = self.plan.faults.is_empty() && !self.plan.has_full_disks;
        if let Some((group, stall)) = stuck.filter(|_| is_calm) {
            let text = format!("{} finds {group} stuck by {stall:?}, without a fault", state.addr);
            return Err(self.failure("no shard is stuck", text));
        }
        let Some(WaitPlan { wait_max, .. }) = self.plan.waits else { return Ok(()) };
        state.askers.values().try_for_each(|it| self.check_wait(host, it, wait_max, "no answer"))
    }

    /// Checks a reply that a core sends to a client.
    pub(crate) fn check_late_refusal(&self, host: usize, asker: &Asker, reply: &Reply) -> Step {
        match reply {
            Reply::Error(text) if !matches!(judge_error(text), Verdict::Wrong(_)) => {
                self.check_wait(host, asker, REFUSAL_MAX, text)
            }
            _ => Ok(()),
        }
    }

    /// Fails if a command has waited for longer than `most` while all shards were served.
    fn check_wait(&self, host: usize, asker: &Asker, most: Micros, answer: &str) -> Step {
        let served = self.plan.waits.zip(self.certainty.served.get(&host));
        // Operators need the controller, which may have another majority.
        let Some((plan, (since, _))) = served.filter(|_| asker.client != OPERATOR) else {
            return Ok(());
        };
        let (state, served) = (&self.hosts[host], self.now - since);
        let waited = (state.ticks - asker.arrived) * self.plan.tick;
        if waited.min(served.saturating_sub(if plan.is_calm { 0 } else { AFTERMATH })) <= most {
            return Ok(());
        }
        let (client, waited, served) = (asker.client, waited / MS, served / MS);
        let text = format!(
            "client {client} has waited at {} for {waited} ms, which has reached working leaders \
             of all shards for {served} ms: {answer}{}",
            state.addr,
            self.listers.describe(),
        );
        Err(self.failure("no command hangs", text))
    }

    /// Waits for the last commands of the clients, so that a hang shows however late it begins.
    pub(crate) fn await_last_commands(&mut self) -> Step {
        while self.plan.waits.is_some() && (0..self.clients.len()).any(|it| self.is_waiting(it)) {
            self.run_until(self.now + 10 * MS)?;
        }
        Ok(())
    }
}
