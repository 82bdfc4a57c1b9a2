//! The reads of an attempt: it fetches the declared keys, and then answers the questions of one
//! pass after the other, until a pass counts.

use std::mem;
use std::sync::Arc;

use coracle_raft::GroupId;

use crate::api::job::JobWork;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::two_phase::{
    self, HAS_REPLICA, LOCAL, MAY_PROBE, WATCHES, WITH_LOG_TIME, WITH_ROWS,
};
use crate::command::{COMMAND_BYTES_MAX, Command, Script};
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::batching::is_slow;
use crate::core::coordinator::guests::WHOLE_RUN;
use crate::core::coordinator::own_reads::OwnReads;
use crate::core::coordinator::plan::{Plan, ShardKeys};
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::queues::SHORT_RUN;
use crate::core::coordinator::script_notes::Note;
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::core::outages;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::fetch::{Need, Probed, ShardState};
use crate::execute::listings::Listing;
use crate::execute::node_calls::due_calls;
use crate::execute::passes::{Evaluation, Member};
use crate::execute::plain_sets;
use crate::execute::questions::{Effort, NodeAnswers, Question};
use crate::execute::script_clock::ScriptClock;
use crate::execute::setting::Setting;
use crate::execute::work_budget::Allowance;
use crate::execute::workspace::{Known, Workspace};
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{TaskOutcome, overloaded};
use crate::{Job, Reply};

/// Guesses after which a batch is cut before the first command that still raises questions. A
/// script that is alone then leaves the core for a thread, where it can wait.
const GUESSES_MAX: u32 = 8;
/// Probes of one collection after which it is fetched: each repeats the commands of all before it.
const PROBES_MAX: u8 = 64;
/// How far the time at which a command has arrived may be from that of the cluster.
const ARRIVAL_ERROR_MS: u64 = 2;
/// Different reads of the whole keyspace by one command.
const LISTINGS_MAX: usize = 256;
/// How long a shard is fetched from this node's replica: a second, with the default tick.
const LOCAL_TICKS: u64 = 40;

/// What an attempt has read.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// A job has it while a pass runs.
    pub(super) known: Known,
    pub(super) answers: Option<Arc<NodeAnswers>>,
    /// Neither replies nor changes depend on what the keys hold, so nothing is fetched.
    pub(super) is_blind: bool,
    /// Bytes of the values and rows that were copied.
    pub(super) bytes: usize,
    /// What it has read without a round.
    pub(super) own: OwnReads,
    /// Its scripts run on the core.
    pub(super) is_short: bool,
    pub(super) fetches: usize,
    guesses: u32,
    /// Those of its passes on threads.
    pub(super) effort: Effort,
    /// The position of the last command that has waited.
    pub(super) waiter: Option<usize>,
    /// The earliest Unix time of all fetches: every fetched key lives then.
    pub(super) wall: Option<u64>,
    /// The first pass had only a follower's time.
    is_wall_of_follower: bool,
    pub(super) clock: ScriptClock,
    /// The Unix time of the last pass, and whether a script has asked for it.
    pub(super) pass_wall: u64,
    is_time_told: bool,
    /// The boot clock at the start of the first fetch.
    began_ms: u64,
    /// The tick in which the last pass was handed out.
    evaluating_since: u64,
    /// The ticks that the passes and waits before it have taken.
    pub(super) evaluated_ticks: u64,
}

impl Reading {
    /// Takes the time of a shard at its leader, or as a round has brought it.
    pub(super) fn note_wall(&mut self, wall: u64) {
        self.wall = Some(self.wall.map_or(wall, |other| other.min(wall)));
    }

    /// Whether a question is a probe that is to become a fetch.
    pub(super) fn is_probed_out(&self, question: &Question) -> bool {
        matches!(question, Question::Probe(key, _) if self.known[key].probe_count >= PROBES_MAX)
    }

    /// See [`ScriptClock::revise`].
    pub(super) fn revise_time(&mut self, is_early: bool) -> bool {
        !planted(Bug::TimeNotRevised) && (!is_early || self.clock.is_fresh()) && self.clock.revise()
    }

