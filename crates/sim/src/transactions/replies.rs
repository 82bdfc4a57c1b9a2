//! Checks the replies to transactions, and records them in the histories.
//!
//! A request in a session enters its history once, from its first attempt to its first result. So
//! the history is not serializable if a second execution shows, or a first one is missing.

use coracle_engine::Reply;

use super::key_set::Kind;
use super::{Awaited, Request, Shape, scripts, wire};
use crate::client::{self, Verdict};
use crate::event::Step;
use crate::history::Bytes;
use crate::serializability::{Answer, Command, Transaction, Ttl};
use crate::session_traffic::lacks_value;
use crate::world::World;

/// Answered requests that a client leaves unacknowledged, to repeat them later.
const KEPT_MAX: usize = 6;
impl World {
    pub(crate) fn transaction_reply(&mut self, client: usize, step: usize, reply: &Reply) -> Step {
        let teller = self.transactions.of(client);
        match (teller.awaited.remove(&step).expect("one reply per step"), reply) {
            (Awaited::Request(request), _) => self.take_reply(client, *request, reply)?,
            (_, Reply::Error(text)) => drop(self.is_refusal(client, text)?),
            (Awaited::SessionId, Reply::Integer(id)) => {
                teller.session = Some(id.cast_unsigned());
                self.counters.sessions += 1;
            }
            (Awaited::Versions, Reply::Array(replies)) => {
                let watch = teller.watch.as_mut().expect("it has sent WATCH");
                if !watch.take_versions(replies) {
                    return Err(self.failure("answers", format!("WATCH is answered {reply:?}")));
                }
            }
            _ => {
                let text = format!("KV.SESSION or WATCH is answered {reply:?}");
                return Err(self.failure("answers", text));
            }
        }
        if !self.transactions.is_waiting(client) {
            self.client_later(client);
        }
        Ok(())
    }

    /// Handles a lost connection: the awaited requests have an unknown outcome.
    pub(crate) fn transactions_lost(&mut self, client: usize) {
        let Some(teller) = self.transactions.clients.get_mut(&client) else { return };
        teller.watch = None;
        for awaited in std::mem::take(&mut teller.awaited).into_values() {
            if let Awaited::Request(request) = awaited {
                if request.blocks {
                    self.blocking_lost(client, &request);
                }
                self.without_result(client, Request { is_uncertain: true, ..*request });
            }
        }
    }

    fn take_reply(&mut self, client: usize, mut request: Request, reply: &Reply) -> Step {
        let sent = request.transaction.call_ns / 1000;
        let groups = &self.transactions.sets[request.set].groups;
        let is_excused = groups.iter().any(|&group| self.is_excused(reply, group, sent));
        let error = if let Reply::Error(text) = reply { text.as_str() } else { "" };
        if error == scripts::KILLED && request.shape == Shape::KilledScript {
            self.counters.scripts_killed += 1;
        } else if lacks_value(reply) && self.may_lack_values() {
            self.counters.replies_unreadable += 1;
            self.give_up_on(Request { is_uncertain: true, ..request });
        } else if error.starts_with("SESSIONEXPIRED") && self.sessions.time_jumped.is_some() {
            self.counters.sessions_expired += 1;
            let teller = self.transactions.of(client);
            teller.session.take_if(|id| request.once.is_some_and(|once| once.0 == *id));
            self.give_up_on(request);
        } else if error.is_empty() || wire::is_result(error) {
            self.take_transaction_result(client, request, reply)?;
        } else {
            request.is_uncertain |= is_excused || !self.is_refusal(client, error)?;
            self.without_result(client, request);
        }
        Ok(())
    }

    /// Whether a core may have no configuration.
    pub(super) fn lacks_configuration(&self) -> bool {
        let mut cores = self.hosts.iter().map(|host| host.core.as_ref());
        cores.any(|core| core.is_none_or(|core| core.config().map.number() == 0))
    }

    /// Handles an error that any command may get. Returns whether it was certainly not executed.
    fn is_refusal(&mut self, client: usize, error: &str) -> Result<bool, crate::report::Failure> {
        let is_early = self.transactions.early.contains(&client) || self.lacks_configuration();
        let is_too_early = error.starts_with("CROSSSLOT") && is_early;
        match client::judge_error(error) {
            Verdict::Unknown => return Ok(false),
            Verdict::Refused(None) => {}
            _ if is_too_early => {}
            _ => return Err(self.failure("answers", format!("an unexpected error: {error}"))),
        }
        self.counters.refused += 1;
        Ok(true)
    }

    fn without_result(&mut self, client: usize, request: Request) {
        match request.once {
            Some(_) => self.transactions.of(client).due = Some(request),
            None => self.give_up_on(request),
        }
    }

