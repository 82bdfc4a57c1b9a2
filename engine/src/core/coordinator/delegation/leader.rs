//! The core that executes delegations. Their commands are guests of its queues: whatever
//! dismisses a guest returns it to its sender.

use coracle_raft::GroupId;

use crate::Reply;
use crate::command::Command;
use crate::command::delegation::{Delegation, receipt};
use crate::command::step::Size;
use crate::core::Core;
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::batching::names;
use crate::core::coordinator::delegation::answer;
use crate::core::coordinator::delegation::open::{Open, Progress};
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::script_notes::Note;
use crate::execute::passes::Executed;
use crate::execute::questions::Question;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome};
use crate::sorted::SortedSet;

/// Ticks for which commands wait here, in a queue or for locks. Behind a long script their
/// deadlines would end, which their own coordinator can renew.
const PATIENCE_TICKS: u64 = 20;

impl Core {
    /// Takes a delegation for a shard that this core leads, or one of a sibling.
    pub(in crate::core) fn take_delegation(&mut self, group: GroupId, task: &Task) {
        let (ctx, coordinator, view) = (&mut self.ctx, &mut self.coordinator, task.command.view());
        let Some(Delegation { users_version, is_for_sibling, commands, texts }) =
            Delegation::parse(&view)
        else {
            return ctx.answer(task, Reply::error("ERR malformed command"));
        };
        let delegations = &mut coordinator.shared.delegations;
        delegations.add_texts(&texts);
        delegations.last_id += 1;
        let id = delegations.last_id;
        // A right that the sender knows to be revoked must not be used here.
        let knows_users = coordinator.shared.users_version >= users_version;
        let is_ready = coordinator.has_room_for_guests(ctx);
        let is_run = commands.len() > 1 && !commands.iter().all(Command::is_transaction);
        let queued = |mut command: Command| {
            command.measure();
            let fits = command.size() == Size::Small && (knows_users || !command.has_script());
            let names = names(&command, is_run, ctx);
            let task = Task {
                follows: task.follows,
                ..Task::new(Origin::Delegated(id), command, task.at, ctx.deadline())
            };
            let mut queued = Queued::new(task, names, ctx);
            (queued.is_guest, queued.is_from_sibling) = (true, is_for_sibling);
            (is_ready && fits && (is_for_sibling || queued.is_only_in(group))).then_some(queued)
        };
        let commands: Vec<_> = commands.into_iter().map_while(queued).collect();
        if commands.is_empty() {
            return ctx.answer(task, Reply::Bulk(answer::begin(None)));
        }
        let queues = &mut coordinator.queues;
        let queue = queues.find(&commands[0].names).unwrap_or_else(|| queues.new_id());
        let open = Open {
            origin: task.origin,
            receipt: view.forward_tag().map(|tag| (view.slot, tag)),
            group,
            queue,
            arrived_at: ctx.ticks,
            left: commands.len(),
            answer: Vec::new(),
            progress: Progress::NotExecuted(None),
        };
        coordinator.shared.delegations.open.insert(id, open);
        commands.into_iter().for_each(|command| queues.push(queue, command));
    }

    /// A command of a delegation has this outcome, or is dismissed. The last one ends it.
    pub(in crate::core) fn delegated_ended(&mut self, id: u64, outcome: Option<&TaskOutcome>) {
        let delegations = &mut self.coordinator.shared.delegations;
        let open = delegations.get(id);
        match outcome {
            None => {}
            Some(TaskOutcome::Done(_)) => open.progress = Progress::Executed,
            // A guest is never refused, but the outcome of its entry may be unknown.
            Some(unknown @ TaskOutcome::Unknown(_)) => {
                open.progress = Progress::Unknown(unknown.clone());
            }
            Some(_) => {
                let why = "its leader does not know the result";
                open.progress = Progress::Unknown(TaskOutcome::unknown(why));
            }
        }
        open.left -= 1;
        if open.left == 0 {
            let open = delegations.open.remove(&id).expect("it was just seen");
            let outcome = match open.progress {
                Progress::NotExecuted(note) => Reply::Bulk(answer::begin(note)).into(),
                Progress::Executed => Reply::Bulk(open.answer).into(),
                Progress::Unknown(outcome) => outcome,
            };
            self.ctx.out.reply(open.origin, outcome);
        }
    }