    /// The ticks that all passes have taken, while one runs.
    pub(super) const fn evaluating_ticks(&self, now: u64) -> u64 {
        self.evaluated_ticks + now - self.evaluating_since
    }
}

impl Attempt {
    /// See [`Reading::is_blind`].
    pub(super) fn is_blind(&self) -> bool {
        self.batch.iter().all(|it| it.is_blind())
    }

    pub(super) fn fetch_declared(&mut self, work: &mut Work<'_>) {
        if !self.suit_delegations(work) {
            return;
        }
        self.reading.is_blind = self.is_blind();
        self.reading.is_short = !self.batch.iter().any(|it| work.shared.needs_thread(it, work.ctx));
        self.reading.began_ms = work.ctx.clocks.boot_ms();
        self.choose_own_reads(work);
        let shards = match self.batch[0].lessons.take() {
            _ if self.reading.is_blind || self.reads_on_first_use(work.ctx) => Vec::new(),
            None => self.declared().into_shards(&work.ctx.config.map),
            Some(lessons) => {
                (self.reading.waiter, self.reading.evaluating_since) = (Some(0), work.ctx.ticks);
                let (only, mut plan) = (self.delegated_shard(), self.declared());
                plan.add_expected(if only.is_none() { &lessons.0 } else { &[] }, work.ctx);
                plan.into_shards(&work.ctx.config.map)
            }
        };
        if shards.is_empty() {
            return self.evaluate(work);
        }
        self.stage = Stage::Fetching;
        shards.into_iter().for_each(|shard| self.fetch(shard, work));
        self.end_stage_if_answered(work);
    }

    /// Reads keys at once if that needs no wait, and otherwise asks for them.
    fn fetch(&mut self, shard: ShardKeys, work: &mut Work<'_>) {
        let Err(shard) = self.read_own_replica(shard, work.ctx) else { return };
        let with_rows = shard.need >= Need::Rows;
        // Without log time, a carried time to live begins again with the outcome.
        let may_carry_expiry =
            |command: &Command| command.needs_coordinator() && command.view().may_write();
        let is_timed = self.batch.iter().any(|it| may_carry_expiry(&it.task.command));
        let has_replica = with_rows && work.ctx.is_desired(shard.group);
        let until = work.shared.local_until.get(&shard.group);
        let is_local = has_replica && until.is_some_and(|&until| work.ctx.ticks < until);
        let flags = (u8::from(is_timed) * WITH_LOG_TIME)
            | (u8::from(self.batch[0].task.command.is_watch()) * WATCHES)
            | (u8::from(with_rows) * WITH_ROWS)
            | (u8::from(has_replica && !is_local) * HAS_REPLICA)
            | (u8::from(is_local) * LOCAL)
            | (u8::from(shard.need == Need::Rows) * MAY_PROBE);
        let fetch = self.fetch_of(flags, &shard, work.ctx);
        self.ask(Ask::Fetch { shard, flags }, fetch, work);
    }

