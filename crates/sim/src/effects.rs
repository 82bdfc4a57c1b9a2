//! The end of a turn: drains a core, checks its effects, and executes them.

use coracle_engine::Effects;

use crate::event::{Event, Step};
use crate::host::SLEEPER;
use crate::invariants::DIGESTS;
use crate::orders::OPERATOR;
use crate::transactions::short_scripts::CoreInterpreter;
use crate::world::World;

impl World {
    /// Executes the engine's effects, as the node's event loop does.
    pub(crate) fn act(&mut self, host: usize) -> Step {
        let state = &mut self.hosts[host];
        let (Some(core), Some(storage)) = (&mut state.core, &mut state.storage) else {
            return Ok(());
        };
        let mode = storage.begin_drain(core, self.now);
        let mut effects = std::mem::take(&mut state.effects);
        let mut scripts = CoreInterpreter::new(&self.plan, host, self.now, &mut self.rng);
        core.set_notifications(self.plan.has_events);
        core.drain(mode, storage, &mut scripts, &mut effects);
        // It may take long until anybody misses them.
        if let (Some(from), Some(oldest)) = (effects.values_from, core.oldest_arriving()) {
            assert!(oldest >= from, "{oldest} goes, below {from}");
        }
        self.record(host);
        self.observe(host)?;
        self.check_leases(host, &effects.sends)?;
        self.note_incarnations(host, &effects.checkpoint)?;
        if let Some(learned) = effects.configuration.take().filter(|_| !self.is_restoring) {
            self.save_configuration(host, learned)?;
        }
        if let Some(storage) = &mut self.hosts[host].storage {
            storage.execute(&mut effects);
        }
        if effects.has_split {
            self.harm_splitter(host);
        }
        let addr = self.hosts[host].addr;
        // The groups of a split doubt their keys until they have compared them.
        let (key, map) = (self.phantom_key, &self.map);
        let is_excused =
            |group| key == Some(group) || (key.is_some() && key == map.parent_of(group));
        effects.divergences.retain(|found| !is_excused(found.group));
        if let Some(found) = effects.divergences.first().filter(|_| !self.is_restoring) {
            let violation = DIGESTS.broken(addr, found.group, format!("{found:?}"));
            return Err(self.violation(&violation));
        }
        if !self.is_amnesiac(addr) {
            let sent = self.invariants.sent(addr, &effects.sends);
            sent.map_err(|violation| self.violation(&violation))?;
        }
        self.start_io(host);
        self.send(host, effects.sends.drain(..));
        self.pipeline_replies(host, &effects)?;
        self.worker_replies(host, &effects);
        self.pop_replies(host, &effects)?;
        self.listen(host, &mut effects)?;
        // The reply tells a client as much as the end of its connection would, or more.
        let disconnects = std::mem::take(&mut effects.disconnects);
        for (token, reply) in effects.replies.drain(..) {
            let Some((asker, bytes)) = self.hosts[host].answer(token, &reply) else { continue };
            self.check_blocking(&asker, &reply, disconnects.contains(&token))?;
            if asker.client == SLEEPER {
                self.sleeper_answered(asker.serial, &self.parse(&bytes)?)?;
                continue;
            }
            if asker.client == OPERATOR {
                self.order_answered(host, asker.serial, &self.parse(&bytes)?)?;
                continue;
            }
            self.check_confirmed(host, &asker, &reply)?;
            self.check_certain(host, &asker, &reply)?;
            self.check_late_refusal(host, &asker, &reply)?;
            let way = self.client_way();
            let (client, serial, step) = (asker.client, asker.serial, asker.step);
            self.queue.push(self.now + way, Event::Reply { client, serial, step, bytes });
        }
        for job in effects.jobs.drain(..) {
            self.start_job(host, job);
        }
        self.counters.loads += effects.loads.len() as u64;
        self.counters.value_reads += effects.reads.len() as u64;
        self.counters.scans += u64::from(effects.scan.is_some());
        let state = &mut self.hosts[host];
        if let (Some(core), Some(storage)) = (&mut state.core, &mut state.storage) {
            storage.read(&mut effects, core);
            if storage.upkeep(core) {
                self.wake(host);
            }
        }
        self.start_io(host);
        self.hear(host)?;
        self.hosts[host].effects = without_unused(effects);
        Ok(())
    }
}

/// Drops what the simulator has only looked at, or has no use for.
fn without_unused(mut effects: Effects) -> Effects {
    #[rustfmt::skip]
    let Effects {
        proposed, stopped, refused, leaders, divergences, events,
        publications, script_reads, node_queries, documents,
        policy_decision: _, has_failover_news: _, has_split,
        // These wait for the next tick.
        room_requests: _,
        // These are taken.
        sends: _, replies: _, disconnects: _, jobs: _, configuration: _,
        batch: _, released: _, deleted: _, rebuilt: _, values_from: _, checkpoint: _,
        loads: _, reads: _, scan: _, repairs: _,
    } = &mut effects;
    assert!(node_queries.is_empty(), "simulated scripts ask no node");
    [proposed, stopped, refused].into_iter().for_each(Vec::clear);
    leaders.clear();
    divergences.clear();
    events.clear();
    *has_split = false;
    publications.clear();
    script_reads.clear();
    documents.clear();
    effects
}
