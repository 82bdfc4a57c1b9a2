//! Producers, and consumers that pop in every way and lose their connections at any step.

use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::testing::show;
use coracle_engine::{Delivery, Effects, FeatureLevel, Input, ReadMode, Reply, Request, Via};

use super::state::{Actor, JOBS, Known, LISTS, SORTED_SETS, Sent, Source};
use crate::event::Step;
use crate::failover::jobs::DEAD;
use crate::host::WORKER;
use crate::world::World;

/// The first so many actors are producers, and the last so many are workers of Celery.
const PRODUCERS: usize = 2;
const WORKERS_FROM: usize = 6;

impl World {
    /// Lets each actor on a host take a step, and some without a connection come there.
    pub(crate) fn tick_pops(&mut self, host: usize) -> Step {
        if !self.plan.has_pops {
            return Ok(());
        }
        self.sample_silences();
        let has_holds = self.running_core(host).config().map.level() >= FeatureLevel::V8;
        for index in 0..self.pops.actors.len() {
            let runs = self.clients_run || (self.pops.is_draining && index >= PRODUCERS);
            let slot = &mut self.pops.actors[index];
            slot.take_if(|it| it.generation != self.hosts[it.host].generation);
            if let Some(mut actor) = slot.take_if(|it| it.host == host) {
                let stays = self.step_actor(index, &mut actor, runs);
                match stays.map_err(|text| self.failure("pops", text))? {
                    true => self.pops.actors[index] = Some(actor),
                    false => self.hosts[host].client_gone(WORKER, actor.serial),
                }
            } else if slot.is_none() && runs && has_holds && self.rng.chance(0.2) {
                self.pops.last_number += 1;
                let (serial, generation) = (self.pops.last_number, self.hosts[host].generation);
                let client = self.hosts[host].hold_connection(WORKER, serial);
                let (sent, jobs) = Default::default();
                *slot = Some(Actor { host, generation, serial, client, sent, jobs });
            }
        }
        Ok(())
    }

    /// Puts replies into the output of their connections.
    pub(crate) fn pop_replies(&mut self, host: usize, effects: &Effects) -> Step {
        let (mut popped, life) = (Vec::new(), (host, self.hosts[host].generation));
        let actors = self.pops.actors.iter_mut().flatten();
        let actors = actors.filter(|it| (it.host, it.generation) == life);
        for (token, sent, output) in actors.flat_map(|actor| &mut actor.sent) {
            let Some((_, reply)) = effects.replies.iter().find(|it| it.0 == *token) else {
                continue;
            };
            *output = Some(reply.clone());
            if let Sent::Pop(source) = *sent {
                popped.push((elements(reply), source));
            }
        }
        for (elements, source) in popped {
            for element in elements.map_err(|text| self.failure("pops", text))? {
                let checked = self.check_popped(element, source, life);
                checked.map_err(|text| self.failure("pops", text))?;
                self.counters.dead_jobs_found += u64::from(source == Source::Dead);
            }
        }
        Ok(())
    }

    /// Returns whether its connection stays.
    fn step_actor(&mut self, index: usize, actor: &mut Actor, runs: bool) -> Result<bool, String> {
        // The loss of a job that is delivered and not recorded would be its worker's own fault.
        let is_recording = actor.sent.iter().any(|it| it.1 == Sent::Record);
        let is_waiting = actor.sent.iter().any(|it| it.2.is_none());
        // Only a patient client ever learns that an outcome is unknown.
        let may_leave = self.faulty && !(is_waiting && index % 2 == 1);
        if !is_recording && (!runs || (may_leave && self.rng.chance(0.04))) {
            if self.faulty && self.rng.chance(0.2) {
                self.send_replies(actor, Delivery::Unknown)?;
            }
            return Ok(false);
        }
        if is_waiting {
            return Ok(true);
        }
        let has_popped = actor.sent.iter().any(|it| matches!(it.1, Sent::Pop(_)));
        if !self.send_replies(actor, Delivery::Sent)? {
            return Ok(false);
        }
        if has_popped && !actor.jobs.is_empty() {
            self.send_lines(actor, Sent::Record, &["INCR xworkers".to_owned()]);
        } else if index < PRODUCERS {
            self.push(actor);
        } else if runs {
            self.pop(index, actor);
        }
        Ok(true)
    }

