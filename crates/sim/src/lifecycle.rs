//! Crashes, restarts and recovery of simulated processes.

use coracle_driver::{Newest, RecoveryVisitor};
use coracle_engine::{Core, CoreConfig, Effects, Recovery};
use coracle_net::rollback::Timeline;
use coracle_raft::{
    Entry, EntryKind, GroupId, HardState, Incarnation, LogLocation, LogPosition, Payload, Raft,
    Record,
};
use coracle_wal::{Identity, Options, Visitor, Wal};

use crate::arrival::Arrival;
use crate::disk::SimDisk;
use crate::event::{Event, Step};
use crate::failover::{self, jobs};
use crate::host::Seen;
use crate::incarnations::Read;
use crate::plan::{Fault, MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::storage::Storage;
use crate::values;
use crate::world::World;

/// Writes of one log in flight, as in the node.
const WRITES_IN_FLIGHT: usize = 4;
/// How soon a supervisor starts a process again.
const RESTART: (Micros, Micros) = (100 * MS, 3 * SECOND);

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// The process crashes; the machine keeps running.
    Process,
    /// The machine loses power.
    Power,
}

impl World {
    /// Ends a process that exits because of its disk, and schedules its restart.
    pub(crate) fn died(&mut self, host: usize, why: String) {
        let addr = self.hosts[host].addr;
        self.trace.node(self.now, addr, "Exit", why);
        self.counters.exits += 1;
        let node = self.node_of(host);
        self.crash(node, Crash::Process);
        self.plan_restart(node);
    }

    /// Ends all cores of a node at once.
    ///
    /// If they have ended already, the machine may still lose its power, and with it what a dead
    /// process left in the kernel's memory.
    pub(crate) fn crash(&mut self, node: usize, how: Crash) {
        if !self.nodes[node].up {
            if how == Crash::Power {
                self.lose_power(node);
            }
            return;
        }
        self.nodes[node].up = false;
        self.nodes[node].generation += 1;
        self.nodes[node].paused_until = 0;
        self.nodes[node].refused_by.clear();
        self.nodes[node].leases.iter_mut().for_each(|leases| leases.end(self.now));
        let power = how == Crash::Power;
        let event = if power { "PowerLoss" } else { "Crash" };
        self.trace.node(self.now, self.hosts[self.hosts_of(node).start].addr, event, String::new());
        self.counters.crashes += 1;
        for host in self.hosts_of(node) {
            let state = &mut self.hosts[host];
            if let Some(core) = state.core.take() {
                self.counters.add(&core);
            }
            if let Some(storage) = state.storage.take() {
                storage.crash(power, &mut self.rng);
            }
            state.generation += 1;
            state.inbox.clear();
            state.held.clear();
            state.turn_planned = false;
            state.seal_planned = false;
            state.effects = Effects::default();
            state.askers.clear();
            state.connections.clear();
            let addr = state.addr;
            self.invariants.stopped(addr);
            self.pipelines_lost(host);
        }
        self.drop_connections(node, power);
    }

    /// Simulates a power loss of a machine on which no process runs.
    fn lose_power(&mut self, node: usize) {
        let addr = self.hosts[self.hosts_of(node).start].addr;
        self.trace.node(self.now, addr, "PowerLoss", "no process runs".to_owned());
        self.counters.idle_power_losses += 1;
        for host in self.hosts_of(node) {
            self.hosts[host].disk.lose_power(&mut self.rng);
        }
    }

    fn drop_connections(&mut self, node: usize, power: bool) {
        let own = self.hosts_of(node);
        for link in 0..self.net.links.len() {
            let (from, to) = (self.net.links[link].from, self.net.links[link].to);
            let (from, to) = (self.host_at(from), self.host_at(to));
            if own.contains(&to) && !own.contains(&from) && self.net.break_link(link) {
                let epoch = self.net.links[link].epoch;
                let arrival = Arrival::LinkEnded { link, epoch };
                let after = self.silence(power);
                self.queue.push(self.now + after, Event::ArriveAny { host: from, arrival });
            } else if own.contains(&from)
                && !own.contains(&to)
                && (self.first_hop(from, to) == to || !self.net.is_down(link))
            {
                let (epoch, due) = self.net.forget(link);
                // The end of a stream comes after its bytes.
                let end = due.max(self.now + self.silence(power));
                self.plan_inbound_end(link, epoch, end);
            }
        }
        for client in 0..self.clients.len() {
            if own.contains(&self.clients[client].host) {
                let serial = self.clients[client].serial;
                let after = self.silence(power);
                self.queue.push(self.now + after, Event::Disconnected { client, serial });
            }
        }
    }