    pub(super) fn take_keys(
        &mut self,
        shard: ShardKeys,
        flags: u8,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        if let TaskOutcome::NeedsRoom(bytes) = outcome {
            self.request_room(0, self.reading.bytes + bytes, work);
        }
        let state = outcome.parse(|reply| ShardState::parse(reply, shard.keys.len()));
        let state = state.map_err(Failure::Refused)?;
        if shard.need >= Need::Rows && state.lacks_rows(shard.with_values) {
            // The rows were left to a replica here, which the layout may have taken away since.
            let (is_local, had_replica) = (flags & LOCAL != 0, flags & HAS_REPLICA != 0);
            if had_replica || (!is_local && work.ctx.is_desired(shard.group)) {
                // Nothing of this answer is used: the two reads are no consistent snapshot.
                work.shared.local_until.insert(shard.group, work.ctx.ticks + LOCAL_TICKS);
                self.fetch(shard, work);
                return Ok(());
            }
            if shard.need == Need::Whole {
                return Err(Failure::Refused(TaskOutcome::Large));
            }
        }
        let (reading, limit) = (&mut self.reading, work.ctx.config.inflight_bytes_max);
        if reading.bytes + state.bytes > effective(REPLY_BYTES_MAX) {
            return Err(Failure::Refused(TaskOutcome::Large));
        } else if state.bytes > 0 && work.shared.fetched_bytes > limit {
            let bytes = reading.bytes + state.bytes;
            self.request_room(0, bytes, work);
            return Err(Failure::Refused(overloaded("bytes of transactions and scripts", limit)));
        }
        reading.bytes += state.bytes;
        reading.note_wall(state.wall);
        reading.fetches += 1;
        let number =
            if planted(Bug::FetchesMixed) { shard.group.get() as usize } else { reading.fetches };
        for (position, (key, mut found)) in shard.keys.into_iter().zip(state.keys).enumerate() {
            found.need = if position < shard.with_values { shard.need } else { Need::Metadata };
            found.is_local = flags & LOCAL != 0;
            found.snapshot = (!state.has_locks).then_some(number);
            reading.clock.note(&found);
            reading.known.insert(key, found);
        }
        if state.is_contested { Err(Failure::Conflict(shard.group)) } else { Ok(()) }
    }

    pub(super) fn take_probed(
        &mut self,
        group: GroupId,
        key: &[u8],
        commands: Vec<Command>,
        outcome: TaskOutcome,
    ) -> Result<(), Failure> {
        let probed = outcome.parse(|reply| Probed::parse(reply, commands));
        let probed = probed.map_err(Failure::Refused)?.ok_or(Failure::Conflict(group))?;
        let found = self.reading.known.get_mut(key).expect("it was fetched");
        let bytes = |all: &[Probed]| all.iter().map(Probed::bytes).sum::<usize>();
        self.reading.bytes = self.reading.bytes + bytes(&probed) - bytes(&found.probed);
        (found.probed, found.probe_count) = (probed, found.probe_count + 1);
        match self.reading.bytes <= 2 * effective(REPLY_BYTES_MAX) {
            true => Ok(()),
            false => Err(Failure::Refused(TaskOutcome::Large)),
        }
    }

    /// All answers are there. If the last pass has guessed them, it counts.
    pub(super) fn fetched(&mut self, work: &mut Work<'_>) {
        let is_missing = |(_, question): &(usize, Question)| {
            matches!(question, Question::Key(key, _) if self.reading.known[key].version <= 0)
                || planted(Bug::GuessNotChecked)
        };
        match &self.evaluation {
            Some(pass) if pass.is_guess && pass.questions.iter().all(is_missing) => {
                self.conclude(work);
            }
            guess => {
                for (_, question) in guess.iter().flat_map(|pass| &pass.questions) {
                    if let Question::Key(key, _) = question
                        && let Some(found) = self.reading.known.get_mut(key)
                    {
                        found.was_misguessed = found.version > 0;
                    }
                }
                self.cut_long_edits(work);
                if self.batch.is_empty() {
                    self.give_back(false, work);
                } else {
                    self.evaluate(work);
                }
            }
        }
    }

    pub(super) fn evaluate(&mut self, work: &mut Work<'_>) {
        (self.stage, self.evaluation) = (Stage::Evaluating, None);
        if self.reading.waiter.is_some() {
            self.count_pass_time(work);
        }
        self.reading.evaluating_since = work.ctx.ticks;
        if self.reading.is_blind
            && !work.ctx.has_notifications
            && let Some(pass) = plain_sets::evaluate(
                self.batch.iter().map(|it| &it.task.command),
                !self.locks.is_empty(),
            )
        {
            return self.evaluated(pass, Known::default(), work);
        }
        let is_slow = self.batch.iter().any(|it| is_slow(&it.task.command));
        if is_slow && self.reading.is_short {
            return work.shared.short_passes.push_back(self.id);
        }
        if is_slow {
            self.latch_if_contended(work);
        }
        let (batch, workspace) = self.begin_pass(work);
        if is_slow {
            let job = Job { id: self.id, work: JobWork::Pass(batch, workspace) };
            return work.shared.jobs.push(job);
        }
        let run = &mut |_: Script<'_>, _: &mut Workspace| unreachable!("scripts are slow");
        let (pass, known) = workspace.evaluate(&batch, run, &mut || false);
        self.evaluated(pass, known, work);
    }

