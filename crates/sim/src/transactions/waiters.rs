//! The clients of job queues, and what only blocked clients do: leave, and sleep through faults.
//!
//! *Sleepers* block without a timeout on every core, on queues that stay empty until the cluster is
//! healed. Then each must get an element.

use coracle_engine::Reply;

use super::collection_workload::call;
use super::key_set::{Collections, Kind, Type};
use super::queue_workload::TIMEOUTS;
use super::{Request, Shape};
use crate::event::{Event, Step};
use crate::host::Asker;
use crate::plan::MS;
use crate::serializability::KEYS_MAX;
use crate::world::World;

/// The commands of a core's sleepers. Every set has the keys 0 and 1.
const SLEEPS: [&str; 3] = ["BLPOP @0 0", "BRPOP @0 0", "BLPOP @1 @0 0"];

impl World {
    /// Lets a client enqueue a job or wait for one. Returns `false` if it is to do something else.
    pub(super) fn use_queues(&mut self, client: usize, set: usize) -> bool {
        let Kind::Collections(queues @ Collections { are_queues: true, .. }) =
            self.transactions.sets[set].kind
        else {
            return false;
        };
        let is_worker = !client.is_multiple_of(3);
        if self.rng.chance(if is_worker { 0.8 } else { 0.1 }) {
            let request = self.workload(set).blocking_request(queues, TIMEOUTS);
            self.send_requests(client, vec![request]);
            if self.faulty && self.rng.chance(0.1) {
                let (at, serial) = (self.now + self.rng.wait(50 * MS), self.clients[client].serial);
                self.queue.push(at, Event::ClientTimeout { client, serial });
            }
        } else if self.rng.chance(0.5) {
            let job = self.workload(set).job(queues);
            self.send_requests(client, job);
        } else {
            return false;
        }
        true
    }

    /// Has a worker that was answered look at the data of jobs next.
    pub(super) fn blocking_answered(&mut self, client: usize, request: &Request) {
        let data = self.transactions.sets[request.set].names.len() - 1;
        let read = Request::new(request.set, Shape::Alone, vec![call(&format!("HLEN @{data}"))]);
        self.transactions.of(client).due = Some(read);
        self.counters.blocking_commands += 1;
    }

    /// Remembers a blocking command whose client has lost its connection.
    pub(super) fn blocking_lost(&mut self, client: usize, request: &Request) {
        let sent = (self.clients[client].serial, request.set, request.transaction.call_ns);
        self.transactions.waiters.latest.insert(client, sent);
    }

    /// A core learns that a client has left. If its command sleeps, that must never have an effect,
    /// so it is taken out of the history.
    pub(crate) fn client_gone(&mut self, host: usize, client: usize, serial: u64) {
        let latest = self.transactions.waiters.latest.get(&client).filter(|it| it.0 == serial);
        let Some(&(_, set, call_ns)) = latest else {
            return self.hosts[host].client_gone(client, serial);
        };
        if self.hosts[host].sleeps(client, serial) {
            self.transactions.sets[set].history.retain(|it| it.call_ns != call_ns);
            self.counters.waiters_left += 1;
        }
        match self.rng.chance(0.5) {
            true => self.hosts[host].client_gone(client, serial),
            false => self.hosts[host].client_leaves(client, serial),
        }
    }

    /// Checks that an error which may end a worker does not reach it.
    pub(crate) fn check_blocking(&self, asker: &Asker, reply: &Reply, disconnects: bool) -> Step {
        let Reply::Error(text) = reply else { return Ok(()) };
        let is_passing =
            ["TRYAGAIN", "CLUSTERDOWN", "UNCERTAIN"].iter().any(|it| text.starts_with(it));
        if asker.blocks && is_passing && !disconnects && !text.contains("all nodes have started") {
            return Err(self.failure("answers", format!("a blocking command is answered {text}")));
        }
        Ok(())
    }

