//! The writes of an attempt: one entry on one shard, or two-phase commit.

use std::mem;

use coracle_raft::{GroupId, LogIndex};

use crate::SlotId;
use crate::command::flags::splice;
use crate::command::tiny_limits::effective;
use crate::command::two_phase::{
    self, AGAIN, ALLOWS_OOM, EXTENDS, RECEIPTS, RENAMES, Verdict, Vote, WAITS,
};
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::guard_state::Sequel;
use crate::core::coordinator::plan::ShardKeys;
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::execute::change::Change;
use crate::execute::fetch::Found;
use crate::execute::passes::too_long_to_save;
use crate::execute::workspace::Known;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::sorted::SortedMap;
use crate::store::{Collection, Finished, encode_reply};

impl Attempt {
    /// Logs the changes of the last pass, on condition of the versions that it has read.
    pub(super) fn commit(&mut self, work: &mut Work<'_>) {
        let changes = &self.evaluation.as_ref().expect("a pass counts").changes;
        let renames = changes.iter().flatten().next().is_some_and(Change::renames);
        let receipts = self.receipts(work);
        let has_receipts = !receipts.is_empty();
        let shards = match self.distribute(receipts, work.ctx) {
            Ok(shards) => shards,
            Err(refusal) => return self.refuse(refusal, work),
        };
        let first = shards.values().next().expect("a key was touched")[0].slot();
        if self.holder().is_none() && !self.has_tag() {
            // Some scripts use no key that they declare. A leader here saves a round trip.
            let led = shards.iter().find(|(group, _)| work.ctx.groups.are_led(**group));
            self.txn_id.decider = led.map_or(first, |(_, parts)| parts[0].slot());
        }
        let needs_memory = self.evaluation.as_ref().expect("a pass counts").needs_memory;
        let flags = u8::from(!needs_memory) * ALLOWS_OOM;
        let is_there = |shard: &ShardKeys| shards.contains_key(&shard.group);
        let needs_decision = self.has_tag() || self.guarded().is_some();
        let is_one_entry = shards.len() == 1 && self.locks.iter().all(is_there) && !needs_decision;
        assert!(is_one_entry || !has_receipts, "delegated commands are in one shard");
        if renames && !is_one_entry {
            // Writes would follow the outcome, and their leader would not see the new size.
            return self.refuse(TaskOutcome::Large, work);
        }
        if is_one_entry {
            self.stage = Stage::Applying;
            let flags = flags | (u8::from(renames) * RENAMES) | (u8::from(has_receipts) * RECEIPTS);
            let apply =
                two_phase::apply(self.holder(), flags, shards.values().next().expect("one"));
            let was_locked = self.holder().is_some();
            return self.ask(Ask::Vote { slot: first, was_locked }, apply, work);
        }
        if !needs_decision
            && self.holder().is_none()
            && self.commit_in_one_phase(flags, &shards, work)
        {
            return;
        }
        let map = &work.ctx.config.map;
        let decider = map.bucket_of(self.txn_id.decider);
        let locked = self.locks.iter().flat_map(|it| &it.keys).map(|key| SlotId::of_key(key));
        let slots = shards.values().flatten().map(Command::slot).chain(locked);
        let others = slots.filter(|&slot| map.bucket_of(slot) != decider);
        let mut participants = SortedMap::new();
        for slot in others {
            participants.insert(map.group_of_slot(slot), slot);
        }
        self.participants = participants.values().copied().collect();
        self.stage = Stage::Preparing;
        // The holder of the turnstile waits for the keys that it has not locked yet.
        let waits =
            self.reading.is_blind && self.holder().is_some() && work.queues.is_shared(self.queue);
        let flags = flags | (u8::from(waits) * WAITS);
        shards.values().for_each(|parts| self.prepare(flags, parts, work));
    }

    /// The conditions and changes of each shard.
    fn distribute(
        &mut self,
        receipts: Vec<Command>,
        ctx: &mut Context,
    ) -> Result<SortedMap<GroupId, Vec<Command>>, TaskOutcome> {
        let pass = self.evaluation.as_mut().expect("a pass counts");
        let changes =
            mem::replace(&mut pass.changes, Ok(Vec::new())).map_err(|_| TaskOutcome::Large)?;
        let first = &self.batch[0].task.command;
        let mut shards: SortedMap<_, Vec<_>> = SortedMap::new();
        let group_of = |part: &Command| ctx.config.map.group_of_slot(part.slot());
        let is_checked = |key: &[u8]| {
            !planted(Bug::UndeclaredKeyUnchecked)
                || changes.is_empty()
                || self.batch.iter().any(|it| it.task.command.keys().any(|own| own == key))
        };
        let told_us = pass.told_us;
        let known = &self.reading.known;
        for key in pass.touched.iter().filter(|key| !known.is_empty() && is_checked(key)) {
            if let Some(found) = known.get(key) {
                let part = two_phase::condition(key, found.condition(), told_us);
                shards.get_or_default(group_of(&part)).push(part);
            }
        }
        // The bucket of a session decides, so it must be prepared.
        if let Some(part) =
            first.has_tag().then(|| first.keys().next()).flatten().map(two_phase::lock)
        {
            shards.get_or_default(group_of(&part)).push(part);
        }
        for change in changes {
            let (part, rows) = change.encode();
            let group = group_of(&part);
            // Edits count the nodes that they leave to the clones of checkpoints and snapshots.
            if let Some(rows) = rows.filter(|it| !(it.is_large() && ctx.drops.has_versions()))
                && let Some(finished) = finished(&part, rows, known)
            {
                ctx.groups.keep_finished(group, finished);
            }
            shards.get_or_default(group).push(part);
        }
        // An entry replaces or releases the earlier locks only of the buckets that it names.
        if !self.locks.is_empty() {
            pass.touched.sort_unstable();
        }
        for shard in &self.locks {
            let untouched =
                shard.keys.iter().filter(|key| pass.touched.binary_search(key).is_err());
            if let Some(parts) = shards.get_mut(&shard.group) {
                parts.extend(untouched.map(|key| two_phase::lock(key)));
            }
        }
        receipts.into_iter().for_each(|part| shards.get_or_default(group_of(&part)).push(part));
        // Replicas would otherwise copy the nodes of the trees that they change.
        for found in self.reading.known.values_mut() {
            (found.value, found.collection, found.probed) = Default::default();
        }
        let bytes = |parts: &Vec<Command>| parts.iter().map(|part| 4 + part.payload().len()).sum();
        if shards.values().map(bytes).any(|bytes: usize| bytes > effective(COMMAND_BYTES_MAX)) {
            return Err(TaskOutcome::Large);
        }
        if first.has_tag() && pass.results[0].reply.bytes() > effective(COMMAND_BYTES_MAX) {
            return Err(too_long_to_save().into());
        }
        Ok(shards)
    }

