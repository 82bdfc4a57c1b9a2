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
use crate::request::TaskOutcome;
use crate::{FeatureLevel, Reply, ShortScripts, SlotId, Via};

/// Bytes of the commands of one delegation.
const BYTES_MAX: usize = 256 << 10;
/// Scripts whose text goes with it.
const TEXTS_MAX: usize = 4;

impl Attempt {
    /// Sends the first commands to the leader of their shard, if that is another core. Returns
    /// whether it has.
    pub(in crate::core::coordinator) fn delegate(
        &mut self,
        scripts: Option<&(dyn ShortScripts + '_)>,
        work: &mut Work<'_>,
    ) -> bool {
        let (ctx, room) = (&*work.ctx, &work.ctx.out.room);
        // Once a command is executed, its reply cannot wait for room.
        let has_room = room.long_bytes.is_none() || room.free_bytes > 0;
        let is_possible = ctx.config.map.level() >= FeatureLevel::V6 && !self.is_shared && has_room;
        let first = self.batch[0].groups.first().copied();
        let Some(group) = first.filter(|&it| is_possible && is_led_elsewhere(it, ctx)) else {
            return false;
        };
        let mut bytes = 0;
        let goes = |it: &&Queued| {
            bytes += it.task.command.payload().len();
            bytes <= BYTES_MAX && !it.task.command.is_tracked() && may_delegate(it, group, work)
        };
        let count = self.batch.iter().take_while(goes).count();
        // Blind writes are one forwarded entry as they are.
        if self.batch[..count].iter().all(Queued::is_blind) {
            return false;
        }
        self.cut(count, work);
        let commands: Vec<_> = self.batch.iter().map(|it| it.task.command.clone()).collect();
        let (notes, mut texts) = (&mut work.shared.notes, Vec::new());
        for command in &commands {
            if texts.len() < TEXTS_MAX && notes.take(command, Note::TextWanted, work.ctx) {
                let bodies = command.view().script_bodies();
                let (before, found) = (texts.len(), bodies.filter_map(|it| scripts?.text(it)));
                for text in found {
                    if texts.len() < TEXTS_MAX && !texts.contains(&text) {
                        texts.push(text);
                    }
                }
                if texts.len() == before {
                    notes.add(command, Note::StaysHome, work.ctx);
                }
            }
        }
        let users_version = work.shared.users_version.unwrap_or(0);
        let texts = texts.iter().map(|text| &**text).collect();
        // All receipts of a sender are in one bucket, where each frees those before it.
        let slot = SlotId::new(work.ctx.config.map.slots_of(group).start).expect("it is a shard's");
        self.stage = Stage::Delegating;
        self.ask(Ask::Delegation, Delegation { users_version, commands, texts }.encode(slot), work);
        true
    }

    /// Takes an outcome that is not unknown.
    pub(in crate::core::coordinator) fn delegation_answered(
        &mut self,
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
            work.shared.counts.delegations_returned += 1;
            let first = &mut self.batch[0];
            first.is_returned = true;
            note.inspect(|&note| work.shared.notes.add(&first.task.command, note, work.ctx));
            self.made_progress(work);
            return self.give_back(false, work);
        }
        work.shared.counts.commands_delegated += results.len() as u64;
        for result in &results {
            work.ctx.out.room.takes(result.reply.bytes());
        }
        self.cut(results.len(), work);
        self.evaluation = Some(Evaluation::of_results(results));
        self.succeed(work);
    }
}

fn is_led_elsewhere(group: GroupId, ctx: &Context) -> bool {
    ctx.leader_core(group).is_some_and(|at| at != ctx.config.addr)
}

/// A leader runs the scripts of others only on its core. So a long one stays on its client's node,
/// where `SCRIPT KILL` finds it.
fn may_delegate(queued: &Queued, group: GroupId, work: &Work<'_>) -> bool {
    let command = &queued.task.command;
    queued.is_only_in(group)
        && !queued.is_alone
        && !queued.is_returned
        && queued.delegation().is_none()
        && queued.listings.is_empty()
        && queued.task.via == Via::Plain
        && command.size() == Size::Small
        && !work.shared.needs_thread(queued, work.ctx)
        && !work.shared.notes.has(command, Note::StaysHome, work.ctx)
}
