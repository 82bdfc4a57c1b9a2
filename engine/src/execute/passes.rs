//! A *pass* executes the commands of a batch in order, on fresh copies of what has been fetched.
//!
//! Where it needs something unknown it has a *question*. It either `waits` for the answer, or
//! *guesses* that this is empty and goes on, so that the coordinator can ask many at once.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use crate::command::encoding::{CommandView, Op};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::events::EventList;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::change::Change;
use crate::execute::copies::{Copies, KeyMap};
use crate::execute::holds;
use crate::execute::listings::{Listing, Scans};
use crate::execute::lookalikes::Lookalikes;
use crate::execute::lookups::KeyLookups;
use crate::execute::notes::Notes;
use crate::execute::questions::{NodeAnswers, NodeCall, Question, Wait};
use crate::execute::read_ahead::ReadAhead;
use crate::execute::script_calls::Running;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::execute::workspace::{BYTES_MAX, Known, ScriptRunner, Workspace};
use crate::planted::{Bug, planted};
use crate::store::{Collection, stable_hash};
use crate::{Publication, Reply};

/// Bytes of copies and replies from which a pass begins no further command.
pub(super) const FULL_BYTES: usize = 4 << 20;
/// The same for work, in elements that are looked at. Replicas apply the edits in one turn.
const FULL_WORK: u64 = 200_000;

/// A command of a batch.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) command: Command,
    pub(crate) listings: Vec<Arc<Listing>>,
    pub(crate) answers: Option<Arc<NodeAnswers>>,
}

/// The state of a pass, beside its copies.
#[derive(Debug, Default)]
pub(super) struct Pass {
    /// The position in the batch of the command that runs.
    pub(super) position: usize,
    pub(super) questions: Vec<(usize, Question)>,
    pub(super) remote: BTreeMap<Box<[u8]>, RemoteCalls>,
    /// Those among them whose replies were guessed.
    pub(super) unanswered_calls: usize,
    /// See [`Evaluation::wait`].
    pub(super) wait: Option<Box<Wait>>,
    pub(super) is_interrupted: bool,
    pub(super) progress: Progress,
    pub(super) read_ahead: ReadAhead,
    pub(super) lookalikes: Lookalikes,
    /// In a large command, the memory of what was fetched since the pass began.
    pub(super) awaited_bytes: usize,
    /// See [`Evaluation::told_us`].
    pub(super) told_us: u64,
    pub(super) scans: Scans,
    /// The calls among the questions.
    pub(super) node_calls: BTreeSet<NodeCall>,
    /// The position in its transaction of the script that runs.
    pub(super) step: usize,
    /// The messages of the command that runs, each with that position.
    pub(super) publications: Vec<(usize, Publication)>,
    /// Bytes of all messages and questions, and of the calls without an answer.
    pub(super) bytes: usize,
    /// Bytes of the replies that the running transaction has so far.
    pub(super) reply_bytes: usize,
    pub(super) is_cancelled: bool,
    /// The first limit that the running command has met. It writes nothing, and ends the pass.
    pub(super) refusal: Option<Reply>,
    /// See [`Evaluation::needs_memory`].
    pub(super) needs_memory: bool,
    /// See [`Evaluation::lacks_level`].
    pub(super) lacks_level: bool,
    /// See [`Evaluation::needs_round`].
    pub(super) needs_round: bool,
    /// It does not count even if the keys in its questions are missing: it has left out a write on
    /// one of them, has listed a key that it takes for missing, or has taken one for another.
    pub(super) is_void: bool,
    /// A watched key has changed.
    is_watch_broken: bool,
    /// `None` unless somebody needs them.
    notes: Option<Notes>,
    /// The parts that change the holds of buckets, in their order.
    holds: Vec<Command>,
    /// See [`Evaluation::script_reads`].
    script_reads: BTreeMap<usize, KeyMap<()>>,
}

/// Tells a pass that gets on from one that runs in circles.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) calls: usize,
    pub(super) calls_at_last_key: usize,
    /// Calls that a leader or the node has answered.
    pub(super) answered_calls: usize,
    /// Keys and such calls, and how many there were without a guess.
    pub(super) used: usize,
    pub(super) used_before_guess: usize,
    /// Its keys are not all of one confirmed snapshot.
    pub(super) is_mixed: bool,
    snapshot: Option<usize>,
}

impl Progress {
    #[inline]
    pub(super) fn note_snapshot(&mut self, number: Option<usize>) {
        self.is_mixed |= number.is_none_or(|it| *self.snapshot.get_or_insert(it) != it);
    }
}