    /// Has the shard of these parts lock their keys.
    pub(super) fn prepare(&mut self, flags: u8, parts: &[Command], work: &mut Work<'_>) {
        let slot = parts[0].slot();
        let was_locked =
            self.involved.insert(work.ctx.config.map.group_of_slot(slot), slot).is_some();
        let flags = flags | (u8::from(was_locked) * (AGAIN | EXTENDS));
        self.ask(
            Ask::Vote { slot, was_locked },
            two_phase::prepare(self.txn_id, flags, parts),
            work,
        );
    }

    pub(super) fn take_vote(
        &mut self,
        group: GroupId,
        was_locked: bool,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        // A prepare without an answer does no harm: no commit will follow it.
        if outcome.is_unknown() {
            return Err(Failure::Aborted);
        }
        let failure = match outcome.parse(Vote::parse) {
            Ok(Vote::Yes) => return Ok(()),
            Ok(Vote::No { floor }) => {
                work.shared.txn_number = work.shared.txn_number.max(floor);
                Failure::Conflict(group)
            }
            Err(refusal) => Failure::Refused(refusal),
        };
        if !was_locked {
            self.involved.remove(&group);
        }
        Err(failure)
    }

    pub(super) fn decide(&mut self, work: &mut Work<'_>) {
        if self.guarded().is_some() {
            return self.check_listings(Sequel::Decide, work);
        }
        self.stage = Stage::Deciding;
        let reply = &self.evaluation.as_ref().expect("a pass counts").results[0].reply;
        let tag = self.batch[0].task.command.view().tag();
        let saved = tag.map(|(tag, sum)| (tag, sum, encode_reply(reply)));
        let saved = saved.as_ref().map(|(tag, sum, reply)| (*tag, *sum, &reply[..]));
        self.ask(Ask::Outcome, two_phase::commit(self.txn_id, &self.participants, saved), work);
    }

    pub(super) fn decided(&mut self, outcome: TaskOutcome, work: &mut Work<'_>) {
        let is_unknown = outcome.is_unknown();
        match (outcome.parse(Verdict::parse), self.stage) {
            (Ok(Verdict::Committed), _) => {
                let participants = mem::take(&mut self.participants);
                work.shared.decisions.commit(work.ctx, self.txn_id, participants);
                self.committed(work);
            }
            (Ok(Verdict::Aborted), _) => self.retry(None, work),
            (Ok(Verdict::Answered(reply)), _) => self.fail(&self.saved(reply), work),
            (Ok(Verdict::Forgotten), _) => {
                self.leave_open("the decision is not kept so long", work);
            }
            (Err(_), _) if planted(Bug::UnknownDecisionRetried) => self.retry(None, work),
            (Err(refusal), Stage::Deciding) if !is_unknown => self.refuse(refusal, work),
            (Err(_), Stage::Deciding) => {
                self.stage = Stage::Inquiring;
                self.batch.iter_mut().for_each(|it| it.task.deadline = work.ctx.deadline());
            }
            // The next tick asks again.
            (Err(_), _) => {}
        }
    }

    pub(super) fn inquire(&mut self, work: &mut Work<'_>) {
        match self.batch[0].task.deadline <= work.ctx.ticks {
            true => self.leave_open("the shard that decides did not answer in time", work),
            false => self.ask(Ask::Outcome, two_phase::inquire(self.txn_id), work),
        }
    }

    pub(super) fn committed(&mut self, work: &mut Work<'_>) {
        work.ctx.counters.transactions_committed += 1;
        self.involved.clear();
        self.succeed(work);
    }

    /// Nobody here knows the outcome: the participants will ask for it themselves.
    fn leave_open(&mut self, why: &str, work: &mut Work<'_>) {
        self.involved.clear();
        work.ctx.tally.uncertain += self.batch.len() as u64;
        self.fail(&TaskOutcome::unknown(why), work);
    }
}

/// `rows` are the result of a splice on the keys that were read.
fn finished(splice: &Command, rows: Collection, known: &Known) -> Option<Finished> {
    let view = splice.view();
    if view.flags & splice::REPLACES != 0 {
        return Finished::new(splice, None, rows);
    }
    let Found { version, collection, .. } = known.get(view.key())?;
    let base = (LogIndex::new(version.cast_unsigned()), collection.as_ref()?);
    Finished::new(splice, Some(base), rows)
}
