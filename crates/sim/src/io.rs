//! Simulated disk I/O: operations start here, and complete as arrivals.

use coracle_driver::Event as Told;
use coracle_wal::LoadError;

use crate::arrival::{Arrival, Death, IoStep};
use crate::event::{Event, Step};
use crate::lifecycle::Crash;
use crate::plan::Fault;
use crate::storage::{Job, Storage};
use crate::world::World;

/// Maximum number of completions that a planned crash waits for.
const STEPS_MAX: u64 = 12;

impl World {
    /// Plans a crash of a node at the completion of a disk operation.
    pub(crate) fn plan_death(&mut self, node: usize) {
        let (step, after) = (*self.rng.pick(IoStep::ALL), self.rng.below(STEPS_MAX) as u32);
        self.nodes[node].death = Some(Death { step, after });
    }

    /// Makes faults more likely just after a core has finished a checkpoint. The node may crash
    /// with the log write in flight, which the checkpoint must not need; or some writes later, if
    /// it still needs data from a snapshot, because one checkpoint is not enough or this one began
    /// earlier. In that case the checkpoint may be damaged, too.
    pub(crate) fn harm_checkpointer(&mut self, host: usize) {
        let (core, storage) = (&self.hosts[host].core, &self.hosts[host].storage);
        let (Some(core), Some(storage), true) = (core, storage, self.faulty) else { return };
        let (needs_received, is_writing) = (core.needs_received(), storage.is_writing());
        let has = |fault: Fault| self.plan.faults.contains(&fault);
        let (death, damage) = (has(Fault::DeathAtIo), has(Fault::BadCheckpoint));
        if damage && needs_received && self.rng.chance(0.5) && self.damage_newest_checkpoint(host) {
            self.counters.count_fault(Fault::BadCheckpoint);
        }
        let after = if death && is_writing && self.rng.chance(0.02) {
            0
        } else if death && needs_received && self.rng.chance(0.3) {
            self.rng.below(100) as u32
        } else {
            return;
        };
        let node = self.node_of(host);
        self.nodes[node].death = Some(Death { step: IoStep::Write, after });
    }

    /// Crashes the node if that was planned for this completion. Returns whether it did.
    pub(crate) fn dies_at(&mut self, node: usize, step: IoStep) -> bool {
        let Some(death) = self.nodes[node].death.as_mut().filter(|death| death.step == step) else {
            return false;
        };
        if death.after > 0 {
            death.after -= 1;
            return false;
        }
        if !self.faulty || !self.may_crash(node) {
            return false;
        }
        self.nodes[node].death = None;
        self.counters.count_fault(Fault::DeathAtIo);
        let addr = self.hosts[self.hosts_of(node).start].addr;
        self.trace.node(self.now, addr, "Fault", format!("dies at {step:?}"));
        let power = self.rng.chance(0.5);
        self.crash(node, if power { Crash::Power } else { Crash::Process });
        self.plan_restart(node);
        true
    }