    pub(super) fn begin_pass(&mut self, work: &mut Work<'_>) -> (Vec<Member>, Workspace) {
        let (reading, ctx) = (&mut self.reading, &*work.ctx);
        if mem::take(&mut reading.is_time_told) {
            reading.revise_time(true);
        }
        let has_script = self.batch.iter().any(|it| it.task.command.has_script());
        let of_follower = reading.own.follower_wall.filter(|_| reading.wall.is_none());
        reading.is_wall_of_follower |= of_follower.is_some();
        let at = self.batch[self.batch.len() - 1].task.at.0;
        // The command may have waited, and the clock of this node may be wrong.
        let now = || Some(ctx.clocks.wall()).filter(|it| it.abs_diff(at) > ARRIVAL_ERROR_MS);
        let first = || of_follower.or_else(|| has_script.then(now)?).unwrap_or(at);
        let earliest = *reading.wall.get_or_insert_with(first);
        // Either reading of the clock may be almost a millisecond behind.
        let fetch_ms = ctx.clocks.boot_ms() - reading.began_ms + 1;
        let unique = |wall, least_us| work.shared.time_us(wall, least_us, self.batch.len() as u64);
        let (wall, time_us) = match has_script {
            true => reading.clock.choose((earliest, fetch_ms), unique),
            false => (earliest, 0),
        };
        reading.pass_wall = wall;
        let waiting = || reading.effort.waiting(self.batch.len() > 1, self.batch[0].runs_long);
        let setting = Setting {
            wall,
            is_wall_of_follower: reading.is_wall_of_follower,
            time_us,
            fetch_ms,
            seed: self.txn_id.coordinator ^ self.txn_id.number,
            level: ctx.config.map.level(),
            is_blind: reading.is_blind,
            has_notifications: ctx.has_notifications,
            splits_strings: ctx.memory_reports.splits_strings,
            allowance: Allowance::Step,
            bucket_count: ctx.config.map.bucket_count(),
            waiting: (has_script && !reading.is_short).then(waiting),
        };
        let workspace =
            Workspace::new(setting, ctx.hold_policy.clone(), mem::take(&mut reading.known));
        let member = |it: &Queued| Member {
            command: it.task.command.clone(),
            listings: it.listings.clone(),
            answers: reading.answers.clone(),
        };
        (self.batch.iter().map(|it| member(it)).collect(), workspace)
    }

    /// Adds the time of a pass or a wait to the deadlines: scripts have a time limit of their own.
    pub(super) fn count_pass_time(&mut self, work: &mut Work<'_>) {
        let now = work.ctx.ticks;
        let ticks = now - mem::replace(&mut self.reading.evaluating_since, now);
        self.reading.evaluated_ticks += ticks;
        self.batch.iter_mut().for_each(|command| command.task.deadline += ticks);
        self.made_progress(work);
    }