    /// Lets the output of a connection leave, as far as it has no gap. Returns whether that has no
    /// failure.
    fn send_replies(&mut self, actor: &mut Actor, delivery: Delivery) -> Result<bool, String> {
        let (life, mut has_failed) = ((actor.host, actor.generation), false);
        let count = actor.sent.iter().take_while(|it| it.2.is_some()).count();
        for (token, sent, reply) in actor.sent.drain(..count).collect::<Vec<_>>() {
            self.running_core(actor.host).note_replies(actor.client, delivery, &|it| it <= token);
            let ledger = &mut self.pops.ledger;
            match (sent, reply.expect("they were counted")) {
                (_, Reply::Error(text)) if !text.starts_with("ERR") => has_failed = true,
                (Sent::Push(element), Reply::Integer(_)) => _ = ledger.pushed.insert(element),
                (Sent::Record, Reply::Integer(_)) => ledger.found.extend(&actor.jobs),
                (Sent::Pop(source), reply) if !matches!(reply, Reply::Error(_)) => {
                    for element in elements(&reply)? {
                        if delivery == Delivery::Unknown {
                            ledger.note(element, Known::InDoubt, life);
                            continue;
                        }
                        ledger.note(element, Known::Delivered, life);
                        self.counters.elements_delivered += 1;
                        match source {
                            Source::Jobs => actor.jobs.push(element),
                            Source::Queue | Source::Dead => _ = ledger.found.insert(element),
                        }
                    }
                }
                (_, reply) => return Err(format!("{sent:?} is answered {reply:?}")),
            }
        }
        Ok(!has_failed)
    }

    fn push(&mut self, actor: &mut Actor) {
        for _ in 0..self.rng.below(4) {
            self.pops.last_number += 1;
            let element = self.pops.last_number;
            let line = match self.rng.below(5) {
                0 => format!("LPUSH {JOBS} {element}"),
                1 | 2 => format!("LPUSH {} {element}", self.rng.pick(&LISTS)),
                _ => format!("ZADD {} {element} {element}", self.rng.pick(&SORTED_SETS)),
            };
            self.send_lines(actor, Sent::Push(element), &[line]);
        }
    }

    fn pop(&mut self, index: usize, actor: &mut Actor) {
        let life = (actor.host, actor.generation);
        self.pops.ledger.lives.insert(life);
        if index >= WORKERS_FROM {
            actor
                .jobs
                .drain(..)
                .for_each(|it| self.pops.ledger.note(it, Known::Acknowledged, life));
            let lines = [format!("BRPOP {JOBS} {JOBS}-low 0.3"), format!("RPOP {JOBS} 2")];
            let line = self.rng.pick(&lines).clone();
            return self.send_lines(actor, Sent::Pop(Source::Jobs), &[line]);
        }
        let takes_dead = self.pops.is_draining && self.rng.chance(0.5);
        let (source, prefix) = if takes_dead { (Source::Dead, DEAD) } else { (Source::Queue, "") };
        for _ in 0..*self.rng.pick(&[1, 1, 1, 3]) {
            let lines: Vec<_> =
                (0..*self.rng.pick(&[1, 1, 1, 2])).map(|_| self.any_pop(prefix)).collect();
            self.send_lines(actor, Sent::Pop(source), &lines);
        }
    }

    fn any_pop(&mut self, prefix: &str) -> String {
        let first = self.rng.below(2) as usize;
        let [[a, b], [y, z]] = [LISTS, SORTED_SETS]
            .map(|keys| [first, 1 - first].map(|at| format!("{prefix}{}", keys[at])));
        let count = self.rng.between(1, 6);
        match self.rng.below(10) {
            0 => format!("LPOP {a}"),
            1 => format!("RPOP {a} {count}"),
            2 => format!("LMPOP 2 {a} {b} LEFT COUNT {count}"),
            3 => format!("BRPOP {a} {b} 0.1"),
            4 => format!("BLMPOP 0.1 1 {a} RIGHT COUNT {count}"),
            5 => format!("ZPOPMIN {y}"),
            6 => format!("ZPOPMAX {y} {count}"),
            7 => format!("ZMPOP 2 {y} {z} MIN COUNT {count}"),
            8 => format!("BZPOPMAX {y} {z} 0.1"),
            _ => format!("BZMPOP 0.1 1 {y} MAX COUNT {count}"),
        }
    }

    /// Sends one command, or several as a transaction.
    fn send_lines(&mut self, actor: &mut Actor, sent: Sent, lines: &[String]) {
        let at = self.nodes[self.node_of(actor.host)].wall(self.now);
        let parse = |line: &String| {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            decode(&words, at).expect("it is valid")
        };
        let mut command = match &lines.iter().map(parse).collect::<Vec<Command>>()[..] {
            [one] => one.clone(),
            several => transaction(&[], several, at),
        };
        command.hold_elements();
        let (client, token) = (actor.client, self.hosts[actor.host].token());
        let (via, read_mode) = (Via::Plain, ReadMode::Leader);
        let request = Request { client, token, via, read_mode, at, command };
        self.running_core(actor.host).handle(Input::Request(request));
        actor.sent.push((token, sent, None));
    }
}

/// The elements in the reply to any pop. Each member of a sorted set is its own score.
fn elements(reply: &Reply) -> Result<Vec<u64>, String> {
    let number = |it: &Reply| show(it).strip_prefix('$')?.parse::<u64>().ok();
    let Reply::Array(replies) = reply else { return Ok(number(reply).into_iter().collect()) };
    if let [.., member, Reply::Double(score)] = &replies[..]
        && number(member) != Some(*score as u64)
    {
        return Err(format!("a member has lost its score: {reply:?}"));
    }
    Ok(replies.iter().map(elements).collect::<Result<Vec<_>, _>>()?.concat())
}