    /// Returns the commands that have waited for too long.
    pub(in crate::core::coordinator) fn tick_delegations(&mut self) {
        let (coordinator, mut overdue) = (&mut self.coordinator, SortedSet::new());
        for (&id, open) in &coordinator.shared.delegations.open {
            if open.arrived_at + PATIENCE_TICKS < self.ctx.ticks {
                coordinator.queues.dismiss_delegation(open.queue, id);
                overdue.insert(id);
            }
        }
        self.return_evicted();
        if overdue.is_empty() {
            return;
        }
        // An attempt whose request is refused dismisses its guests. A sibling has no deadline.
        let late = |attempt: &Attempt| {
            let is_late = attempt.delegations().iter().any(|id| overdue.contains(id));
            let group = attempt.delegated_shard().filter(|&it| self.ctx.groups.contains(it))?;
            is_late.then_some((attempt.id, group))
        };
        let late: SortedSet<_> =
            self.coordinator.attempts.values().filter_map(|it| late(it)).collect();
        for &(attempt, group) in late.iter() {
            self.return_held(group, |group| group.take_held_requests(attempt));
        }
    }
}

impl Attempt {
    /// The shard that the delegated commands in the batch must stay in.
    pub(in crate::core::coordinator) fn delegated_shard(&self) -> Option<GroupId> {
        let first = &self.batch[self.first_delegated()?];
        (!first.is_from_sibling).then(|| first.groups[0])
    }

    fn first_delegated(&self) -> Option<usize> {
        self.batch.iter().position(|command| command.delegation().is_some())
    }

    /// Before the first read: cuts the batch so that delegated commands run on no thread, and those
    /// for a leader end in one of its entries. Returns whether the attempt goes on.
    pub(in crate::core::coordinator) fn suit_delegations(&mut self, work: &mut Work<'_>) -> bool {
        if self.first_delegated().is_none() {
            return true;
        }
        let (ctx, shard) = (&*work.ctx, self.delegated_shard());
        if let Some(group) = shard {
            let knowledge = ctx.groups.get(group).and_then(|it| it.knowledge(&ctx.clocks));
            let knowledge = knowledge.filter(|it| it.term().is_some());
            let Some(knowledge) =
                knowledge.filter(|_| self.locks.iter().all(|it| it.group == group))
            else {
                return self.cut_apart(0, None, work);
            };
            self.reading.own.bind(group, knowledge);
        }
        let is_outside = |it: &Queued| shard.is_some_and(|group| !it.is_only_in(group));
        let needs_thread = |it: &Queued| work.shared.needs_thread(it, ctx);
        let stranger = self.batch.iter().position(|it| is_outside(it) || needs_thread(it));
        stranger.is_none_or(|position| self.cut_apart(position, Some(Note::NeedsThread), work))
    }

    /// The first command that asks for something that no batch with the delegated ones gets.
    pub(in crate::core::coordinator) fn first_stranger(
        &self,
        questions: &[(usize, Question)],
        ctx: &Context,
    ) -> Option<usize> {
        self.first_delegated()?;
        let shard = self.delegated_shard();
        let is_outside = |question: &Question| match (question, shard) {
            (Question::Listing(_), _) | (Question::Probe(..), Some(_)) => true,
            (_, None) => false,
            (Question::Key(key, _), Some(group)) => ctx.config.map.group_of_key(key) != group,
            // Subscribers are counted in the whole cluster, but `INFO` is about the node.
            (Question::Node(call), _) => *call[0] == *b"info",
        };
        questions.iter().filter(|(_, it)| is_outside(it)).map(|(position, _)| *position).min()
    }