    pub(super) fn evaluated(&mut self, mut pass: Evaluation, known: Known, work: &mut Work<'_>) {
        if let Some(wait) = pass.wait.take().filter(|_| !pass.is_cancelled) {
            return self.take_wait(*wait, known, work);
        }
        self.reading.known = known;
        self.count_pass_time(work);
        // The batch may have been cut while a script waited that was then cancelled.
        if pass.results.len() > self.batch.len() {
            return self.evaluate(work);
        }
        self.cut(pass.results.len(), work);
        if pass.is_cancelled {
            let (command, result) = self.batch.pop().zip(pass.results.pop()).expect("it has run");
            work.queues.answer(command, result.reply, work.ctx);
            return self.give_back(false, work);
        }
        if pass.is_exceeded && pass.has_failed && self.batch.len() > 1 {
            self.cut(self.batch.len() - 1, work);
            return self.evaluate(work);
        } else if pass.is_exceeded {
            return self.refuse(TaskOutcome::Large, work);
        }
        let Some(first) = pass.questions.iter().map(|(position, _)| *position).min() else {
            if pass.has_failed && self.has_guests() {
                // The limit may be one of transactions only.
                self.dismiss_guests(SHORT_RUN);
                return self.give_back(false, work);
            }
            if let (true, Reply::Error(text)) = (pass.lacks_level, &pass.results[0].reply) {
                // As the script's own reply, this `TRYAGAIN` would not stop its pipeline.
                return self.fail(&TaskOutcome::failed(ErrorKind::Unavailable, &**text), work);
            }
            if !self.finds_room(&pass, work) {
                return self.give_back(false, work);
            }
            self.evaluation = Some(pass);
            return self.conclude(work);
        };
        if work.ctx.has_stalled && self.meets_outage(&pass.questions, work.ctx) {
            return self.give_back(false, work);
        }
        if let Some(position) = self.first_stranger(&pass.questions, work.ctx) {
            return self.evaluate_apart(position, Some(Note::StaysHome), work);
        }
        // A listing would miss the writes of the commands before it.
        let listing = pass.questions.iter().find(|(_, it)| matches!(it, Question::Listing(_)));
        if let Some(&(position @ 1.., _)) = listing {
            // More such scripts may follow, and each would have the rest executed in vain.
            let client = self.batch[position].client();
            let rest = self.batch[position..].iter_mut().filter(|it| it.client() == client);
            rest.for_each(|command| command.dismiss(WHOLE_RUN));
            self.cut(position, work);
            return self.evaluate(work);
        }
        (self.reading.guesses, self.reading.is_time_told) =
            (self.reading.guesses + 1, pass.told_us != 0);
        let calls = |it: &Question| if let Question::Probe(_, all) = it { all.len() } else { 1 };
        self.reading.effort.count_guess(pass.questions.iter().map(|it| calls(&it.1)).sum());
        if self.reading.guesses >= GUESSES_MAX && self.batch.len() > 1 {
            self.cut(first.max(1), work);
            return self.evaluate(work);
        }
        if self.reading.guesses >= GUESSES_MAX
            && self.reading.is_short
            && self.batch[0].task.command.has_script()
        {
            return self.leave_core(Note::NeedsThread, work);
        }
        if let Some(calls) = due_calls(&pass.questions) {
            return self.ask_node(calls, work);
        }
        if let Err(refusal) = self.ask_questions(&mut pass.questions, &[], work) {
            return self.refuse(refusal, work);
        }
        self.evaluation = Some(pass).filter(|pass| pass.is_guess);
        self.end_stage_if_answered(work);
    }

    /// Whether a command in connection order asks for a shard that is down. Its queue then refuses
    /// it, as if it had declared a key there.
    #[cold]
    pub(super) fn meets_outage(&mut self, questions: &[(usize, Question)], ctx: &Context) -> bool {
        let (is_down, mut has_met) = (|&group: &GroupId| outages::is_down(ctx, group), false);
        for (position, question) in questions {
            let down = match question {
                Question::Key(key, _) | Question::Probe(key, _) => {
                    Some(ctx.config.map.group_of_key(key)).filter(is_down)
                }
                Question::Node(_) => None,
                Question::Listing(command) => {
                    ctx.config.map.groups_of_database(command.view().database()).find(is_down)
                }
            };
            let command = &mut self.batch[*position];
            if let Some(group) = down.filter(|_| command.task.origin.is_ordered()) {
                command.add_group(group);
                has_met = true;
            }
        }
        has_met
    }

