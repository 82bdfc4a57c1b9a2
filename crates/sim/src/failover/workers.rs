//! Producers and workers. Every acknowledged job must end up recorded by a worker.
//!
//! Some workers record a job elsewhere, as Celery does. Others send a heartbeat and then the record
//! on the connection of their pop, as RQ does. Both close in order after a failure. One pipelines
//! its pops, and an operator returns dead jobs to their queues.

use coracle_engine::command::decode;
use coracle_engine::{Core, Delivery, Effects, Input, ReadMode, Reply, Request, Token, Via};

use super::jobs::{Actor, DEAD, HELD, QUEUES, Sent};
use crate::event::Step;
use crate::host::WORKER;
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::world::World;

/// Time limit for the workers of a healthy cluster to record all jobs.
const DRAIN_MAX: Micros = 60 * SECOND;
/// The first so many actors are producers.
const PRODUCERS: usize = 2;
/// The places of two further actors.
const PIPELINING: usize = 6;
const OPERATOR: usize = 7;

enum Action {
    Wait,
    Send(Sent),
    Close,
    Quit,
    /// The connection breaks.
    Reset,
}

impl World {
    /// Lets each actor on a host take a step, and some without a connection come there.
    pub(crate) fn tick_workers(&mut self, host: usize) -> Step {
        for index in 0..if self.plan.has_redelivery { self.jobs.actors.len() } else { 0 } {
            let goes_on =
                if index < PRODUCERS { self.jobs.is_producing } else { self.jobs.is_draining };
            let (runs, slot) = (self.clients_run || goes_on, &mut self.jobs.actors[index]);
            slot.take_if(|it| it.generation != self.hosts[it.host].generation);
            if let Some(mut actor) = slot.take_if(|it| it.host == host) {
                let action = match runs && !(self.faulty && self.rng.chance(0.02)) {
                    true => self.next_action(index, &mut actor)?,
                    false => Action::Reset,
                };
                self.jobs.actors[index] = self.perform(action, actor);
            } else if slot.is_none() && runs && self.rng.chance(0.2) {
                self.jobs.last_number += 1;
                let (serial, generation) = (self.jobs.last_number, self.hosts[host].generation);
                let client = self.hosts[host].hold_connection(WORKER, serial);
                *slot = Some(Actor {
                    host,
                    generation,
                    serial,
                    client,
                    sent: None,
                    reply: None,
                    unread: Vec::new(),
                });
            }
        }
        Ok(())
    }

    pub(crate) fn worker_replies(&mut self, host: usize, effects: &Effects) {
        for actor in self.jobs.actors.iter_mut().flatten().filter(|it| it.host == host) {
            let is_its = |it: &&(Token, Reply)| actor.sent.is_some_and(|sent| sent.0 == it.0);
            if let Some((_, reply)) = effects.replies.iter().find(is_its) {
                actor.reply = Some(reply.clone());
            }
        }
    }

    /// Runs the workers until all jobs are recorded, and nothing is queued, held or dead.
    pub(crate) fn drain_jobs(&mut self) -> Step {
        let end = self.now + DRAIN_MAX;
        self.jobs.is_draining = true;
        while !self.jobs.pushed.is_subset(&self.jobs.recorded) || self.has_jobs_left() {
            if self.now > end {
                let lost: Vec<_> = self.jobs.pushed.difference(&self.jobs.recorded).collect();
                let text = format!("not recorded: {lost:?}; keys left: {}", self.has_jobs_left());
                return Err(self.failure("redelivery", text));
            }
            self.run_until(self.now + 50 * MS)?;
        }
        self.jobs.is_draining = false;
        Ok(())
    }

    fn has_jobs_left(&self) -> bool {
        let keys =
            QUEUES.iter().flat_map(|it| ["", HELD, DEAD].map(|prefix| format!("{prefix}{it}")));
        self.has_keys_or_holds(&keys.collect::<Vec<_>>())
    }

    /// Whether a replica has one of these keys, or any hold in the shard of one.
    pub(crate) fn has_keys_or_holds(&self, keys: &[String]) -> bool {
        keys.iter().any(|key| {
            let group = self.invariants.serving(self.group_of(key.as_bytes()));
            let members = self.members(group).into_iter().filter(|&it| self.is_whole(it));
            members.filter_map(|node| self.core_with(node, group)).any(|core: &Core| {
                core.version_of(group, key.as_bytes()).is_some() || core.stored_holds(group) > 0
            })
        })
    }

