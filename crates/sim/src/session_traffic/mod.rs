//! The workload of clients with a session: new commands, retries, and repeats of answered commands.

mod replies;

pub(crate) use self::replies::lacks_value;
use crate::client::{Call, Expect};
use crate::event::{Event, Step};
use crate::plan::{MS, SessionPlan};
use crate::session::{Attempt, Awaited, Form, Request};
use crate::world::World;

/// With this many requests due a client sends no new ones: long operations are costly to check.
const DUE_MAX: usize = 3;
/// Retries in one pipeline.
const RETRIES_MAX: usize = 16;

impl World {
    pub(crate) const fn session_plan(&self) -> SessionPlan {
        self.plan.sessions.expect("the run has sessions")
    }

    /// The turn of a client with a session.
    pub(crate) fn session_next(&mut self, client: usize) {
        let plan = self.session_plan();
        let (session, rng) = (self.sessions.of(client), &mut self.rng);
        session.acknowledge(plan.kept);
        if !session.requests.is_empty() && rng.chance(0.1) {
            let any = rng.below(session.requests.len() as u64) as usize;
            session.due.extend(session.requests.keys().nth(any));
        }
        if session.due.len() >= DUE_MAX || (!session.due.is_empty() && rng.chance(0.7)) {
            return self.retry(client);
        }
        if rng.chance(if session.id.is_some() { plan.renewal } else { 0.5 }) {
            let newest = self.sessions.issued.keys().next_back().copied().unwrap_or(0);
            let attempt = Attempt::plain(&[b"KV.SESSION"]);
            return self.send_attempts(client, vec![(attempt, Awaited::Id(newest))]);
        }
        if let Some((calls, version)) = session.watching.take_if(|_| session.id.is_some()) {
            return self.send_new(client, vec![(calls, Form::Watched(version))]);
        }
        let calls = match rng.chance(0.1) {
            true => vec![self.clients[client].rare_write(&self.plan.load, self.now, rng)],
            false => self.clients[client].next(&self.plan.load, self.now, rng),
        };
        let is_plain = calls[0].key.is_empty() || calls.iter().all(|call| !call.writes);
        if is_plain || session.id.is_none() {
            return self.client_send(client, calls);
        }
        let has_history = matches!(calls[0].expect, Expect::Op(_) | Expect::Exactly(..));
        match rng.below(if calls.len() > 1 { 4 } else { 12 }) {
            0 => self.send_new(client, vec![(calls, Form::Transaction)]),
            1 if has_history => {
                let attempt = Attempt::plain(&[b"WATCH", &calls[0].key]);
                self.send_attempts(client, vec![(attempt, Awaited::Watch(calls))]);
            }
            _ => {
                let single = |call: Call| {
                    let form = if call.writes { Form::Write } else { Form::Plain };
                    (vec![call], form)
                };
                self.send_new(client, calls.into_iter().map(single).collect());
            }
        }
    }

    /// Checks that a healthy cluster answers every unacknowledged request, for the first time or
    /// again.
    pub(crate) fn repeat_everything(&mut self) -> Step {
        let clients: Vec<usize> = self.sessions.clients.keys().copied().collect();
        for client in clients {
            let whole = (0..self.nodes.len()).filter(|&node| self.is_whole(node));
            self.open_hosts = whole.flat_map(|node| self.hosts_of(node)).collect();
            let session = self.sessions.of(client);
            session.due.extend(session.requests.keys());
            let end = self.now + 2 * self.plan.recovery_max;
            while let Some(&number) = self.sessions.of(client).due.first() {
                if self.now > end {
                    let text = format!("client {client} gets no result for command {number}");
                    return Err(self.failure("progress", text));
                }
                self.reconnect(client, None);
                self.retry(client);
                while self.sessions.is_waiting(client) {
                    self.run_until(self.now + 5 * MS)?;
                }
            }
        }
        Ok(())
    }

    fn send_new(&mut self, client: usize, requests: Vec<(Vec<Call>, Form)>) {
        let limits = self.session_plan().limits;
        let mut attempts = Vec::new();
        for (calls, form) in requests {
            let parts = self.open_calls(calls);
            let session = self.sessions.of(client);
            session.last_number += 1;
            let (id, number) = (session.id.expect("its caller has checked"), session.last_number);
            let request =
                Request { id, form, parts, attempts: 0, is_uncertain: false, reply: None };
            session.requests.insert(number, request);
            session.due.insert(number);
            attempts.push(session.attempt(number, limits));
        }
        self.send_attempts(client, attempts);
    }

    fn retry(&mut self, client: usize) {
        let limits = self.session_plan().limits;
        let session = self.sessions.of(client);
        let mut numbers: Vec<u64> = session.due.iter().copied().take(RETRIES_MAX).collect();
        if self.rng.chance(0.3) {
            numbers.reverse();
        }
        let attempts = numbers.into_iter().map(|number| session.attempt(number, limits)).collect();
        self.send_attempts(client, attempts);
    }

    fn send_attempts(&mut self, client: usize, attempts: Vec<(Attempt, Awaited)>) {
        let (attempts, awaited): (Vec<_>, Vec<_>) = attempts.into_iter().unzip();
        self.sessions.of(client).sent_ns = self.moment();
        self.sessions.of(client).awaited = awaited.into_iter().enumerate().collect();
        let state = &mut self.clients[client];
        (state.serial, state.as_one) = (state.serial + 1, false);
        if self.faulty && self.rng.chance(self.session_plan().impatience) {
            let mean = *self.rng.pick(&[3 * MS, 30 * MS, 200 * MS]);
            let (at, serial) = (self.now + self.rng.wait(mean), self.clients[client].serial);
            self.queue.push(at, Event::ClientTimeout { client, serial });
        }
        self.transmit(client, Vec::new(), attempts);
    }
}