    /// Returns the commands from this position on to the queue.
    pub(super) fn cut(&mut self, position: usize, work: &mut Work<'_>) {
        let mut rest = self.batch.split_off(position);
        rest.iter_mut().for_each(|command| command.is_begun = false);
        work.queues.put_back(self.queue, rest);
    }

    /// Leaves the questions that are keys in their list. With an error, nothing was asked.
    pub(super) fn ask_questions(
        &mut self,
        questions: &mut Vec<(usize, Question)>,
        ahead: &[(Box<[u8]>, Need)],
        work: &mut Work<'_>,
    ) -> Result<(), TaskOutcome> {
        let (map, mut plan, mut probes) =
            (work.ctx.config.map.clone(), Plan::default(), Vec::new());
        for (_, question) in questions.iter_mut().filter(|it| self.reading.is_probed_out(&it.1)) {
            if let Question::Probe(key, _) = question {
                *question = Question::Key(mem::take(key), Need::Whole);
            }
        }
        plan.add_expected(ahead, work.ctx);
        let others: Vec<_> =
            questions.extract_if(.., |(_, it)| !matches!(it, Question::Key(..))).collect();
        for (position, question) in &*questions {
            let Question::Key(key, need) = question else { continue };
            self.batch[*position].add_group(map.group_of_key(key));
            plan.add(key, *need);
        }
        // A pass begins further commands of its batch until half of this is used.
        if self.reading.known.len() + plan.len() > 2 * StepLimits::current().keys {
            return Err(TaskOutcome::Large);
        }
        for (_, question) in others {
            match question {
                Question::Listing(command) => return Ok(self.list(command, work)?),
                // The fetch may bring another version.
                Question::Probe(key, commands) if !plan.has(&key) => {
                    let bytes = commands.iter().map(|it| 4 + it.payload().len()).sum::<usize>();
                    if bytes > effective(COMMAND_BYTES_MAX) {
                        return Err(TaskOutcome::Large);
                    }
                    probes.push((key, commands));
                }
                _ => {}
            }
        }
        self.stage = Stage::Fetching;
        let dice = (self.reading.pass_wall, self.txn_id.number << 32);
        for (key, commands) in probes {
            let probe = two_phase::probe(&key, self.reading.known[&key].version, dice, &commands);
            self.ask(Ask::Probe { key, commands }, probe, work);
        }
        plan.into_shards(&map).into_iter().for_each(|shard| self.fetch(shard, work));
        Ok(())
    }

    /// Reads the whole keyspace for the next attempt at the first command. That waits for all
    /// locks, so it keeps none.
    pub(super) fn list(&mut self, command: Command, work: &mut Work<'_>) -> Result<(), Reply> {
        if self.batch[0].listings.len() >= LISTINGS_MAX {
            return Err(Reply::Error(format!(
                "ERR not executed: a script or transaction may read the keyspace {LISTINGS_MAX} \
                 times; use fewer patterns in KEYS and SCAN, or split it"
            )));
        }
        self.release(work);
        self.list_guarded(command, work);
        Ok(())
    }

    pub(super) fn take_listing(
        &mut self,
        command: Command,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        if outcome.is_transient() {
            self.extend_guarded(work);
        }
        let no_error = |reply| if let Reply::Error(_) = reply { Err(reply) } else { Ok(reply) };
        let reply = outcome.parse(no_error).map_err(Failure::Refused)?;
        let listings = self.batch[0].listings.iter().map(|it| &it.reply).chain([&reply]);
        let bytes_max = effective(REPLY_BYTES_MAX);
        let bytes: usize = listings.map(|it| it.bytes_up_to(bytes_max + 1)).sum();
        if self.window.is_none() && bytes > bytes_max {
            work.shared.jobs.push(Job { id: 0, work: JobWork::Free(None, reply) });
            return Err(Failure::Refused(TaskOutcome::Large));
        }
        work.queues.add_listing(&mut self.batch[0], Listing::new(command, reply));
        // That is progress, and the number of listings is limited.
        self.batch.iter_mut().for_each(|command| command.is_begun = false);
        self.made_progress(work);
        Ok(())
    }
}
