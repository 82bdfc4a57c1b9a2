//! The attempt that delegates its batch.

use coracle_raft::GroupId;

use crate::command::delegation::Delegation;
use crate::command::step::Size;
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::delegation::answer;
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::script_notes::Note;
use crate::core::coordinator::stages::{Ask, Stage};
use crate::execute::passes::Evaluation;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::{Reply, ShortScripts, Via};

/// Bytes of the commands of one delegation.
const BYTES_MAX: usize = 256 << 10;
/// Scripts whose text goes with it.
const TEXTS_MAX: usize = 4;

/// The core for a shard that gets the first commands of a batch.
struct Target {
    group: GroupId,
    count: usize,
    is_for_sibling: bool,
}

impl Attempt {
    /// Sends the first commands to the leader of their shard, or to a sibling. Returns whether it
    /// has.
    pub(in crate::core::coordinator) fn delegate(
        &mut self,
        scripts: &dyn ShortScripts,
        work: &mut Work<'_>,
    ) -> bool {
        // Independent commands are together to share a commit, so they are not cut up.
        let is_worthwhile = !self.is_independent || self.only_shard().is_some();
        // Once a command is executed, its reply cannot wait for room.
        let is_possible = is_worthwhile && work.ctx.out.room.free_bytes > 0;
        let Some(Target { group, count, is_for_sibling }) =
            is_possible.then(|| self.target(work)).flatten()
        else {
            return false;
        };
        self.cut(count, work);
        let commands: Vec<_> = self.batch.iter().map(|it| it.task.command.clone()).collect();
        let (notes, mut texts) = (&mut work.shared.notes, Vec::new());
        for command in &commands {
            if texts.len() < TEXTS_MAX && notes.take(command, Note::TextWanted, work.ctx) {
                let bodies = command.view().script_bodies();
                let (before, found) = (texts.len(), bodies.filter_map(|it| scripts.text(it)));
                for text in found {
                    if texts.len() < TEXTS_MAX && !texts.contains(&text) {
                        texts.push(text);
                    }
                }
                if texts.len() == before {
                    notes.add(command, stays(is_for_sibling), work.ctx);
                }
            }
        }
        let users_version = work.shared.users_version;
        let texts = texts.iter().map(|text| &**text).collect();
        // All receipts of a sender are in one bucket, where each frees those before it.
        let slot = work.ctx.config.map.first_slot(group);
        self.stage = Stage::Delegating;
        let delegation = Delegation { users_version, is_for_sibling, commands, texts };
        self.ask(Ask::Delegation { is_for_sibling }, delegation.encode(slot), work);
        work.queues.begin_delegation(self.queue, self.id, &self.batch);
        true
    }

    /// Ends an attempt that would conflict with its queue's delegations. Returns whether it has.
    pub(in crate::core::coordinator) fn await_delegations(&mut self, work: &mut Work<'_>) -> bool {
        let queue = work.queues.get(self.queue);
        let waits = !queue.in_flight.is_empty() && queue.delegated_count == 0;
        if waits {
            queue.in_flight.is_draining = true;
            self.cut(0, work);
            self.give_back(false, work);
        }
        waits
    }

