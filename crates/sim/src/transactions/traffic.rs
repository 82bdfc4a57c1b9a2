//! The traffic of clients with transactions: new requests, watches, retries and repeats.

use coracle_engine::command::{SessionLimits, SessionTag};
use coracle_engine::{Database, Input, Job, Via};

use super::key_set::{KeySet, Kind, Type, draw_database};
use super::workload::Workload;
use super::{Awaited, Request, Watch, scripts};
use crate::arrival::Arrival;
use crate::client::Client;
use crate::event::Event;
use crate::plan::{MS, TransactionPlan};
use crate::serializability::{Answer, Command, KEYS_MAX, Key, Pipeline};
use crate::session::Attempt;
use crate::world::World;

/// Share of the jobs that take the threads of all waiting scripts of their core.
const EVICTING: f64 = 0.03;

impl World {
    pub(crate) const fn transaction_plan(&self) -> TransactionPlan {
        self.plan.transactions.expect("the run has transactions")
    }

    /// Adds the clients with transactions, if the run has any.
    pub(crate) fn add_tellers(&mut self) {
        let Some(plan) = self.plan.transactions else { return };
        for number in 0..plan.clients {
            let (client, host) = (self.clients.len(), *self.rng.pick(&self.open_hosts));
            self.clients.push(Client::new(client as u64, host, &mut self.rng));
            self.transactions.of(client).wants_session = number < plan.sessions;
        }
        self.transactions.in_use = (0..plan.sets).map(|_| self.new_set()).collect();
    }

    /// The turn of a client with transactions.
    pub(crate) fn transaction_next(&mut self, client: usize) {
        let teller = self.transactions.of(client);
        if let Some(request) = teller.due.take() {
            return self.send_requests(client, vec![request]);
        }
        if let Some(request) = teller.watch.take().and_then(|watch| self.watched_request(watch)) {
            return self.send_write(client, request);
        }
        let (teller, rng) = (self.transactions.of(client), &mut self.rng);
        if teller.wants_session && teller.session.is_none() && rng.chance(0.5) {
            let attempt = Attempt::plain(&[b"KV.SESSION"]);
            return self.send_all(client, vec![(attempt, Awaited::SessionId)]);
        }
        if !teller.kept.is_empty() && rng.chance(0.05) {
            let repeat = teller.kept.remove(rng.below(teller.kept.len() as u64) as usize);
            return self.send_requests(client, repeat.into_iter().collect());
        }
        self.begin_something(client);
    }

    /// Draws the transaction that follows a watch, if both its replies have come.
    pub(super) fn watched_request(&mut self, watch: Watch) -> Option<Request> {
        let (set, keys, versions, seen) = (watch.set, watch.keys, watch.versions?, watch.seen?);
        let mut request = self.workload(set).after_watch(&keys, &seen);
        request.watched = keys.iter().copied().zip(versions).collect();
        // With version 0 a missing key may come and go unnoticed, and be read meanwhile.
        let guard = |(&(key, version), seen): (&(Key, i64), _)| match version {
            0 => (Command::Exists(vec![key]), Answer::Integer(0)),
            _ => seen,
        };
        request.transaction.guards = request.watched.iter().zip(seen).map(guard).collect();
        Some(request)
    }

    /// Schedules a script as if it ran on another thread, for a random time.
    pub(crate) fn start_job(&mut self, host: usize, job: Job) {
        let mean = self.transaction_plan().script_time;
        let may_be_slow = self.faulty && self.plan.waits.is_none();
        let mean = if may_be_slow && self.rng.chance(0.01) { 300 * MS } else { mean };
        let (generation, arrival) = (self.hosts[host].generation, Arrival::Job(Box::new(job)));
        self.queue
            .push(self.now + self.rng.wait(mean), Event::Arrive { host, generation, arrival });
        self.counters.scripts_run += 1;
    }

    /// Runs a job whose time has come, and gives its core the result.
    pub(crate) fn run_job(&mut self, host: usize, job: Job) {
        let evicting =
            if self.plan.waits.is_some_and(|it| it.are_evicted) { 1.0 } else { EVICTING };
        let (hosts, evicts) = (&self.hosts, self.rng.chance(evicting));
        let process = (hosts[host].addr, hosts[host].generation);
        self.script_threads.evict(|owner, wait| {
            let core = hosts.iter().find(|it| (it.addr, it.generation) == owner);
            let is_waiting =
                core.and_then(|it| it.core.as_ref()).is_some_and(|it| it.is_waiting(wait));
            (evicts && owner == process) || !is_waiting
        });
        let commands_max = self.plan.pipelines.map_or(u64::MAX, |_| self.rng.between(1, 50));
        let (done, has_answered) =
            self.script_threads.run(process, job, scripts::run_in_job, commands_max);
        self.counters.script_waits += u64::from(has_answered);
        self.running_core(host).handle(Input::JobDone(done));
    }

    fn begin_something(&mut self, client: usize) {
        let set = self.set_in_use();
        if self.use_queues(client, set) {
            return;
        }
        if self.plan.waits.is_some() && self.rng.chance(0.2) {
            let request = self.workload(set).listing();
            return self.send_requests(client, vec![request]);
        }
        match self.rng.below(20) {
            // The values of earlier sets have left the caches, or have been moved.
            0 => {
                let set = self.rng.below(self.transactions.sets.len() as u64) as usize;
                let request = self.workload(set).read();
                self.send_requests(client, vec![request]);
            }
            1..3 => {
                let count = self.rng.between(2, 3);
                let requests = (0..count).map(|_| self.workload(set).request()).collect();
                self.send_requests(client, requests);
            }
            3..6 if self.transactions.sets[set].may_watch() => self.watch(client, set),
            _ => {
                let request = self.workload(set).request();
                self.send_write(client, request);
            }
        }
    }

