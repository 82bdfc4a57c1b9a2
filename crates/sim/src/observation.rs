//! Traces the replicas that a turn has changed.

use coracle_raft::Role;

use crate::event::Event;
use crate::host::{Host, Seen};
use crate::plan::MS;
use crate::trace::{members, role_event};
use crate::world::World;

impl World {
    /// Records what a turn has changed, and aims faults at the steps of moves.
    pub(crate) fn record(&mut self, host: usize) {
        let node = self.node_of(host);
        let Host { addr, core: Some(core), seen, .. } = &mut self.hosts[host] else { return };
        if core.rafts().map(Seen::of).eq(seen.iter().copied()) {
            return;
        }
        let mut is_step = false;
        for gone in seen.iter().filter(|last| core.raft(last.group).is_none()) {
            self.trace.replica(self.now, *addr, gone.group, "Deleted", (gone.term, 0));
            self.counters.replicas_deleted += 1;
            is_step = true;
        }
        for (group, raft) in core.rafts() {
            let (now, end) = (Seen::of((group, raft)), raft.last_index().get());
            let Some(last) = seen.iter().find(|last| last.group == group) else {
                self.trace.replica(self.now, *addr, group, "Created", (now.term, end));
                is_step |= now.term.get() > 0;
                continue;
            };
            if (now.role, now.term) != (last.role, last.term) {
                self.trace.replica(self.now, *addr, group, role_event(now.role), (now.term, end));
            }
            if now.commit != last.commit {
                self.trace.replica(self.now, *addr, group, "Commit", (now.term, now.commit.get()));
            }
            if now.role == Role::Leader && now.membership > last.membership.max(raft.base().index) {
                let detail = format!("{group} {}: {}", now.membership, members(raft.membership()));
                self.trace.node(self.now, *addr, "ChangeConf", detail);
                is_step = true;
            }
        }
        seen.clear();
        seen.extend(core.rafts().map(Seen::of));
        let share = self.plan.changes.as_ref().map_or(0.0, |changes| changes.aimed_faults);
        if is_step && self.operators.rng.chance(share) {
            self.queue.push(self.now + self.operators.rng.wait(3 * MS), Event::AimedFault(node));
        }
    }
}
