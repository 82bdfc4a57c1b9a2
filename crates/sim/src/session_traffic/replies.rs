//! Checks the replies in sessions for exactly-once execution.
//!
//! A command enters the history once, from its first attempt to its first result. So the history is
//! not linearizable if a second execution shows, or a first one is missing.

use coracle_engine::Reply;

use crate::client::{self, Verdict};
use crate::event::Step;
use crate::history::Outcome;
use crate::plan::{Fault, MS, SECOND};
use crate::queue::Micros;
use crate::session::{Awaited, Form, Request};
use crate::world::World;

/// How far log time may lag when a session is renewed.
const STALE_MAX: Micros = SECOND + 50 * MS;

impl World {
    pub(crate) fn session_reply(&mut self, client: usize, step: usize, reply: &Reply) -> Step {
        let session = self.sessions.of(client);
        let checked = match (session.awaited.remove(&step).expect("one reply per step"), reply) {
            (Awaited::Request { number, acknowledged }, _) => {
                self.request_answered(client, (number, acknowledged), reply)
            }
            (_, Reply::Error(text)) => self.refused(client, text).map(drop),
            (Awaited::Id(newest), Reply::Integer(id)) => {
                self.take_id(client, id.cast_unsigned(), newest)
            }
            (Awaited::Watch(calls), Reply::Array(versions)) => match versions[..] {
                [Reply::Integer(version)] => {
                    session.watching = Some((calls, version));
                    Ok(())
                }
                _ => Err(format!("WATCH is answered {reply:?}")),
            },
            _ => Err(format!("KV.SESSION or WATCH is answered {reply:?}")),
        };
        checked.map_err(|text| self.failure("sessions", format!("client {client}: {text}")))?;
        if !self.sessions.is_waiting(client) {
            self.client_later(client);
        }
        Ok(())
    }

    /// Handles a lost connection: the awaited requests have an unknown outcome and are retried.
    pub(crate) fn session_lost(&mut self, client: usize) {
        let Some(session) = self.sessions.clients.get_mut(&client) else { return };
        for awaited in std::mem::take(&mut session.awaited).into_values() {
            let Awaited::Request { number, .. } = awaited else { continue };
            let request = self.take_request(client, number);
            self.try_again(client, number, Request { is_uncertain: true, ..request });
        }
    }

    fn take_id(&mut self, client: usize, id: u64, newest: u64) -> Result<(), String> {
        let asked = self.sessions.of(client).sent_ns / 1000;
        if id <= newest || self.sessions.issued.insert(id, asked).is_some() {
            return Err(format!("id {id} is issued twice, or after {newest}"));
        }
        self.sessions.of(client).id = Some(id);
        self.counters.sessions += 1;
        Ok(())
    }

    fn take_request(&mut self, client: usize, number: u64) -> Request {
        let session = self.sessions.of(client);
        session.due.remove(&number);
        session.requests.remove(&number).expect("what is awaited is not acknowledged")
    }

    fn request_answered(
        &mut self,
        client: usize,
        (number, acknowledged): (u64, u64),
        reply: &Reply,
    ) -> Result<(), String> {
        let mut request = self.take_request(client, number);
        let (id, call) = (request.id, &request.parts[0].call);
        let (group, sent) = (self.group_of(&call.key), self.sessions.of(client).sent_ns / 1000);
        let name = String::from_utf8_lossy(&call.args[..2].join(&b' ')).into_owned();
        let named = |text| format!("command {number} of session {id}, {name}: {text}");
        let error = if let Reply::Error(text) = reply { text.as_str() } else { "" };
        match error.split(' ').next().unwrap_or_default() {
            _ if lacks_value(reply) => {
                if !self.may_lack_values() {
                    return Err(named(format!("no disk is damaged, but {reply:?}")));
                }
                self.counters.replies_unreadable += 1;
                self.give_up(&Request { is_uncertain: true, ..request });
            }
            "" | "ERR" | "WRONGTYPE" | "INVALIDOBJ" => {
                self.take_result(client, number, request, reply).map_err(named)?;
            }
            "SESSIONEXPIRED" if self.may_be_evicted(id) => {
                self.counters.sessions_expired += 1;
                self.sessions.of(client).id.take_if(|current| *current == id);
                self.give_up(&request);
            }
            "SESSIONFULL" if self.session_plan().is_tight() && number > acknowledged + 1 => {
                if request.reply.is_some() {
                    return Err(named(format!("its reply is not saved any more: {error}")));
                }
                self.counters.sessions_full += 1;
                self.sessions.of(client).acknowledge(0);
                self.try_again(client, number, request);
            }
            // A write reads its keys first if it goes to a coordinator.
            _ if self.is_excused(reply, group, sent) => self.try_again(client, number, request),
            _ => {
                request.is_uncertain |= !self.refused(client, error).map_err(named)?;
                self.try_again(client, number, request);
            }
        }
        Ok(())
    }