    /// Gives a core the sleepers that it lacks.
    pub(crate) fn keep_sleepers(&mut self, host: usize) {
        let has_queues = self.plan.collections.is_some_and(|plan| plan.are_queues);
        if !has_queues || !self.clients_run {
            return;
        }
        let set = self.sleepers_set();
        let generation = self.hosts[host].generation;
        let sleepers = &mut self.transactions.waiters.sleepers;
        // Those of an earlier process had nothing to take.
        sleepers.retain(|_, it| it.0 != host || it.1 == generation);
        let is_missing = |at: &usize| !sleepers.values().any(|it| (it.0, it.2) == (host, *at));
        let Some(at) = (0..SLEEPS.len()).find(is_missing) else { return };
        let mut request = Request::new(set, Shape::Alone, vec![call(SLEEPS[at])]);
        request.transaction.call_ns = self.moment();
        let wall = self.nodes[self.node_of(host)].wall(self.now);
        let command = request.attempt(&self.transactions.sets[set], None).decode(wall);
        let waiters = &mut self.transactions.waiters;
        waiters.last_serial += 1;
        waiters.sleepers.insert(waiters.last_serial, (host, generation, at, request.transaction));
        self.hosts[host].take_sleeper(waiters.last_serial, command.expect("it is valid"), wall);
    }

    fn sleepers_set(&mut self) -> usize {
        let (known, kind) = (self.transactions.waiters.set, Kind::of_queues(Type::List));
        let set = known.unwrap_or_else(|| self.add_set(kind, (2, KEYS_MAX as u64)));
        *self.transactions.waiters.set.insert(set)
    }

    pub(crate) fn sleeper_answered(&mut self, serial: u64, reply: &Reply) -> Step {
        let (set, now_ns) = (self.sleepers_set(), self.moment());
        let sleeper = self.transactions.waiters.sleepers.remove(&serial);
        let (.., transaction) = sleeper.expect("its process runs");
        let mut request = Request { transaction, ..Request::new(set, Shape::Alone, Vec::new()) };
        match (reply, request.answers(&self.transactions.sets[set], reply)) {
            (Reply::Array(_), Some(answers)) => {
                request.transaction.result = Some((now_ns, answers));
                self.counters.sleepers_woken += 1;
            }
            (Reply::Error(_), _) if self.clients_run => return Ok(()),
            (Reply::Error(_), _) => {}
            _ => return Err(self.failure("answers", format!("a sleeper is answered {reply:?}"))),
        }
        self.transactions.sets[set].history.push(request.transaction);
        Ok(())
    }

    /// Checks that in a healthy cluster no waiter sleeps beside an element.
    pub(crate) fn wake_sleepers(&mut self) -> Step {
        let Some(set) = self.transactions.waiters.set else { return Ok(()) };
        let producer = *self.transactions.clients.keys().next().expect("queues have clients");
        let runs = |it: &(usize, u64, usize, _)| self.hosts[it.0].generation == it.1;
        self.transactions.waiters.sleepers.retain(|_, it| runs(it));
        for number in 0..self.transactions.waiters.sleepers.len() {
            self.insist(producer, set, &[call(&format!("RPUSH @0 wake{number}"))])?;
        }
        let end = self.now + self.plan.recovery_max;
        while let Some((host, sleeps)) = self.sleeper_of_whole_node() {
            if self.now > end {
                let text = format!("{sleeps} sleeps on at {}", self.hosts[host].addr);
                return Err(self.failure("no waiter sleeps beside an element", text));
            }
            self.run_until(self.now + 10 * MS)?;
        }
        Ok(())
    }

    /// Records the sleepers that were never answered, whose outcome is unknown.
    pub(super) fn end_sleepers(&mut self) {
        let waiters = std::mem::take(&mut self.transactions.waiters);
        if let Some(set) = waiters.set {
            let unanswered = waiters.sleepers.into_values().map(|(.., transaction)| transaction);
            self.transactions.sets[set].history.extend(unanswered);
        }
    }

    fn sleeper_of_whole_node(&self) -> Option<(usize, &'static str)> {
        let mut sleepers = self.transactions.waiters.sleepers.values();
        let sleeps = |it: &&(usize, u64, usize, _)| {
            self.hosts[it.0].generation == it.1 && self.is_whole(self.node_of(it.0))
        };
        sleepers.find(sleeps).map(|it| (it.0, SLEEPS[it.2]))
    }
}