    /// The delay until others notice that a process is gone.
    fn silence(&mut self, power: bool) -> Micros {
        let (shortest, longest) = if power { (100 * MS, 10 * SECOND) } else { (50, 5 * MS) };
        let delay = self.rng.between(shortest, longest);
        self.crashes_noticed_at = self.crashes_noticed_at.max(self.now + delay);
        delay
    }

    /// Starts a node after a while, if nothing else happens to it before.
    pub(crate) fn plan_start(&mut self, node: usize, after: Micros) {
        let generation = self.nodes[node].generation;
        self.queue.push(self.now + after, Event::Start { node, generation });
    }

    pub(crate) fn plan_restart(&mut self, node: usize) {
        let after = self.rng.between(RESTART.0, RESTART.1) / self.plan.haste;
        self.plan_start(node, after);
    }

    /// Starts a node from its disks.
    pub(crate) fn start_node(&mut self, node: usize) -> Step {
        let is_refused = self.nodes[node].refused.is_some();
        let is_due = self.is_in_service(node) && !self.nodes[node].up;
        if !is_due || (is_refused && !self.replace_lost_disks(node)) {
            return Ok(());
        }
        self.fetch_configuration(node);
        if !self.is_in_service(node) {
            return Ok(());
        }
        self.nodes[node].up = true;
        self.counters.starts += 1;
        self.set_up_leases(node);
        self.choose_tree_limits(node);
        let executors = self.rng.between(1, u64::from(self.plan.cores_of(node))) as usize;
        self.nodes[node].busy = vec![self.now; executors];
        for host in self.hosts_of(node) {
            if let Err(why) = self.start_host(host)? {
                let addr = self.hosts[host].addr;
                self.trace.node(self.now, addr, "StartFailed", why);
                self.crash(node, Crash::Process);
                self.plan_restart(node);
                return Ok(());
            }
        }
        self.count_start(node);
        Ok(())
    }