    pub(super) fn give_up_on(&mut self, request: Request) {
        let may_write = request.transaction.writes() && request.shape != Shape::KilledScript;
        if request.is_uncertain && request.reply.is_none() && may_write {
            self.counters.unknown += 1;
            self.transactions.sets[request.set].history.push(request.transaction);
        }
    }

    fn take_transaction_result(&mut self, client: usize, request: Request, reply: &Reply) -> Step {
        let commands = &request.transaction.commands;
        let set = &self.transactions.sets[request.set];
        // The connection of a repeat may have the other version of RESP.
        let is_same = |first: &Reply| match set.kind {
            Kind::Collections(_) => set.words(first) == set.words(reply),
            _ => first == reply,
        };
        match &request.reply {
            Some(first) if is_same(first) => self.counters.replies_repeated += 1,
            Some(first) => {
                let text = format!("{commands:?} is answered {first:?}, and then {reply:?}");
                return Err(self.failure("sessions", text));
            }
            None if *reply == Reply::Null && !request.watched.is_empty() => {
                self.counters.watches_failed += 1;
            }
            None => {
                let Some(answers) = request.answers(set, reply) else {
                    let text = format!("{:?} {commands:?} is answered {reply:?}", request.shape);
                    return Err(self.failure("answers", text));
                };
                self.check_answers(&request, &answers)?;
                if let Some(watch) = &mut self.transactions.of(client).watch {
                    watch.see(commands, &answers);
                }
                self.record_transaction(&request, answers);
                if request.blocks {
                    self.blocking_answered(client, &request);
                }
            }
        }
        let teller = self.transactions.of(client);
        teller.results += 1;
        if request.once.is_some() {
            let at = teller.kept.partition_point(|kept| kept.once < request.once);
            teller.kept.insert(at, Request { reply: Some(reply.clone()), ..request });
            teller.kept.drain(..teller.kept.len().saturating_sub(KEPT_MAX));
        }
        Ok(())
    }

    /// The checks that need no search: totals and locks.
    pub(super) fn check_answers(&mut self, request: &Request, answers: &[Answer]) -> Step {
        let times = (request.transaction.call_ns, self.moment());
        let commands = &request.transaction.commands;
        self.audit(request.set, &request.transaction, answers)?;
        let set = &self.transactions.sets[request.set];
        for pair in commands.iter().zip(answers).filter(|_| request.times_count) {
            if let (&Command::SetNx(key, _, Ttl::Short(ms)), Answer::Ok) = pair {
                let name = Bytes::from(&set.names[key][..]);
                let taken = self.locks.given(&name, times, ms.into(), self.plan.drift_ppm);
                let named = |text| format!("key {key} of set {}: {text}", request.set);
                taken.map_err(|text| self.failure("times to live", named(text)))?;
            }
        }
        Ok(())
    }

    /// Checks the total, if the set is a bank and all its accounts were read.
    pub(super) fn audit(&mut self, at: usize, read: &Transaction, answers: &[Answer]) -> Step {
        let set = &self.transactions.sets[at];
        // A read that began before the bank was open may find nothing.
        let opening = set.history.iter().filter(|it| it.writes()).find_map(|it| it.result.as_ref());
        if self.plan.load.flush == 0.0 && opening.is_some_and(|it| it.0 < read.call_ns) {
            let audited = set.audit(&read.commands, answers);
            let named = |text| self.failure("bank total", format!("set {at}: {text}"));
            self.counters.totals_checked += u64::from(audited.map_err(named)?);
        }
        Ok(())
    }

    pub(super) fn record_transaction(&mut self, request: &Request, answers: Vec<Answer>) {
        let mut transaction = request.transaction.clone();
        let now_ns = self.moment();
        transaction.result = Some((now_ns, answers));
        let (set, counters) = (&mut self.transactions.sets[request.set], &mut self.counters);
        let (writes, spans) = (transaction.writes(), set.spans_shards(&transaction));
        counters.count_answer(writes);
        if set.database.is_colocated() {
            let is_split = self.map.groups_of_database(set.database).count() > 1;
            counters.colocated_whole += u64::from(!is_split);
            counters.colocated_split += u64::from(is_split);
        }
        counters.cross_shard_writes += u64::from(spans && writes);
        counters.cross_shard_reads += u64::from(spans && !writes);
        let calls = transaction.commands.iter().filter(|it| matches!(it, Command::Call(_)));
        counters.collection_commands += calls.count() as u64;
        counters.watches_held += u64::from(!request.watched.is_empty());
        counters.outcomes_learned += u64::from(request.is_uncertain);
        set.is_open |= writes && set.kind == Kind::Bank;
        set.history.push(transaction);
    }
}