    fn watch(&mut self, client: usize, set: usize) {
        let keys = self.workload(set).keys();
        let watch = self.transactions.sets[set].watch(&keys);
        let read = self.workload(set).read_watched(&keys);
        let read = self.attempt(client, read, None);
        self.transactions.of(client).watch = Some(Watch { set, keys, versions: None, seen: None });
        self.send_all(client, vec![(watch, Awaited::Versions), read]);
    }

    /// Sends a request in the client's session, if it has one.
    fn send_write(&mut self, client: usize, mut request: Request) {
        let teller = self.transactions.of(client);
        if let Some(id) = teller.session.filter(|_| request.fits_session()) {
            teller.last_number += 1;
            request.once = Some((id, teller.last_number));
        }
        let spans = self.transactions.sets[request.set].spans_shards(&request.transaction);
        let is_target = spans && request.transaction.writes();
        if is_target && self.rng.chance(self.transaction_plan().threatened) {
            let hosts = [self.clients[client].host, *self.rng.pick(&self.open_hosts)];
            let host = *self.rng.pick(&hosts);
            let at = self.now + self.rng.below(20 * MS);
            self.queue.push(at, Event::Threat(self.node_of(host)));
        }
        self.send_requests(client, vec![request]);
    }

    pub(super) fn send_requests(&mut self, client: usize, requests: Vec<Request>) {
        let pipeline = (requests.len() > 1).then(|| Pipeline::Bucket(self.moment()));
        let attempts = requests.into_iter().map(|it| self.attempt(client, it, pipeline)).collect();
        self.send_all(client, attempts);
    }

    fn attempt(
        &mut self,
        client: usize,
        mut request: Request,
        pipeline: Option<Pipeline>,
    ) -> (Attempt, Awaited) {
        if request.attempts == 0 {
            (request.transaction.call_ns, request.transaction.pipeline) = (self.moment(), pipeline);
            let set = &self.transactions.sets[request.set];
            request.times_count =
                set.kind == Kind::Locks && set.groups.iter().all(|&it| self.times_count(it));
        }
        let kept = self.transactions.of(client).kept.iter();
        let oldest = kept.filter_map(|it| Some(it.once?.1)).min();
        let tag = request.once.map(|(client, number)| {
            let acknowledged = oldest.map_or(number, |oldest| oldest.min(number)) - 1;
            SessionTag { client, number, acknowledged, limits: SessionLimits::default() }
        });
        let attempt = request.attempt(&self.transactions.sets[request.set], tag);
        request.attempts += 1;
        (attempt, Awaited::Request(Box::new(request)))
    }

    fn send_all(&mut self, client: usize, attempts: Vec<(Attempt, Awaited)>) {
        let (attempts, awaited): (Vec<_>, Vec<_>) = attempts.into_iter().unzip();
        // Without a session, each attempt that is given up is an unknown outcome to check.
        let is_once = matches!(&awaited[0], Awaited::Request(request) if request.once.is_some());
        let impatience = self.transaction_plan().impatience * if is_once { 1.0 } else { 0.1 };
        self.transactions.of(client).awaited = awaited.into_iter().enumerate().collect();
        self.transactions.early.remove(&client);
        if self.lacks_configuration() {
            self.transactions.early.insert(client);
        }
        let state = &mut self.clients[client];
        (state.serial, state.via) = (state.serial + 1, Via::Plain);
        if self.faulty && self.rng.chance(impatience) {
            let mean = *self.rng.pick(&[3 * MS, 10 * MS, 100 * MS]);
            let (at, serial) = (self.now + self.rng.wait(mean), state.serial);
            self.queue.push(at, Event::ClientTimeout { client, serial });
        }
        self.transmit(client, Vec::new(), attempts);
    }

    pub(super) fn set_in_use(&mut self) -> usize {
        let at = self.rng.below(self.transactions.in_use.len() as u64) as usize;
        if self.transactions.sets[self.transactions.in_use[at]].is_used_up() {
            self.transactions.in_use[at] = self.new_set();
        }
        self.transactions.in_use[at]
    }

    pub(super) fn new_set(&mut self) -> usize {
        let kind = match self.plan.collections {
            Some(plan) if plan.are_queues => {
                let types = [Type::List, Type::List, Type::SortedSet, Type::Stream];
                Kind::of_queues(*self.rng.pick(&types))
            }
            // The checker guesses which fields have expired, so there are few keys.
            Some(plan) if plan.have_field_times => {
                let kind = Kind::of_timed_hashes(&mut self.rng);
                return self.add_set(kind, (2, 3));
            }
            Some(_) => Kind::of_collections(&mut self.rng),
            None => Kind::of_strings(&mut self.rng),
        };
        self.add_set(kind, (2, KEYS_MAX as u64))
    }

    /// Adds a set with a number of keys in this inclusive range.
    pub(super) fn add_set(&mut self, kind: Kind, keys: (u64, u64)) -> usize {
        let number = self.transactions.sets.len();
        let (map, rng) = (&self.map, &mut self.rng);
        let database =
            if self.plan.has_colocation { draw_database(map, rng) } else { Database::FIRST };
        self.transactions.sets.push(KeySet::draw(number, kind, database, keys, map, rng));
        number
    }

    pub(super) fn workload(&mut self, at: usize) -> Workload<'_> {
        let (set, values) = (&self.transactions.sets[at], &mut self.transactions.values);
        let has_walks = self.plan.has_walks;
        Workload { at, set, has_walks, load: &self.plan.load, values, rng: &mut self.rng }
    }
}
