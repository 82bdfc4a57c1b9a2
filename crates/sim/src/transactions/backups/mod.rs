//! Clients that make backups with `KV.BACKUP`, and keep them in memory.
//!
//! They take the steps of `coracle backup create`, by the same code for commands and replies. But
//! they are slower, choose pauses that are too short, and leave things unfinished.

pub(super) mod copier;
mod pass;
mod reads;

use coracle_control::Grouping;
use coracle_engine::backup::{Cut, Lost, Pages, ViewHead, Words, first_slots, open};
use coracle_engine::{Reply, Via};

use self::copier::{Copier, Round, Stage};
use self::pass::{Parts, Pass, Stop};
use crate::client::{self, Client, Verdict};
use crate::event::{Event, Step};
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::report::Failure;
use crate::rng::Rng;
use crate::session::Attempt;
use crate::world::World;

/// The tool's default.
const PAUSE_MS: u64 = 250;
/// Longer than any run, so the leader has to end it.
const ENDLESS_PAUSE_MS: u64 = 3_600_000;
/// A leader ends an unused view after 30 s, by a clock that may be 20 % slow.
const VIEW_TIME_MAX: Micros = 40 * SECOND;
const LOST: &str = "VIEWLOST";

impl World {
    /// Adds the clients that make backups, if the run has any.
    pub(crate) fn add_copiers(&mut self) {
        for _ in 0..self.plan.backups.map_or(0, |plan| plan.clients) {
            let client = self.clients.len();
            let mut rng = Rng::new(self.plan.seed, &format!("backups of {client}"));
            self.clients.push(Client::new(client as u64, *rng.pick(&self.open_hosts), &mut rng));
            let (parts, stage, round) = (Parts::new(), Stage::Resting, Round::default());
            let copier = Copier { rng, parts, stage, round, delay: 0, backups: 0 };
            self.transactions.copiers.insert(client, copier);
        }
    }

    /// The turn of such a client. It also works in lulls, and so meets quiescent groups.
    pub(crate) fn backup_next(&mut self, client: usize, serial: u64) -> Step {
        if self.clients[client].serial == serial && self.clients_run && !self.is_waiting(client) {
            self.back_up_further(client)?;
        }
        Ok(())
    }

    pub(crate) fn backup_reply(&mut self, client: usize, step: usize, reply: Reply) -> Step {
        let (now_ns, sent) = (self.moment(), self.copier(client).round.call_ns / 1000);
        if let Reply::Error(text) = &reply
            && !text.starts_with(LOST)
            && !matches!(client::judge_error(text), Verdict::Refused(None) | Verdict::Unknown)
            && !self.lone_read_errors.keys().any(|&group| self.is_excused(&reply, group, sent))
        {
            return Err(self.failure("answers", format!("KV.BACKUP is answered {text}")));
        }
        let (every, is_faulty) = (self.plan.backups.map_or(0, |plan| plan.every), self.faulty);
        let copier = self.copier(client);
        copier.round.replies.insert(copier.round.sent.start + step, reply);
        copier.round.return_ns = now_ns;
        if copier.is_waiting() {
            return Ok(());
        }
        let mean = match copier.stage {
            Stage::Resting => every,
            // Most of the time goes to cuts, but some views have to outlast faults and checkpoints.
            Stage::Reading(..) if is_faulty && copier.rng.chance(0.02) => 400 * MS,
            Stage::Reading(..) => copier.delay / 4,
            _ => copier.delay,
        };
        let wait = copier.rng.wait(mean);
        if copier.round.replies.values().any(is_passing) || copier.rng.chance(0.02) {
            self.reconnect(client, None);
        }
        let serial = self.clients[client].serial;
        self.queue.push(self.now + wait, Event::ClientNext { client, serial });
        Ok(())
    }

    /// Handles a lost connection: the awaited commands have failed, and may still be executed.
    pub(crate) fn backup_lost(&mut self, client: usize) {
        let Some(Copier { round, .. }) = self.transactions.copiers.get_mut(&client) else { return };
        for at in round.sent.clone() {
            round.replies.entry(at).or_insert_with(|| Reply::error("UNCERTAIN"));
        }
    }

    /// Checks that a healthy cluster can be backed up.
    pub(crate) fn expect_backups(&mut self) -> Step {
        for client in self.last_copiers() {
            let (end, before) =
                (self.now + 2 * self.plan.recovery_max, self.copier(client).backups);
            self.exchange(client, Vec::new())?;
            while self.copier(client).backups == before {
                if self.now > end {
                    let replies = std::mem::take(&mut self.copier(client).round.replies);
                    let text = format!("a healthy cluster gives no backup: {replies:?}");
                    return Err(self.failure("progress", text));
                }
                self.back_up_further(client)?;
                self.await_round(client)?;
            }
        }
        Ok(())
    }