/// The commands of one pass on one remote collection.
#[derive(Debug, Default)]
pub(super) struct RemoteCalls {
    pub(super) commands: Vec<Command>,
    /// The position in the batch of the command that made the first call without an answer.
    pub(super) unanswered_from: Option<usize>,
}

/// What a command answers and publishes once its batch is committed.
#[derive(Debug, PartialEq)]
pub(crate) struct Executed {
    pub(crate) reply: Reply,
    pub(crate) publications: Vec<(usize, Publication)>,
}

/// The result of a pass. Without questions, it is valid if the touched keys are still as they were
/// fetched.
#[derive(Debug)]
pub(crate) struct Evaluation {
    /// For the first commands of the batch, and at least one. The batch ends with them.
    pub(crate) results: Vec<Executed>,
    /// At most one for each key, and then notes and holds. The error is the reply to the client.
    pub(crate) changes: Result<Vec<Change>, Reply>,
    /// In the order of their first use.
    pub(crate) touched: Vec<Box<[u8]>>,
    /// Each with the position of the command that has raised it.
    pub(crate) questions: Vec<(usize, Question)>,
    /// The pass has ended here. Nothing else of it counts.
    pub(crate) wait: Option<Box<Wait>>,
    /// The last command has failed only because it was [interrupted](Workspace::interrupt).
    pub(crate) is_interrupted: bool,
    /// The last reply to `TIME`, in microseconds; 0 if no script has asked.
    pub(crate) told_us: u64,
    /// All questions are keys, and the pass counts if they turn out to be missing.
    pub(crate) is_guess: bool,
    /// The replies hold even if the keys were never all as fetched at the same time.
    pub(crate) is_certain: bool,
    /// The last command has met a limit, and has written nothing.
    pub(crate) has_failed: bool,
    /// That limit, or the error in `changes`, is a step, or the memory of a large command.
    pub(crate) is_exceeded: bool,
    /// That limit is the feature level, so the command will succeed later.
    pub(crate) lacks_level: bool,
    /// The last command was cancelled. Its reply is final, and nothing else counts.
    pub(crate) is_cancelled: bool,
    /// Redis would refuse one of the commands at `maxmemory`. Otherwise a full node takes their
    /// changes, even those that add memory.
    pub(crate) needs_memory: bool,
    /// It depends on the exact time of a shard that was read on a follower without a round.
    pub(crate) needs_round: bool,
    pub(crate) lookups: KeyLookups,
    /// The keys that scripts have read, by the positions of the commands that ask for them.
    pub(crate) script_reads: BTreeMap<usize, KeyMap<()>>,
}

impl Evaluation {
    /// The result of one command that changes nothing, whatever its keys hold.
    pub(crate) fn of_reply(reply: Reply) -> Self {
        Self::of_results(vec![Executed { reply, publications: Vec::new() }])
    }

    /// Results that are final, and leave nothing to commit.
    pub(crate) fn of_results(results: Vec<Executed>) -> Self {
        Self {
            results,
            changes: Ok(Vec::new()),
            touched: Vec::new(),
            questions: Vec::new(),
            wait: None,
            is_interrupted: false,
            told_us: 0,
            is_guess: false,
            is_certain: true,
            has_failed: false,
            is_exceeded: false,
            lacks_level: false,
            is_cancelled: false,
            needs_memory: false,
            needs_round: false,
            lookups: KeyLookups::default(),
            script_reads: BTreeMap::new(),
        }
    }
}

impl Pass {
    /// Takes the encoded events of a command.
    pub(super) fn note(&mut self, events: &[u8]) {
        self.bytes += self.notes.as_mut().map_or(0, |notes| notes.add(events));
    }

    pub(super) fn add_holds(&mut self, parts: impl IntoIterator<Item = Command>) {
        for part in parts {
            self.bytes += part.payload().len();
            self.holds.push(part);
        }
    }

    /// Takes a command that a script calls.
    pub(super) fn note_call(&mut self, call: &CommandView<'_>) {
        if let Some(keys) = self.script_reads.get_mut(&self.position).filter(|_| !call.may_write())
        {
            keys.extend(call.keys().map(|key| (key.into(), ())));
        }
    }

    pub(super) const fn has_unanswered_calls(&self) -> bool {
        self.unanswered_calls > 0
    }
}