    /// Starts one core. The inner error is why it has to be tried again.
    fn start_host(&mut self, host: usize) -> Result<Result<(), String>, Failure> {
        let node = self.node_of(host);
        let addr = self.hosts[host].addr;
        let disk = self.hosts[host].disk.clone();
        disk.revive();
        // What cannot be read at the start counts as damage for good.
        disk.set_unreadable(false);
        let options = Options {
            identity: self.hosts[host].identity(),
            segment_bytes: self.plan.disk.segment_bytes,
            batch_bytes_max: self.plan.pipelines.map_or(32 << 10, |plan| plan.batch_bytes),
            groups_max: 16,
            inflight_max: WRITES_IN_FLIGHT,
            salt_seed: self.rng.next().max(1),
            ..Options::default()
        };
        // Sometimes the log is read once, sometimes parts of it again.
        let salt = options.salt_seed;
        let options = Options { recovery_headers_max: salt as usize % 2000, ..options };
        // Now and then the process dies while it recovers.
        if self.faulty && self.plan.faults.contains(&Fault::CrashLoop) && self.rng.chance(0.2) {
            disk.die_after(self.rng.below(10) as u32);
        }
        let tail = (salt >> 20) % (64 << 10);
        let map = self.saved_layout(node);
        let mut recovery = Recovery::new(map.clone(), addr)
            .with_tail_of(tail)
            .on_replacement(!self.nodes[node].replaces.is_empty());
        let newest = match read_checkpoints(&disk, options.identity, &mut recovery) {
            Ok(newest) => newest,
            Err(error) if disk.died() => return Ok(Err(error)),
            Err(error) => return Err(self.failure("recovery", format!("{addr}: {error}"))),
        };
        // The records in full are for the invariants only.
        let mut all = All::default();
        let looked = coracle_wal::inspect(&disk, Some(options.identity), &mut all);
        let All { mut records, mut read } = all;
        let recovered = looked.and_then(|_| {
            coracle_wal::recover(disk.clone(), options, &mut RecoveryVisitor(&mut recovery))
        });
        let (wal, report) = match recovered {
            Ok(recovered) => recovered,
            Err(error) if disk.died() => return Ok(Err(error.to_string())),
            Err(error) if self.hosts[host].damaged || self.nodes[node].amnesiac => {
                self.nodes[node].refused = Some(error.to_string());
                return Ok(Err(error.to_string()));
            }
            Err(error) => return Err(self.failure("recovery", format!("{addr}: {error}"))),
        };
        recovery.log_ends_in(report.newest_segment);
        for group in
            map.clone().grouped(false).groups_for(addr).filter(|&group| report.is_damaged(group))
        {
            recovery.mark_damaged(group, "its part of the log is damaged");
        }
        let end =
            if recovery.distrust_short_log() { Timeline::OPEN } else { wal.found_end().get() };
        if let Some(before) = &self.nodes[node].start_history {
            self.hosts[host].acquaintances.end_starts(before, end);
        }
        let damaged = recovery.damaged();
        read.sections_in_use.extend(recovery.sections_in_use());
        self.counters.groups_damaged += damaged.len() as u64;
        let lost: usize = report.lost_entries.values().map(Vec::len).sum();
        self.counters.entries_lost += lost as u64;
        self.counters.batches_restored += report.restored;
        let fallback = self.hosts[host].only_checkpoint;
        let made = self.hosts[host].damaged && !fallback
            || self.hosts[host].has_lost_files
            || self.nodes[node].amnesiac;
        if !damaged.is_empty() && !made {
            let text = format!("{addr} finds damage that nobody made: {damaged:?}, {report:?}");
            return Err(self.failure("recovery", text));
        }
        let storage = match Storage::open(wal, newest, self.driver_config(host), self.now) {
            Ok(storage) => storage,
            Err(error) if disk.died() => return Ok(Err(error.to_string())),
            Err(error) => return Err(self.failure("recovery", format!("{addr}: {error}"))),
        };
        disk.revive();
        let mut config = CoreConfig {
            seed: self.rng.next(),
            cache_bytes_max: self.plan.cache_bytes,
            value_cache_bytes_max: self.plan.disk.value_cache_bytes,
            computed_bytes_max: self.plan.disk.computed_bytes,
            segment_bytes: self.plan.disk.segment_bytes,
            write_bytes_max: storage.wal().options().payload_bytes_max(),
            // From one to a few seconds.
            check_interval_ticks: 20 + self.plan.seed % 64,
            // From a few seconds to longer than a run.
            scrub_interval_ticks: 100 + self.plan.seed % 1000,
            pauses_for_split: !self.plan.harms_splits,
            ..CoreConfig::new(addr, map)
        };
        self.nodes[node].leases.iter().for_each(|leases| leases.configure(&mut config));
        self.plan.pipelines.iter().for_each(|plan| plan.configure(&mut config));
        let mut core = Core::new(config, recovery);
        if self.plan.has_redelivery {
            core.set_failover(failover::input());
        }
        core.set_redelivery(self.plan.has_redelivery.then_some(jobs::PATTERN).as_slice());
        core.set_delivery_limit(jobs::DELIVERY_LIMIT);
        core.set_look_period(self.plan.look_period() / MS);
        let knows_nothing = |raft: &Raft| {
            HardState { term: raft.term(), vote: raft.vote() } == HardState::FORGOTTEN
        };
        let forgotten = core.rafts().filter(|(_, raft)| knows_nothing(raft)).map(|(id, _)| id);
        let is_gone =
            |&group: &GroupId| made && report.is_damaged(group) && core.raft(group).is_none();
        let gone = self.groups_for(host).into_iter().filter(is_gone);
        let forgotten: Vec<GroupId> = forgotten.chain(gone).collect();
        if !forgotten.is_empty() && !made && self.nodes[node].replaces.is_empty() {
            let text = format!("{addr} has forgotten {forgotten:?} though nobody damaged them");
            return Err(self.failure("recovery", text));
        }
        self.invariants.forgot(addr, &forgotten);
        if !self.nodes[node].amnesiac {
            records.retain(|record| !forgotten.contains(&record.group()));
            self.invariants.durable(addr, &records);
            let started = self.invariants.started(addr, &core);
            started.map_err(|violation| self.violation(&violation))?;
            let kept = core.rafts().map(|(id, _)| id).filter(|id| !forgotten.contains(id));
            let checked = self.hosts[host].incarnations.recovered(&read, kept);
            checked.map_err(|text| self.failure("incarnations", format!("{addr}: {text}")))?;
            self.expect_values(host, &core, storage.wal())?;
        }
        let torn = report.torn.map(|torn| torn.to_string()).unwrap_or_default();
        self.trace.node(self.now, addr, "Start", torn);
        let seen = core.rafts().map(Seen::of).collect();
        let state = &mut self.hosts[host];
        (state.core, state.storage, state.seen) = (Some(core), Some(storage), seen);
        state.acquaintances.restart();
        let generation = state.generation;
        let first = self.now + self.rng.below(self.plan.tick);
        self.queue.push(first, Event::Tick { host, generation });
        self.wake(host);
        Ok(Ok(()))
    }