    fn target(&self, work: &mut Work<'_>) -> Option<Target> {
        let queue = work.queues.get(self.queue);
        let (is_closed, has_others) = (queue.in_flight.is_closed(), !queue.in_flight.is_empty());
        // A queue to which others delegate passes nothing on.
        let may_pass_on = queue.delegated_count == 0 || planted(Bug::DelegationCircles);
        let locked = queue.lock_set.keys().map(|key| work.ctx.config.map.group_of_key(key));
        let lowest = may_pass_on.then(|| locked.min()).flatten();
        let (ctx, me) = (&*work.ctx, work.ctx.config.addr);
        let led = self.batch[0].groups.first().copied().filter(|&it| is_led_elsewhere(it, ctx));
        let lowest = lowest.filter(|&it| ctx.replica_at(it, me.node) != me);
        if is_closed || led.or(lowest).is_none() {
            return None;
        }
        let mut bytes = 0;
        let mut fits = |it: &Queued| {
            bytes += it.task.command.payload().len();
            bytes <= BYTES_MAX
        };
        let batch = &self.batch[..self.batch.iter().take_while(|it| fits(it)).count()];
        let count = led.map_or(0, |group| {
            let goes = |it: &Queued| {
                it.is_only_in(group) && it.delegation().is_none() && may_delegate(it, false, work)
            };
            batch.iter().take_while(|it| goes(it)).count()
        });
        // To cut the batch would cost its other commands a whole turn.
        if let Some(group) = lowest
            && count < batch.len()
            && batch.iter().all(|it| may_delegate(it, true, work))
        {
            return Some(Target { group, count: batch.len(), is_for_sibling: true });
        }
        // Blind writes are one forwarded entry as they are, but that would wait for the others.
        let is_useful = count > 0 && (has_others || !batch[..count].iter().all(|it| it.is_blind()));
        is_useful.then_some(Target { group: led?, count, is_for_sibling: false })
    }

    /// Takes an outcome that is not unknown.
    pub(in crate::core::coordinator) fn delegation_answered(
        &mut self,
        (group, is_for_sibling): (GroupId, bool),
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) {
        let decoded = match &outcome {
            TaskOutcome::Done(Reply::Bulk(bytes)) => answer::decode(bytes),
            TaskOutcome::Done(Reply::Value(slice)) => answer::decode(slice.bytes()),
            _ => return self.refuse(outcome, work),
        };
        let Some((note, results)) = decoded.filter(|it| it.1.len() <= self.batch.len()) else {
            return self.fail(&TaskOutcome::unknown("the answer of its leader is malformed"), work);
        };
        if results.is_empty() {
            work.ctx.counters.delegations_returned += 1;
            let first = &mut self.batch[0];
            first.is_returned = true;
            let note =
                note.map(|it| if it == Note::StaysHome { stays(is_for_sibling) } else { it });
            note.inspect(|&note| work.shared.notes.add(&first.task.command, note, work.ctx));
            // The next batch may have no room for them, and may wait for long.
            self.batch.iter_mut().for_each(|command| command.is_begun = false);
            self.made_progress(work);
            return self.give_back(false, work);
        }
        work.ctx.counters.commands_delegated += results.len() as u64;
        for result in &results {
            work.ctx.out.room.takes(result.reply.bytes());
        }
        if note == Some(Note::Contended) {
            let is_there = |key: &[u8]| work.ctx.config.map.group_of_key(key) == group;
            work.queues.get(self.queue).renew_lock_set(is_there, work.ctx.ticks);
        }
        if planted(Bug::ReturnedSuffixOvertaken) {
            work.queues.put_last(self.queue, self.batch.split_off(results.len()));
        }
        self.cut(results.len(), work);
        self.evaluation = Some(Evaluation::of_results(results));
        self.succeed(work);
    }
}

/// The note that keeps a script from being delegated.
const fn stays(is_for_sibling: bool) -> Note {
    if is_for_sibling { Note::StaysOnCore } else { Note::StaysHome }
}

fn is_led_elsewhere(group: GroupId, ctx: &Context) -> bool {
    ctx.leader_core(group).is_some_and(|at| at != ctx.config.addr)
}

/// A leader runs the scripts of others only on its core. So a long one stays on its client's node,
/// where `SCRIPT KILL` finds it.
fn may_delegate(queued: &Queued, is_for_sibling: bool, work: &Work<'_>) -> bool {
    let command = &queued.task.command;
    !command.is_tracked()
        && !queued.is_alone
        && !queued.is_returned
        && queued.listings.is_empty()
        && queued.task.via == Via::Plain
        && command.size() == Size::Small
        && !work.shared.needs_thread(queued, work.ctx)
        && !work.shared.notes.has(command, stays(is_for_sibling), work.ctx)
}