impl Workspace {
    /// Makes a pass, and gives back what was fetched. No further command begins once `is_late`.
    pub(crate) fn evaluate(
        mut self,
        batch: &[Member],
        run: &mut ScriptRunner<'_>,
        is_late: &mut dyn FnMut() -> bool,
    ) -> (Evaluation, Known) {
        let (mut results, mut has_failed) = self.execute_batch(batch, run, is_late);
        // Nothing is ever undone: the batch is cut before a command that must write nothing.
        while has_failed && results.len() > 1 && !self.has_questions() && !self.pass.is_cancelled {
            let (source, script) = (self.source, self.script);
            self = Self { source, script, ..Self::new(self.setting, self.hold_policy, self.known) };
            (results, has_failed) =
                self.execute_batch(&batch[..results.len() - 1], run, &mut || false);
        }
        has_failed &= !(planted(Bug::AbortedPassCounts) && self.budget.is_exceeded());
        let is_guess = !has_failed
            && !self.pass.is_void
            && !self.pass.has_unanswered_calls()
            && self.pass.questions.iter().all(|(_, question)| match question {
                // A carried expiry is translated by the clocks of its shard.
                Question::Key(key, _) => {
                    !self.known.contains_key(key) && self.copies.expiry_source(key).is_none()
                }
                Question::Probe(..) | Question::Listing(_) | Question::Node(_) => false,
            });
        // Real values may keep a script within the limits that its guesses have exceeded.
        let has_many_keys =
            self.room_bytes().is_none() && self.copies.key_count() > StepLimits::current().keys;
        let is_excused = self.setting.waiting.is_some() && self.has_questions() && !has_many_keys;
        let gets_expiry = |key| self.copies.expiry_source(key).is_some();
        let needs_round = self.pass.needs_round
            || self.known.iter().any(|(key, found)| found.is_from_follower && gets_expiry(key));
        let copies = mem::replace(&mut self.copies, Copies::new(0));
        let (touched, changes) = if has_failed || (self.has_questions() && !is_guess) {
            (copies.into_keys(), Ok(Vec::new()))
        } else {
            let (keys, mut changes) =
                copies.into_changes(self.setting.bucket_count, self.room_bytes().is_none());
            if let Some(notes) = self.pass.notes.take() {
                let was_missing = |key: &[u8]| self.known.get(key).is_none_or(|it| it.version <= 0);
                notes.append_to(&mut changes, self.setting.is_blind, was_missing);
            }
            changes.extend(self.pass.holds.drain(..).map(Change::Command));
            (keys, self.check_changes(&changes).map(|()| changes))
        };
        let is_exceeded = (has_failed || changes.is_err()) && self.budget.is_exceeded();
        let (is_guess, is_exceeded) = (is_guess && !is_exceeded, is_exceeded && !is_excused);
        let Pass { mut questions, remote, is_cancelled, is_watch_broken, needs_memory, .. } =
            self.pass;
        questions.extend(remote.into_iter().filter_map(|(key, calls)| {
            Some((calls.unanswered_from?, Question::Probe(key, calls.commands)))
        }));
        // `WATCH` needs each version on its own. An earlier command of a batch may have changed it.
        let is_certain =
            (is_watch_broken || batch[0].command.op() == Op::Version) && results.len() == 1;
        let lookups = self.executor.lookups;
        let evaluation = Evaluation {
            results,
            changes,
            touched,
            questions,
            wait: self.pass.wait,
            is_interrupted: self.pass.is_interrupted,
            told_us: self.pass.told_us,
            is_guess,
            is_certain,
            has_failed,
            is_exceeded,
            lacks_level: self.pass.lacks_level,
            is_cancelled,
            needs_memory,
            needs_round,
            lookups,
            script_reads: self.pass.script_reads,
        };
        (evaluation, self.known)
    }

    /// Before anything is encoded: a renamed collection may have any size.
    fn check_changes(&self, changes: &[Change]) -> Result<(), Reply> {
        if self.room_bytes().is_some() {
            return Ok(());
        }
        let whole = changes.iter().filter_map(Change::whole);
        let sizes = whole.clone().map(Collection::packed_bytes);
        if whole.map(Collection::len).sum::<usize>() > StepLimits::current().searched
            || sizes.clone().any(|bytes| bytes > effective(COMMAND_BYTES_MAX))
            || sizes.sum::<usize>() > effective(BYTES_MAX)
        {
            return Err(self.budget.exceeds_step().into());
        }
        Ok(())
    }

    pub(super) const fn has_questions(&self) -> bool {
        !self.pass.questions.is_empty()
            || self.pass.has_unanswered_calls()
            || self.pass.wait.is_some()
    }

