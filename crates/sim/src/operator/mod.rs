//! Operators: they read the configuration of some node, which may be outdated, change it, and ask
//! some node to store the result. None waits for another, or for moves to end.

mod choice;

use std::sync::Arc;

use coracle_control::{Change, Configuration, FeatureLevel};
use coracle_engine::{Reply, command};

use crate::arrival::Arrival;
use crate::event::{Event, Step};
use crate::host::Service;
use crate::orders::{Operators, Order};
use crate::plan::{Fault, MS};
use crate::queue::Micros;
use crate::world::World;

/// Mean time between the changes of a storm, and between attempts to get a cluster going.
const HURRY: Micros = 25 * MS;

impl World {
    /// Performs an operator's action, and schedules the next.
    pub(crate) fn operate(&mut self) -> Step {
        let Some(plan) = self.plan.changes.clone().filter(|_| self.faulty) else { return Ok(()) };
        self.start_spares()?;
        self.replace_victim();
        let newest = Arc::clone(self.invariants.configuration());
        let registered = (newest.nodes.len() + newest.removed.len()) as u32;
        let is_early = registered < self.plan.nodes + plan.early_spares;
        if newest.level < FeatureLevel::NEWEST {
            self.upgrade_one();
        }
        if newest.number > 0
            && let Some(host) = self.any_host()
        {
            let known = Arc::clone(self.hosts[host].layout().configuration());
            let change = match is_early {
                true => self.registration(&known),
                false if self.plan.sessions.is_some_and(|it| it.is_steady) => None,
                false if self.plan.pipelines.is_some_and(|it| it.is_steady) => None,
                false => self.choose_change(&known, &plan),
            };
            let elsewhere = self.any_host().filter(|_| self.operators.rng.chance(0.3));
            if let Some(change) = change {
                self.ask_for(&change, &known, elsewhere.unwrap_or(host));
            }
            if self.operators.rng.chance(0.2) {
                let number = self.operators.rng.between(1, newest.number + 1);
                let is_stored = number <= newest.number;
                self.arrive(host, Arrival::Order(Order::Read { number, is_stored }));
            }
        }
        let Operators { rng, storm, .. } = &mut self.operators;
        *storm = if rng.chance(0.05) { rng.between(2, 8) } else { storm.saturating_sub(1) };
        let pause = rng.wait(if is_early || *storm > 0 { HURRY } else { plan.every });
        self.queue.push(self.now + pause, Event::Operate);
        Ok(())
    }

    /// Asks for the removal of a node that will never run again, if there is one.
    pub(crate) fn remove_lost_node(&mut self) {
        let newest = Arc::clone(self.invariants.configuration());
        let mut ids = newest.nodes.keys().copied();
        let stays = |id: u32| newest.leaving().all(|leaving| leaving != id);
        let lost = ids.find(|&id| self.is_lost(id as usize - 1) && stays(id));
        if let Some(id) = lost
            && let Some(host) = self.any_host()
        {
            self.ask_for(&Change::Remove(vec![id]), &newest, host);
        }
    }

    /// Whether a node will never run again, though nobody has asked for that.
    pub(crate) fn is_lost(&self, node: usize) -> bool {
        let state = &self.nodes[node];
        state.service == Service::Destroyed || (state.refused.is_some() && !self.gets_disks(node))
    }

    fn any_host(&mut self) -> Option<usize> {
        let runs = |&host: &usize| self.hosts[host].core.is_some();
        let hosts: Vec<usize> = (0..self.hosts.len()).filter(runs).collect();
        (!hosts.is_empty()).then(|| *self.operators.rng.pick(&hosts))
    }

    fn ask_for(&mut self, change: &Change, known: &Configuration, host: usize) {
        let Ok(next) = known.changed(change) else { return };
        self.operators.has_shrunk |= choice::fewest_replicas(&next) < 3;
        self.trace.cluster(self.now, "Change", format!("{}: {change:?}", next.number));
        self.arrive(host, Arrival::Order(Order::Store(Box::new(next))));
    }

    /// Submits an order that has reached a core.
    pub(crate) fn take_order(&mut self, host: usize, order: Order) -> Step {
        let at = self.nodes[self.node_of(host)].wall(self.now);
        let Some(core) = &self.hosts[host].core else { return Ok(()) };
        let command = match &order {
            Order::Store(next) => core.store_configuration(Configuration::clone(next), at),
            Order::Read { number, .. } => Ok(command::read_configuration(*number, at)),
        };
        self.operators.serial += 1;
        let serial = self.operators.serial;
        self.operators.open.insert(serial, (order, self.now));
        match command {
            Ok(command) => self.hosts[host].take_order(serial, command, at),
            Err(refusal) => self.order_answered(host, serial, &refusal)?,
        }
        Ok(())
    }

    pub(crate) fn order_answered(&mut self, host: usize, serial: u64, reply: &Reply) -> Step {
        let (order, sent) = self.operators.open.remove(&serial).expect("an order is answered once");
        let is_error = |codes: &[&str]| match reply {
            Reply::Error(text) => codes.iter().any(|code| text.starts_with(code)),
            _ => false,
        };
        let wrong = |world: &Self| world.failure("answers", format!("{reply:?} to {order:?}"));
        match (&order, reply) {
            (Order::Store(next), Reply::Status(_)) => {
                self.counters.count_fault(Fault::Reconfigure);
                let checked = self.invariants.acknowledged(self.hosts[host].addr, next);
                return checked.map_err(|violation| self.violation(&violation));
            }
            (Order::Store(_), _) if *reply == Reply::Null || is_error(&["OUTDATED"]) => {
                self.counters.changes_outdated += 1;
            }
            (&Order::Read { number, .. }, Reply::Bulk(json)) => {
                let read = Configuration::decode(json).ok().filter(|it| it.number == number);
                self.saw_configuration(host, &read.ok_or_else(|| wrong(self))?.into())?;
            }
            (Order::Read { is_stored: false, .. }, Reply::Null) => {}
            _ if is_error(&["TRYAGAIN", "CLUSTERDOWN", "UNCERTAIN", "OOM"]) => {}
            _ if self.is_excused(reply, self.map.controller(), sent) => {}
            _ => return Err(wrong(self)),
        }
        Ok(())
    }
}