    /// Leaves a pause behind, which the last writes of the run have to get past. In some runs it
    /// also waits until a view must have ended by itself.
    pub(crate) fn abandon_backup(&mut self) -> Step {
        let Some(&client) = self.last_copiers().first() else { return Ok(()) };
        let opened = self.exchange(client, vec![open(first_slots(&self.map)[0])])?;
        if let Ok(view) = ViewHead::parse(&opened[0])
            && self.copier(client).rng.chance(0.1)
        {
            self.run_until(self.now + VIEW_TIME_MAX)?;
            let read = Pages::new(&view, &view.buckets[0], 0).command(0);
            if !matches!(self.exchange(client, vec![read])?[0], Reply::Error(_)) {
                return Err(self.failure("backups", format!("{view:?} stays for ever")));
            }
        }
        self.exchange(client, self.cut().marks(ENDLESS_PAUSE_MS)).map(drop)
    }

    fn copier(&mut self, client: usize) -> &mut Copier {
        self.transactions.copiers.get_mut(&client).expect("it makes backups")
    }

    /// The clients that make backups in the healed cluster.
    fn last_copiers(&self) -> Vec<usize> {
        self.transactions.copiers.keys().copied().filter(|_| self.has_transactions()).collect()
    }

    /// Gives up what the client was doing, and returns the replies of a whole node to commands.
    fn exchange(&mut self, client: usize, commands: Vec<Words>) -> Result<Vec<Reply>, Failure> {
        self.open_whole_nodes();
        self.reconnect(client, None);
        let (copier, is_empty) = (self.copier(client), commands.is_empty());
        copier.begin(Stage::Resting, commands);
        copier.delay = 0;
        if !is_empty {
            self.send_round(client);
        }
        self.await_round(client)?;
        Ok(self.copier(client).round.replies.values().cloned().collect())
    }

    fn await_round(&mut self, client: usize) -> Step {
        while self.is_waiting(client) {
            self.run_until(self.now + MS)?;
        }
        Ok(())
    }

    /// Sends the next commands, or rests after an attempt.
    fn back_up_further(&mut self, client: usize) -> Step {
        let mut copier = self.transactions.copiers.remove(&client).expect("it makes backups");
        if copier.round.sent.end == copier.round.commands.len() {
            self.next_round(client, &mut copier)?;
        }
        let rests = copier.round.commands.is_empty();
        self.transactions.copiers.insert(client, copier);
        if rests {
            self.client_later(client);
        } else {
            self.send_round(client);
        }
        Ok(())
    }