    /// Returns the results, and whether the last command has failed, so that it must write nothing.
    fn execute_batch(
        &mut self,
        batch: &[Member],
        run: &mut ScriptRunner<'_>,
        is_late: &mut dyn FnMut() -> bool,
    ) -> (Vec<Executed>, bool) {
        let (mut results, mut reply_bytes, mut work) = (Vec::with_capacity(batch.len()), 0, 0);
        self.copies.reserve(self.known.len());
        let has_writer = || batch.iter().any(|it| it.command.writer() != 0);
        if self.setting.has_notifications || has_writer() {
            self.pass.notes = Some(Notes::default());
            self.executor.events = EventList::recording();
        }
        for (position, member) in batch.iter().enumerate() {
            let is_full = self.copies.bytes() + self.pass.bytes + reply_bytes >= FULL_BYTES;
            // A further command is to have most of the keys that a step allows.
            let is_full = is_full || self.copies.key_count() > StepLimits::current().keys / 2;
            if position > 0 && (is_full || work >= FULL_WORK || is_late()) {
                break;
            }
            self.pass.position = position;
            if let Some(notes) = &mut self.pass.notes {
                notes.writer = member.command.writer();
            }
            if member.command.reports_reads() {
                self.pass.script_reads.insert(position, KeyMap::default());
            }
            let seed = stable_hash(&(position as u64).to_le_bytes(), self.setting.seed);
            self.budget = WorkBudget::of(self.setting.allowance, seed);
            let answers = self.script.answers.take().or_else(|| member.answers.clone());
            self.script = Running::new(seed, member.listings.clone(), answers);
            let needed_memory = self.pass.needs_memory;
            let vanished = (!member.listings.is_empty()).then(|| self.touch_vanished());
            let result = self.execute_command(&member.command.view(), run);
            if let Some(count) = vanished {
                self.check_vanished(count);
            }
            self.pass.needs_memory &= needed_memory || !member.command.is_move();
            let publications = mem::take(&mut self.pass.publications);
            match result {
                Ok(reply) => {
                    reply_bytes += reply.bytes_up_to(FULL_BYTES);
                    work += self.budget.work();
                    results.push(Executed { reply, publications });
                }
                Err(reply) => {
                    results.push(Executed { reply, publications: Vec::new() });
                    return (results, true);
                }
            }
        }
        (results, false)
    }

    fn execute_command(
        &mut self,
        view: &CommandView<'_>,
        run: &mut ScriptRunner<'_>,
    ) -> Result<Reply, Reply> {
        if !self.watches_hold(view) {
            self.pass.is_watch_broken = true;
            return Ok(Reply::Null);
        }
        let mut replies = Vec::new();
        self.pass.reply_bytes = 0;
        for step in view.steps().filter(|step| step.op != Op::Unchanged) {
            let result = match step.op {
                Op::Script => {
                    self.script.begin(&step);
                    self.pass.step = replies.len();
                    let script = step.script();
                    if self.can_wait() {
                        self.pass.read_ahead.add(script.args.iter().copied());
                    }
                    run(script, self).inspect(|reply| self.end_script(reply))
                }
                Op::Version => Ok(self.watch(&step)),
                Op::FixedReply => Ok(step.fixed_reply()),
                Op::List => {
                    let listed = step.listing().and_then(|read| self.list(&read));
                    listed.map_err(|limit| self.refuse(limit.into()))
                }
                _ => {
                    self.pass.needs_memory |= step.adds_memory();
                    let reply = self.execute(&step);
                    if step.has_hold_tag() {
                        self.pass.add_holds(holds::parts(&step, &reply));
                    }
                    Ok(reply)
                }
            };
            self.check_size()?;
            // A script may have returned a reply for which a core has no time.
            if step.op == Op::Script
                && self.setting.allowance == Allowance::Step
                && result.as_ref().is_ok_and(is_above_step)
            {
                return Err(self.budget.exceeds_step().into());
            }
            let is_caught = planted(Bug::LimitCaughtByPcall) && step.op == Op::Script;
            let reply = match self.pass.refusal.take().filter(|_| !is_caught) {
                Some(Reply::Error(text)) if matches!(view.op, Op::Exec | Op::Script) => {
                    Err(Reply::Error(format!("{text}; nothing was written")))
                }
                Some(refusal) => Err(refusal),
                None => result,
            }?;
            if view.op != Op::Exec {
                return Ok(reply);
            }
            self.pass.reply_bytes += reply.bytes();
            if self.pass.reply_bytes > effective(REPLY_BYTES_MAX) && self.room_bytes().is_none() {
                return Err(self.budget.exceeds_step().into());
            }
            replies.push(reply);
        }
        Ok(Reply::Array(replies))
    }
}

fn is_above_step(reply: &Reply) -> bool {
    reply.bytes_up_to(effective(REPLY_BYTES_MAX) + 1) > effective(REPLY_BYTES_MAX)
}

pub(crate) fn too_long_to_save() -> Reply {
    Reply::Error(format!(
        "ERR the transaction would answer with more than the {COMMAND_BYTES_MAX} bytes that a \
         session saves, and was not executed; ask for fewer values at once"
    ))
}