    fn next_action(&mut self, index: usize, actor: &mut Actor) -> Result<Action, Failure> {
        let Some((token, sent)) = actor.sent else {
            self.jobs.last_number += 1;
            return Ok(match index < PRODUCERS {
                true if self.rng.chance(0.6) => Action::Wait,
                true => Action::Send(Sent::Push(self.jobs.last_number)),
                false if index == OPERATOR && self.rng.chance(0.8) => Action::Wait,
                false if index == OPERATOR => Action::Send(Sent::Revive),
                false if index == PIPELINING => Action::Send(Sent::PipelinedPop(self.rng.below(4))),
                false => Action::Send(Sent::Pop),
            });
        };
        let Some(reply) = actor.reply.take() else { return Ok(Action::Wait) };
        actor.sent = None;
        self.running_core(actor.host).note_replies(actor.client, Delivery::Sent, &|it| it <= token);
        Ok(match (sent, &reply) {
            (_, Reply::Error(text)) if !text.starts_with("ERR") => Action::Close,
            (Sent::Push(job), Reply::Integer(_)) => {
                self.jobs.pushed.insert(job);
                Action::Wait
            }
            (Sent::Revive, Reply::Null) => Action::Wait,
            (Sent::Revive, _) if let Some(job) = job_of(&reply) => {
                self.jobs.revived.insert(job);
                Action::Wait
            }
            (Sent::PipelinedPop(behind), Reply::Null | Reply::Array(_)) => {
                actor.unread.extend(job_of(&reply));
                match behind.checked_sub(1) {
                    Some(behind) => Action::Send(Sent::PipelinedPop(behind)),
                    None => self.read_pipeline(actor),
                }
            }
            (Sent::Pop, _) if job_of(&reply).is_some_and(|it| self.jobs.is_poison(it)) => {
                Action::Reset
            }
            (Sent::Pop, Reply::Null) => Action::Send(Sent::Pop),
            (Sent::Pop, _) if let Some(job) = job_of(&reply) => match index.is_multiple_of(2) {
                true => Action::Send(Sent::Heartbeat(job)),
                false if self.faulty && self.rng.chance(0.05) => Action::Close,
                false => self.record_job(job),
            },
            (Sent::Heartbeat(job), Reply::Integer(_)) => Action::Send(Sent::Record(job)),
            (Sent::Record(job), Reply::Integer(_)) => self.record_job(job),
            _ => return Err(self.failure("answers", format!("{sent:?} is answered {reply:?}"))),
        })
    }

    fn read_pipeline(&mut self, actor: &mut Actor) -> Action {
        let jobs = std::mem::take(&mut actor.unread);
        if jobs.iter().any(|&job| self.jobs.is_poison(job)) {
            return Action::Reset;
        }
        jobs.into_iter().for_each(|job| self.count_job(job));
        Action::Wait
    }

    fn count_job(&mut self, job: u64) {
        let is_new = self.jobs.recorded.insert(job);
        self.counters.jobs_recorded += u64::from(is_new);
        self.counters.jobs_repeated += u64::from(!is_new);
    }

    fn record_job(&mut self, job: u64) -> Action {
        self.count_job(job);
        match self.rng.below(20) {
            0 if self.faulty => Action::Close,
            1 => Action::Quit,
            _ => Action::Send(Sent::Pop),
        }
    }

    /// Returns the actor if its connection stays.
    fn perform(&mut self, action: Action, actor: Actor) -> Option<Actor> {
        let (at, client) = (self.nodes[self.node_of(actor.host)].wall(self.now), actor.client);
        let host = &mut self.hosts[actor.host];
        let core = host.core.as_mut().expect("it has a tick");
        core.set_unread_elements(client, actor.unread.len());
        match action {
            Action::Wait => return Some(actor),
            Action::Send(sent) => {
                let line = match sent {
                    Sent::Push(job) => format!("LPUSH {} {job}", self.rng.pick(&QUEUES)),
                    Sent::Revive => {
                        let queue = self.rng.pick(&QUEUES);
                        format!("RPOPLPUSH {DEAD}{queue} {queue}")
                    }
                    Sent::Pop | Sent::PipelinedPop(_) => format!("BRPOP {} 0.5", QUEUES.join(" ")),
                    Sent::Heartbeat(_) | Sent::Record(_) => "INCR xworkers".to_owned(),
                };
                let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
                let mut command = decode(&words, at).expect("it is valid");
                command.hold_elements();
                let (token, via, read_mode) = (host.token(), Via::Plain, ReadMode::Leader);
                let request = Request { client, token, via, read_mode, at, command };
                host.core.as_mut()?.handle(Input::Request(request));
                return Some(Actor { sent: Some((token, sent)), ..actor });
            }
            Action::Close => core.client_closed(client),
            Action::Quit => core.acknowledge(client),
            Action::Reset => {}
        }
        host.client_gone(WORKER, actor.serial);
        None
    }
}

fn job_of(popped: &Reply) -> Option<u64> {
    let shown = coracle_engine::testing::show(popped);
    shown.trim_end_matches(']').rsplit_once('$')?.1.parse().ok()
}