    fn send_round(&mut self, client: usize) {
        let host = self.clients[client].host;
        if !self.nodes[self.node_of(host)].up || !self.open_hosts.contains(&host) {
            self.reconnect(client, None);
        }
        let (now_ns, is_faulty) = (self.moment(), self.faulty);
        let Copier { round, rng, delay, .. } = self.copier(client);
        let first = round.sent.end;
        if first == 0 {
            round.call_ns = now_ns;
        }
        round.sent = first..if *delay > 0 { first + 1 } else { round.commands.len() };
        let attempt =
            |words: &Words| Attempt::plain(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let attempts = round.commands[round.sent.clone()].iter().map(attempt).collect();
        // A node that is cut off would keep the client for most of a short run.
        let patience = if rng.chance(0.03) { 3 * MS } else { 200 * MS };
        let patience = rng.wait(patience);
        let state = &mut self.clients[client];
        (state.serial, state.via) = (state.serial + 1, Via::Plain);
        if is_faulty {
            let serial = state.serial;
            self.queue.push(self.now + patience, Event::ClientTimeout { client, serial });
        }
        self.transmit(client, Vec::new(), attempts);
    }

    /// Takes the replies to a whole round, and begins the next one.
    fn next_round(&mut self, client: usize, copier: &mut Copier) -> Step {
        let Round { replies, call_ns, return_ns, .. } = std::mem::take(&mut copier.round);
        let (replies, cut) = (Vec::from_iter(replies.into_values()), self.cut());
        let is_careless = self.faulty && copier.rng.chance(0.05);
        let (mut pass, times) = match std::mem::replace(&mut copier.stage, Stage::Resting) {
            Stage::Resting => {
                self.begin_attempt(copier);
                return Ok(());
            }
            Stage::Opening => match ViewHead::parse(&replies[0]) {
                Ok(view) => (Pass::new(vec![view]), None),
                Err(lost) => return self.expect_error(&lost, &replies),
            },
            Stage::Probing => {
                if let Err(lost) = Cut::size(&replies) {
                    return self.expect_error(&lost, &replies);
                }
                let pauses = [0, 0, 30, PAUSE_MS, PAUSE_MS, ENDLESS_PAUSE_MS];
                let pause_ms = if self.faulty { *copier.rng.pick(&pauses) } else { PAUSE_MS };
                copier.begin(Stage::Marking, cut.marks(pause_ms));
                return Ok(());
            }
            Stage::Marking => {
                let seals = cut.seals(&replies);
                if !(is_careless && copier.rng.chance(0.3)) {
                    copier.begin(Stage::Sealing(call_ns, replies), seals);
                }
                return Ok(());
            }
            Stage::Sealing(call_ns, marks) => match cut.views(&marks, &replies) {
                Ok(views) => {
                    let questions = Cut::questions(&views);
                    self.counters.cuts_with_questions += u64::from(!questions.is_empty());
                    let is_settled = questions.is_empty();
                    copier.begin(Stage::Settling(views, (call_ns, return_ns)), questions);
                    return if is_settled { self.next_round(client, copier) } else { Ok(()) };
                }
                Err((lost, ends)) => {
                    self.counters.cuts_lost += 1;
                    copier.begin(Stage::Resting, ends);
                    let is_outdated = self.invariants.configuration().grouping > Grouping::Whole;
                    let all = [marks, replies].concat();
                    if is_outdated && !all.iter().any(|it| matches!(it, Reply::Error(_))) {
                        return Ok(());
                    }
                    return self.expect_error(&lost, &all);
                }
            },
            Stage::Settling(mut views, times) => match Cut::settle(&mut views, &replies) {
                Ok(()) => (Pass::new(views), Some(times)),
                Err(lost) => {
                    self.counters.cuts_lost += 1;
                    copier.begin(Stage::Resting, views.iter().map(ViewHead::end).collect());
                    return self.expect_error(&lost, &replies);
                }
            },
            Stage::Reading(mut pass, times) => match pass.take(&replies[0], &mut copier.parts) {
                Ok(()) => (pass, times),
                Err(Stop::Lost(_)) if is_passing(&replies[0]) && copier.rng.chance(0.7) => {
                    (pass, times)
                }
                Err(stop) => {
                    self.counters.views_lost += 1;
                    copier.begin(Stage::Resting, pass.views.iter().map(ViewHead::end).collect());
                    return self.expect_stop(stop, times.is_some(), &replies);
                }
            },
        };
        if let Some(read) = pass.command(&mut copier.parts) {
            copier.begin(Stage::Reading(pass, times), vec![read]);
            return Ok(());
        }
        if !is_careless {
            copier.begin(Stage::Resting, pass.views.iter().map(ViewHead::end).collect());
        }
        let Some(times) = times else { return Ok(()) };
        let mut buckets = pass.views.iter().flat_map(|view| &view.buckets);
        self.counters.backups_with_prepares += u64::from(buckets.any(|it| it.digest().is_none()));
        self.counters.backups += 1;
        copier.backups += 1;
        self.record_backup(client, &copier.parts, times)
    }

    /// Begins a cut, or the copy of one bucket without a cut.
    fn begin_attempt(&mut self, copier: &mut Copier) {
        let rng = &mut copier.rng;
        copier.delay = if self.faulty { *rng.pick(&[0, 0, 3 * MS, 10 * MS]) } else { 0 };
        if rng.chance(0.1) {
            copier.parts.clear();
        }
        if self.faulty && rng.chance(self.transaction_plan().threatened / 2.0) {
            let node = self.node_of(*rng.pick(&self.open_hosts));
            self.queue.push(self.now + rng.below(20 * MS + 6 * copier.delay), Event::Threat(node));
        }
        if rng.chance(0.2) {
            let slot = *rng.pick(&first_slots(&self.map));
            copier.begin(Stage::Opening, vec![open(slot)]);
        } else {
            copier.begin(Stage::Probing, self.cut().probes());
        }
    }

    /// By the newest configuration, which the cores may be ahead of.
    fn cut(&self) -> Cut {
        let is_whole = self.invariants.configuration().grouping != Grouping::Split;
        Cut::new(&self.map.clone().grouped(is_whole))
    }

    fn expect_stop(&self, stop: Stop, is_cut: bool, replies: &[Reply]) -> Step {
        match stop {
            Stop::Lost(lost) => self.expect_error(&lost, replies),
            // Only some replicas have that key.
            Stop::Unknown { .. } if self.phantom_key.is_some() => Ok(()),
            // A view without a cut applies no transactions, so it may be behind the copy.
            Stop::Unknown { was_ahead: true, .. } if !is_cut => Ok(()),
            Stop::Unknown { id, .. } => {
                Err(self.failure("backups", format!("{id:?} is unchanged, but was never sent")))
            }
            Stop::Wrong(text) => Err(self.failure("backups", text)),
        }
    }

    /// Checks that a step was lost by an error, and not by a malformed reply.
    fn expect_error(&self, lost: &Lost, replies: &[Reply]) -> Step {
        match replies.iter().any(|reply| matches!(reply, Reply::Error(text) if *text == lost.0)) {
            true => Ok(()),
            false => Err(self.failure("answers", format!("{}: {replies:?}", lost.0))),
        }
    }
}

/// Whether it is an error that another node, or a later time, may not give.
fn is_passing(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if !text.starts_with(LOST))
}