    /// As [`Attempt::cut_apart`], and makes the next pass if the attempt goes on.
    pub(in crate::core::coordinator) fn evaluate_apart(
        &mut self,
        position: usize,
        note: Option<Note>,
        work: &mut Work<'_>,
    ) {
        if self.cut_apart(position, note, work) {
            self.evaluate(work);
        }
    }

    /// Leaves either the command at `position` or all delegated ones out of the batch. If it is the
    /// first and delegated, it goes back with the `note`, and the attempt is over: then `false`.
    fn cut_apart(&mut self, position: usize, note: Option<Note>, work: &mut Work<'_>) -> bool {
        let end = position.max(self.first_delegated().expect("the batch has one"));
        if let (0, Some(id)) = (end, self.batch[0].delegation()) {
            work.shared.delegations.get(id).progress = Progress::NotExecuted(note);
            self.batch[0].dismiss(1);
            self.give_back(false, work);
            return false;
        }
        self.cut(end, work);
        true
    }

    /// Encodes the answers by the pass that counts. Returns `false` if one is too long, and the
    /// attempt has gone on without it.
    pub(in crate::core::coordinator) fn answer_delegations(&mut self, work: &mut Work<'_>) -> bool {
        for id in self.delegations().iter() {
            let note = self.is_contended(*id, work).then_some(Note::Contended);
            work.shared.delegations.get(*id).answer = answer::begin(note);
        }
        let results = &self.evaluation.as_ref().expect("a pass counts").results;
        for (position, (command, result)) in self.batch.iter().zip(results).enumerate() {
            let Some(id) = command.delegation() else { continue };
            let answer = &mut work.shared.delegations.get(id).answer;
            if answer.len() + answer::bytes(result) > answer::BYTES_MAX {
                self.evaluate_apart(position, Some(Note::StaysHome), work);
                return false;
            }
            answer::append(result, answer);
        }
        true
    }

    /// Whether the sender of a delegation is a sibling that would have rivals on its own.
    fn is_contended(&self, id: u64, work: &mut Work<'_>) -> bool {
        if self.delegated_shard().is_some() {
            return false;
        }
        let (all, queue) = (&work.shared.delegations, &*work.queues.get(self.queue));
        let (group, sender) = (all.open[&id].group, all.sender(id));
        if !queue.lock_set.is_empty() {
            return queue.lock_set.keys().any(|key| work.ctx.config.map.group_of_key(key) == group);
        }
        // The clients of two cores can take turns, and never be in one batch.
        let mut commands = self.batch.iter().chain(queue.commands());
        commands.any(|it| it.delegation().and_then(|it| all.sender(it)) != sender)
    }

    /// The parts that leave those answers as receipts.
    pub(in crate::core::coordinator) fn receipts(&self, work: &mut Work<'_>) -> Vec<Command> {
        let part = |&id: &u64| {
            let Open { receipt: place, answer, .. } = work.shared.delegations.get(id);
            let (mut slot, tag) = (*place)?;
            if planted(Bug::ResolveAsksOneBucket) {
                slot = self.batch[0].task.command.slot();
            }
            Some(match planted(Bug::ReceiptSaysOk) {
                true => receipt(slot, tag, &all_ok(answer)),
                false => receipt(slot, tag, answer),
            })
        };
        self.delegations().iter().filter_map(part).collect()
    }

    fn delegations(&self) -> SortedSet<u64> {
        self.batch.iter().filter_map(|it| it.delegation()).collect()
    }
}

/// Only a planted bug answers this.
fn all_ok(answer: &[u8]) -> Vec<u8> {
    let (mut all, ok) =
        (answer::begin(None), Executed { reply: Reply::OK, publications: Vec::new() });
    answer::decode(answer).iter().flat_map(|it| &it.1).for_each(|_| answer::append(&ok, &mut all));
    all
}