    pub(crate) fn write_done(&mut self, host: usize, job: Job) -> Result<(), String> {
        let amnesiac = self.is_amnesiac(self.hosts[host].addr);
        let state = &mut self.hosts[host];
        let (Some(core), Some(storage)) = (&mut state.core, &mut state.storage) else {
            return Ok(());
        };
        // A node that dies before its log proves a silent error is damaged beyond what it can tell.
        let fails = state.write_fails && !storage.needs_proof();
        state.write_fails &= !fails;
        let done = storage.write_done(job, fails, core, &mut self.rng, self.now);
        let silent_error = storage.take_silent_error();
        if let Ok(records) = &done
            && !amnesiac
        {
            self.invariants.durable(state.addr, records);
            state.incarnations.persisted(records);
        }
        if let Some(error) = silent_error {
            self.failed_silently(host, error);
        }
        done.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Completes a read, which must return what the core has written unless damage was injected.
    pub(crate) fn read_done(&mut self, host: usize, job: Job) {
        let state = &mut self.hosts[host];
        let (Some(core), Some(storage)) = (&mut state.core, &mut state.storage) else { return };
        if state.disk.is_unreadable() {
            let leaders = core.rafts().filter(|(_, raft)| raft.leader() == Some(raft.node()));
            // A learner may have no data yet.
            let alone = leaders.filter(|(_, raft)| {
                raft.progress().all(|(node, _)| raft.membership().learners.contains(&node))
            });
            // Checks name shards, and a whole group has several.
            let is_whole = core.config().map.is_whole();
            let shards = alone.flat_map(|(group, _)| {
                self.map.children_of(group).filter(move |_| is_whole).chain([group])
            });
            self.lone_read_errors.extend(shards.map(|shard| (shard, self.now)));
        }
        let refused = core.stats().failed_reads;
        let is_there = storage.read_done(job, core);
        let is_taken = !is_there || core.stats().failed_reads == refused;
        let is_damaged = state.damaged || state.values_damaged;
        assert!(is_taken || is_damaged, "{} read another value", state.addr);
    }

    /// Starts all disk operations that the driver of a core has pending.
    pub(crate) fn start_io(&mut self, host: usize) {
        let now = self.now;
        while let Some(job) = self.hosts[host].storage.as_mut().and_then(|s| s.start_write(now)) {
            self.counters.batches += 1;
            self.plan_disk(host, Arrival::WriteDone(job));
        }
        while let Some(job) = self.hosts[host].storage.as_mut().and_then(Storage::start_read) {
            self.plan_disk(host, Arrival::ReadDone(job));
        }
        if self.hosts[host].storage.as_mut().is_some_and(Storage::start_segment_job) {
            self.plan_disk(host, Arrival::SegmentDone);
        }
        if now >= self.hosts[host].checkpoints_from
            && self.hosts[host].storage.as_mut().is_some_and(Storage::start_checkpoint_job)
        {
            self.plan_disk(host, Arrival::CheckpointDone);
        }
    }

    /// Handles the events of a core's driver. Any damage that it reports must have been injected.
    pub(crate) fn hear(&mut self, host: usize) -> Step {
        let state = &mut self.hosts[host];
        let (addr, is_damaged) = (state.addr, state.damaged || state.values_damaged);
        let Some(storage) = &mut state.storage else { return Ok(()) };
        for told in storage.take_events() {
            match told {
                Told::SpaceChanged { .. } => self.counters.space_changes += 1,
                // It was moved while the read was under way.
                Told::ValueNotRead(LoadError::Recycled { .. }) => {}
                Told::ValueNotRead(error) => {
                    assert!(is_damaged, "{addr} lost a value that nobody damaged: {error}");
                }
                Told::SegmentDamaged { segment } => {
                    assert!(is_damaged, "{addr} finds damage in segment {segment}, made by nobody");
                }
                Told::OlderCheckpointDamaged { .. } => self.explain_lost_checkpoint(host)?,
                Told::CheckpointFinished { .. } | Told::CheckpointGivenUp { .. } => {
                    self.harm_checkpointer(host);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Schedules the completion of a disk operation that starts now.
    pub(crate) fn plan_disk(&mut self, host: usize, arrival: Arrival) {
        let (shortest, longest) = self.plan.disk.latency;
        // A slow disk is not equally slow with everything: what was asked for later may be done
        // long before.
        let mut slowness = self.rng.between(1, self.hosts[host].disk_slowness);
        if self.rng.chance(self.plan.disk.hiccups) {
            slowness = slowness.max(10 << self.rng.below(7));
        }
        let latency = self.least_disk_latency + self.rng.between(shortest, longest) * slowness;
        if matches!(arrival, Arrival::ReadDone(_) | Arrival::WriteDone(_)) {
            self.note_log_latency(latency);
        }
        let generation = self.hosts[host].generation;
        self.queue.push(self.now + latency, Event::DiskDone { host, generation, arrival });
    }
}
