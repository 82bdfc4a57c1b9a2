//! Checks that a client whose node stays up is told `UNCERTAIN` only if a shard had no leader in
//! time (`docs/internals/forwarding.md`): never before the command's deadline, and not after it if
//! its node has long been able to ask a leader of every shard and no disk has stalled.

use coracle_engine::Reply;
use coracle_raft::{GroupId, Raft, Role, Term};

use crate::event::Step;
use crate::host::Asker;
use crate::plan::{Fault, MS};
use crate::queue::Micros;
use crate::roster::id_of;
use crate::world::World;

/// The deadline of a command is 100 ticks, and ticks may be 20 % short.
const DEADLINE_TICKS_MIN: u64 = 75;
/// The same for the hold of a flush, which lasts for 40 ticks without a request.
const HOLD_TICKS_MIN: u64 = 30;
/// Time to link up with a leader and to commit a question, several times over.
const ANSWER_TIME: Micros = 2500 * MS;
/// The log time for which a bucket keeps the receipts of a silent sender.
const RECEIPT_LIFE_MS: u64 = 60_000;
/// Parts of the errors whose cause is no lost reply: damaged data, a coordinator that was away for
/// longer than decisions are kept, and a flush that some shards are known to have refused.
const OTHER_CAUSES: [&str; 5] =
    ["cannot be read", "could not be read", "data differ", "not kept so long", "perhaps: none"];

impl World {
    /// Takes a sample of all hosts.
    pub(crate) fn sample_certainty(&mut self) {
        self.sample_log_times();
        let leaders = self.working_leaders();
        for host in 0..self.hosts.len() {
            let node = self.node_of(host);
            let reaches = |&(leader, _): &(usize, Term)| self.net.reaches(node, leader);
            let reached = leaders.as_ref().filter(|all| all.iter().all(reaches));
            let terms = reached.map(|all| all.iter().map(|&(_, term)| term).collect::<Vec<_>>());
            let before = self.certainty.served.remove(&host);
            if let Some(terms) = terms.filter(|_| self.is_undisturbed(node)) {
                let same = before.filter(|(_, old)| *old == terms);
                self.certainty.served.insert(host, same.unwrap_or((self.now, terms)));
            }
        }
    }

    /// Wall clocks measure an outage of all replicas, and nobody corrects that of a sole replica.
    fn sample_log_times(&mut self) {
        let has_wrong_clock = self.counters.faults.contains_key(&Fault::ClockJump);
        let cores = self.hosts.iter().filter_map(|host| host.core.as_ref());
        for (group, ms) in cores.flat_map(|core| core.log_times()).filter(|it| it.1 > 0) {
            let highest = self.certainty.log_times.entry(group).or_insert(ms);
            if has_wrong_clock && ms >= *highest + RECEIPT_LIFE_MS {
                self.certainty.receipts_expired_at = Some(self.now);
            }
            *highest = ms.max(*highest);
        }
    }

    /// Records a read or write of a log that starts now. Disks have hiccups without any fault.
    pub(crate) fn note_log_latency(&mut self, latency: Micros) {
        if 2 * latency >= DEADLINE_TICKS_MIN * self.plan.tick {
            let until = &mut self.certainty.disk_stalled_until;
            *until = (self.now + latency).max(*until);
        }
    }

    /// Checks a reply that a core sends to a client.
    pub(crate) fn check_certain(&self, host: usize, asker: &Asker, reply: &Reply) -> Step {
        let client = &self.clients[asker.client];
        if client.serial != asker.serial {
            return Ok(());
        }
        self.check_certain_since(host, client.id, client.arrived, reply)
    }

    /// Checks the reply to a command of the client `id`, which its core has had since `arrived`.
    pub(crate) fn check_certain_since(
        &self,
        host: usize,
        id: u64,
        arrived: Micros,
        reply: &Reply,
    ) -> Step {
        let Reply::Error(text) = reply else { return Ok(()) };
        let is_promised = text.starts_with("UNCERTAIN")
            && self.plan.pipelines.is_none_or(|plan| plan.deadline_ticks.is_none())
            && !OTHER_CAUSES.iter().any(|cause| text.contains(cause));
        // A write that a lone replica skips has no receipt, and a batch does not pass on the cause.
        let may_be_skipped = self.lone_read_errors.values().any(|&at| at >= arrived);
        let is_torn_flush = || text.contains("one moment") && self.may_lose_hold(host, arrived);
        let may_be_expired = self.certainty.receipts_expired_at >= Some(arrived);
        if !is_promised || may_be_skipped || may_be_expired || is_torn_flush() {
            return Ok(());
        }
        let waited = self.now - arrived;
        let served = self.certainty.served.get(&host).map_or(0, |(since, _)| self.now - since);
        let had_obstacle = served < ANSWER_TIME || self.certainty.disk_stalled_until > arrived;
        if waited >= DEADLINE_TICKS_MIN * self.plan.tick && had_obstacle {
            return Ok(());
        }
        let (addr, waited, served) = (self.hosts[host].addr, waited / MS, served / MS);
        let text = format!(
            "{addr} answers client {id} after {waited} ms, and {served} ms with leaders: {text}"
        );
        Err(self.failure("certainty", text))
    }

    /// Whether a hold that began after this time may have run out, or ended with its leader's term.
    fn may_lose_hold(&self, host: usize, began: Micros) -> bool {
        let before = self.certainty.served.get(&host).filter(|(since, _)| *since <= began);
        let has_same_leaders = before
            .zip(self.working_leaders())
            .is_some_and(|((_, terms), now)| now.iter().map(|(_, term)| term).eq(terms));
        !has_same_leaders || self.now - began >= HOLD_TICKS_MIN * self.plan.tick
    }

    fn working_leaders(&self) -> Option<Vec<(usize, Term)>> {
        (0..self.plan.groups)
            .map(|group| self.working_leader(self.invariants.serving(GroupId::new(group))))
            .collect()
    }

    /// The node that leads a shard with an undisturbed quorum and takes writes, and its term.
    fn working_leader(&self, group: GroupId) -> Option<(usize, Term)> {
        let raft = |node| Some((node, self.core_with(node, group)?.raft(group)?));
        let leads = |(_, raft): &(usize, &Raft)| raft.role() == Role::Leader;
        let leaders = (0..self.nodes.len()).filter_map(raft).filter(leads);
        let (leader, raft) = leaders.max_by_key(|(_, raft)| raft.term())?;
        // Pieces of a snapshot are taken only in order, which datagrams keep only by chance.
        let is_stuck =
            |node| raft.wants_snapshot(id_of(node)) && !self.net.keeps_order(leader, node);
        let is_reached = |node| self.net.reaches(leader, node) && !self.net.is_lossy(leader, node);
        let works = |node| self.is_undisturbed(node) && is_reached(node) && !is_stuck(node);
        let has_caught_up = raft.term_of(raft.applied_index()) == Some(raft.term());
        // A transfer to a node that is down blocks all entries for an election timeout.
        let is_ready = has_caught_up && raft.accepts_proposals();
        (works(leader) && crate::quorums::is_quorum(raft.membership(), works) && is_ready)
            .then_some((leader, raft.term()))
    }
}
