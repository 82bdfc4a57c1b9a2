//! Runs the listeners, and checks their events and caches in the end.

use coracle_engine::command::{decode, transaction};
use coracle_engine::testing::{show, tap_events};
use coracle_engine::{Core, Effects, EventClasses, Input, ReadMode, Reply, Request, SlotId, Via};

use super::listener::{Listener, Sent, shards};
use super::record::{ByKey, by_key};
use crate::event::Step;
use crate::host::{Host, LISTENER};
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::world::World;

/// Keys that only ever get `INCR`, so that their values count their events.
const COUNTERS: [&str; 3] = ["xcount:a", "xcount:b", "xcount:c"];
const TEXTS: [&str; 3] = ["xtext:a", "xtext:b", "xtext:c"];

impl World {
    /// Lets the listener of a host take a step.
    pub(crate) fn tick_listener(&mut self, host: usize) {
        if !self.plan.has_events {
            return;
        }
        let (at, rng) = (self.nodes[self.node_of(host)].wall(self.now), &mut self.rng);
        let (generation, state) = (self.hosts[host].generation, &mut self.hosts[host]);
        if self.listeners.get(&host).is_none_or(|it| it.generation != generation) {
            let classes = *rng.pick(&[EventClasses::ALL, EventClasses::EXPIRED]);
            let mut listener =
                Listener::new(generation, state.hold_connection(LISTENER, 0), classes);
            let core = state.core.as_mut().expect("it has a tick");
            core.set_journal_bytes_max(*rng.pick(&[0, 8 << 10, 16 << 20, 16 << 20, 16 << 20]));
            listener.set_tracking(false, core, &self.key_events);
            self.listeners.insert(host, listener);
        }
        let (listener, token) =
            (self.listeners.get_mut(&host).expect("it was made"), state.token());
        let core = state.core.as_mut().expect("it has a tick");
        let is_tracking = listener.tracks_from.is_some();
        if rng.chance(if is_tracking { 0.02 * f64::from(self.clients_run) } else { 0.1 }) {
            listener.set_tracking(!is_tracking, core, &self.key_events);
        }
        if listener.sent.is_some() {
            return;
        }
        let key = *rng.pick([COUNTERS, TEXTS].as_flattened());
        let shard = core.config().map.group_of_slot(SlotId::of_key(key.as_bytes()));
        let (lines, cached) = match self.clients_run && rng.chance(0.4) {
            true => (draw_write(rng), None),
            false if listener.tracks(shard, core) => (format!("GET {key}"), Some(key)),
            false => return,
        };
        let decoded = |line: &str| decode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), at);
        let mut parts =
            Vec::from_iter(lines.split("; ").map(|it| decoded(it).expect("it is valid")));
        let command = if parts.len() == 1 { parts.remove(0) } else { transaction(&[], &parts, at) };
        let (client, via, read_mode) = (listener.client, Via::Plain, ReadMode::Leader);
        core.handle(Input::Request(Request { client, token, via, read_mode, at, command }));
        listener.sent = Some(Sent { token, cached });
    }

    /// Takes the events and the reply of a turn.
    pub(crate) fn listen(&mut self, host: usize, effects: &mut Effects) -> Step {
        let Host { core, generation, unsynced_events: made, .. } = &mut self.hosts[host];
        made.retain(|it| it.0 == *generation);
        made.extend(tap_events(self.plan.has_events).into_iter().map(|it| (*generation, it)));
        let is_final = |shard, index| {
            let raft = core.as_ref().and_then(|it| it.raft(shard));
            raft.is_none_or(|it| !it.has_unsynced_commits() || index <= it.durable_index())
        };
        let made: Vec<_> = made.extract_if(.., |(_, it)| is_final(it.0, it.1)).collect();
        for (_, (shard, index, events)) in made {
            let added = self.key_events.add((shard, index), by_key(events));
            added.map_err(|text| self.failure("events", text))?;
        }
        let state = &mut self.hosts[host];
        let Some(core) = &mut state.core else { return Ok(()) };
        let listener = self.listeners.get_mut(&host).filter(|it| it.generation == state.generation);
        let Some(listener) = listener else { return Ok(()) };
        if effects.has_split {
            listener.regroup(&core.config().map);
        }
        for batch in effects.events.drain(..) {
            if !core.accept_events(&batch) {
                continue;
            }
            match listener.take(batch, core, &mut self.key_events) {
                Some(count) => self.counters.events_delivered += count as u64,
                None => self.counters.event_gaps += 1,
            }
        }
        for (token, reply) in &effects.replies {
            let key = listener.sent.take_if(|it| it.token == *token).and_then(|it| it.cached);
            if let Some(key) = key.filter(|_| !matches!(reply, Reply::Error(_))) {
                let (value, is_stale) = listener.cache.entry(key).or_insert((show(reply), false));
                *is_stale |= *value != show(reply);
            }
        }
        Ok(())
    }

    /// Checks events and caches in a healthy cluster without writes. The listeners end with that.
    pub(crate) fn check_key_events(&mut self) -> Step {
        if !self.plan.has_events {
            return Ok(());
        }
        let is_right = |it: &Listener, _: &Core| {
            it.cache.len() == COUNTERS.len() + TEXTS.len() && it.cache.values().all(|it| !it.1)
        };
        self.await_listeners("a cache differs from the store", is_right)?;
        // Each key is read again, most likely.
        self.run_until(self.now + SECOND)?;
        self.await_listeners("a cache differs from the store", is_right)?;
        self.check_implied().map_err(|text| self.failure("events", text))?;
        let mut ends = Vec::new();
        for (&host, listener) in &mut self.listeners {
            let Some(core) = &mut self.hosts[host].core else { continue };
            listener.tracks_from = Some(core.event_barrier(shards(core)));
            ends = shards(core).map(|shard| (shard, self.key_events.last(shard))).collect();
        }
        self.await_listeners("a feed is stuck", |it, core| {
            shards(core).all(|shard| it.tracks(shard, core))
        })?;
        for (host, mut listener) in std::mem::take(&mut self.listeners) {
            let is_whole = self.is_whole(self.node_of(host));
            let Some(core) = self.hosts[host].core.as_ref().filter(|_| is_whole) else { continue };
            ends.iter()
                .for_each(|&end| listener.advance(end, ByKey::new(), core, &mut self.key_events));
        }
        self.plan.has_events = false;
        self.key_events.check_deliveries().map_err(|text| self.failure("events", text))
    }

    fn await_listeners(
        &mut self,
        failure: &str,
        is_done: impl Fn(&Listener, &Core) -> bool,
    ) -> Step {
        let end = self.now + 30 * SECOND;
        while let Some((&host, listener)) = self.listeners.iter().find(|&(&host, listener)| {
            let core = self.hosts[host].core.as_ref().filter(|_| self.is_whole(self.node_of(host)));
            core.is_some_and(|core| !is_done(listener, core))
        }) {
            if self.now > end {
                let text = format!("{failure} at {}: {:?}", self.hosts[host].addr, listener.cache);
                return Err(self.failure("events", text));
            }
            self.run_until(self.now + 50 * MS)?;
        }
        Ok(())
    }

    /// The events must lead to the keys that the leaders have, and to the values of the counters.
    fn check_implied(&self) -> Result<(), String> {
        let is_whole = |host: &usize| self.is_whole(self.node_of(*host));
        let caches = self.listeners.iter().filter(|it| is_whole(it.0)).map(|it| &it.1.cache);
        let cores =
            (0..self.hosts.len()).filter(is_whole).filter_map(|it| self.hosts[it].core.as_ref());
        for ((shard, key), implied) in self.key_events.implied()? {
            let bytes = Vec::from_iter(key.chars().map(|it| it as u8));
            let has_split = self.map.children_of(shard).next().is_some();
            let shard =
                if has_split { self.invariants.serving(self.group_of(&bytes)) } else { shard };
            let last = self.key_events.last(shard);
            // Keys still expire, and their events count only when they are durable.
            let is_current = |core: &&Core| {
                core.group_status(shard).is_some_and(|it| it.applied >= last)
                    && core.raft(shard).is_some_and(|it| !it.has_unsynced_commits())
            };
            let mut found =
                cores.clone().filter(is_current).map(|it| it.version_of(shard, &bytes)).peekable();
            let is_wrong = found.peek().is_some() && found.all(|it| it.is_some() != implied.exists);
            let is_miscounted = COUNTERS.contains(&key)
                && caches.clone().any(|it| it[key].0 != format!("${}", implied.increments));
            if (is_wrong || is_miscounted) && !implied.is_unknown {
                return Err(format!("by its events {key:?} is {implied:?}, but not in the store"));
            }
        }
        Ok(())
    }
}

/// A command, or the commands of a transaction.
fn draw_write(rng: &mut Rng) -> String {
    let [a, b] = [(); 2].map(|()| *rng.pick(&COUNTERS));
    let ([x, y], value) = ([(); 2].map(|()| *rng.pick(&TEXTS)), rng.below(1_000_000));
    match rng.below(8) {
        0 => format!("INCR {a}"),
        1 => format!("INCR {a}; INCR {b}"),
        2 => format!("SET {x} {value}; INCR {a}; DEL {x}"),
        3 => format!("SET {x} {value} PX {}", rng.between(1, 30)),
        4 => format!("MSET {x} {value} {y} {value}"),
        // It stays in the log, so that `APPEND` may have to wait for the disk.
        5 => format!("SET {x} {value:0200}"),
        6 => format!("APPEND {x} +"),
        _ => format!("RENAME {x} {y}"),
    }
}