    /// Handles an error that any command may get. Returns whether it was certainly not executed.
    fn refused(&mut self, client: usize, error: &str) -> Result<bool, String> {
        match client::judge_error(error) {
            Verdict::Refused(target) => {
                self.counters.refused += 1;
                if !self.sessions.is_waiting(client) {
                    let wanted = target.and_then(|(host, port)| self.host_named(&host, port));
                    self.reconnect(client, wanted);
                }
                Ok(true)
            }
            Verdict::Wrong(text) => Err(text),
            _ => Ok(false),
        }
    }

    fn take_result(
        &mut self,
        client: usize,
        number: u64,
        mut request: Request,
        reply: &Reply,
    ) -> Result<(), String> {
        match (&request.reply, request.form) {
            (_, Form::Plain) => return self.record_result(client, &request, reply),
            (Some(first), _) if first == reply => self.counters.replies_repeated += 1,
            (Some(first), _) => return Err(format!("answered {first:?}, and then {reply:?}")),
            (None, Form::Watched(_)) if *reply == Reply::Null => self.counters.watches_failed += 1,
            (None, _) => self.record_result(client, &request, reply)?,
        }
        request.reply = Some(reply.clone());
        self.sessions.of(client).requests.insert(number, request);
        Ok(())
    }

    fn record_result(
        &mut self,
        client: usize,
        request: &Request,
        reply: &Reply,
    ) -> Result<(), String> {
        self.counters.outcomes_learned += u64::from(request.is_uncertain);
        // A retry has left the order of its pipeline. The history keeps the order within a client,
        // so each pipeline and each retried request is one there, named by a unique moment.
        let sequence = match request.attempts {
            1 => self.sessions.of(client).sent_ns,
            _ => request.parts[0].call_ns,
        };
        for (part, verdict) in request.parts.iter().zip(client::judge_all(&request.parts, reply)) {
            let (Verdict::Done(outcome) | Verdict::Astray(outcome, _)) = verdict else {
                return Err(format!("{verdict:?}"));
            };
            self.counters.count_answer(part.call.writes);
            self.take_lock(part, &outcome).map_err(|failure| failure.text)?;
            if let Some(mut op) = client::history(sequence, part, outcome, self.moment()) {
                op.pipelined = true;
                self.history.push(op);
            }
        }
        Ok(())
    }

    /// Reads have no effect, so they are dropped.
    fn try_again(&mut self, client: usize, number: u64, request: Request) {
        if request.form != Form::Plain {
            let session = self.sessions.of(client);
            session.requests.insert(number, request);
            session.due.insert(number);
        }
    }

    /// Gives up a request whose result no retry can return any more.
    fn give_up(&mut self, request: &Request) {
        if request.is_uncertain && request.reply.is_none() {
            self.counters.unknown += 1;
            for part in &request.parts {
                self.write_down(part.call_ns, part, Outcome::Unknown);
            }
        }
    }

    /// Below the limits no session is refused that is younger than the idle time.
    fn may_be_evicted(&self, id: u64) -> bool {
        let Some(&asked) = self.sessions.issued.get(&id) else { return false };
        let plan = self.session_plan();
        // Log time may follow the fastest clock, and pass from the slowest to it.
        let drift = 2 * self.now * self.plan.drift_ppm / 1_000_000;
        plan.is_tight()
            || self.sessions.time_jumped >= Some(asked)
            || self.now - asked + drift + STALE_MAX >= u64::from(plan.limits.idle_ms) * MS
    }

    pub(crate) fn may_lack_values(&self) -> bool {
        use Fault::{BadSector, BitRot, LostEntry, Misdirect, OldValue, ReadError, StaleBlock};
        [BadSector, BitRot, LostEntry, Misdirect, OldValue, ReadError, StaleBlock]
            .iter()
            .any(|fault| self.counters.faults.contains_key(fault))
    }
}

/// Whether a replica has saved this reply without the old value, which it could not read.
pub(crate) fn lacks_value(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => {
            text.starts_with("UNCERTAIN") && text.contains("cannot be read on this replica")
        }
        Reply::Array(parts) => parts.iter().any(lacks_value),
        _ => false,
    }
}