    /// Checks that a core's log has every value that its recovered index refers to, unless damage
    /// was injected.
    fn expect_values(&self, host: usize, core: &Core, wal: &Wal<SimDisk>) -> Step {
        let state = &self.hosts[host];
        if state.damaged || state.values_damaged {
            return Ok(());
        }
        for stored in core.stored_values() {
            if let Some(why) = values::missing(wal, &stored) {
                let (addr, key) = (state.addr, String::from_utf8_lossy(&stored.key).into_owned());
                let text = format!("{addr} lost the value of {key} that nobody damaged: {why}");
                return Err(self.failure("recovery", text));
            }
        }
        Ok(())
    }
}

/// Hands all sections of checkpoints to the recovery, those of the newest file first. Returns the
/// newest file that can be read.
fn read_checkpoints(
    disk: &SimDisk,
    identity: Identity,
    recovery: &mut Recovery,
) -> Result<Option<Newest>, String> {
    let read = coracle_wal::read_checkpoints(disk, identity, &mut |section| {
        recovery.section(section.checkpoint, section.bytes, section.release_pages);
    });
    let (checkpoints, report) = read.map_err(|error| error.to_string())?;
    recovery.taken_numbers(report.newest_number);
    let newest = checkpoints.first();
    Ok(newest.map(|newest| Newest { number: newest.number, bytes: newest.section_bytes }))
}

/// Collects every record. Lost entries get an empty payload.
#[derive(Default)]
struct All {
    records: Vec<Record>,
    read: Read,
}

impl Visitor for All {
    fn record(&mut self, location: LogLocation, record: Record) {
        self.read.resets.extend(matches!(record, Record::Reset { .. }).then_some(location));
        self.records.push(record);
    }

    fn incarnation(&mut self, group: GroupId, incarnation: Incarnation) {
        self.read.incarnations.insert(group, incarnation);
    }

    fn lost(&mut self, _: LogLocation, group: GroupId, position: LogPosition) {
        let LogPosition { term, index } = position;
        let (kind, payload) = (EntryKind::Command, Payload::empty());
        self.records.push(Record::Entry { group, entry: Entry { term, index, kind, payload } });
    }
}

#[cfg(test)]
mod tests {
    use coracle_wal::Disk;

    use super::*;
    use crate::plan::{Plan, Profile};
    use crate::trace::Trace;

    /// A world at its start.
    fn world(seed: u64) -> World {
        let plan = Plan::draw(seed, Profile::Calm, 1);
        let trace = Trace::new(plan.nodes, None);
        World::new(plan, trace).expect("an empty cluster starts")
    }

    #[test]
    fn what_a_dead_process_did_not_sync_goes_with_the_power() {
        let (mut kept, mut lost) = (0, 0);
        for seed in 0..40 {
            let mut world = world(seed);
            let disk = world.hosts[0].disk.clone();
            disk.create("unsynced").expect("created");
            world.crash(0, Crash::Process);
            let there = |disk: &crate::disk::SimDisk| {
                disk.list().expect("listed").iter().any(|name| name == "unsynced")
            };
            assert!(there(&disk), "the machine still has it");
            world.crash(0, Crash::Power);
            assert_eq!(world.counters.idle_power_losses, 1);
            if there(&disk) { kept += 1 } else { lost += 1 }
        }
        assert!(kept > 5 && lost > 5, "{kept} kept, {lost} lost");
    }
}
