//! The writes of an attempt: one entry on one shard, or a prepare in each of several.

use std::mem;

use coracle_raft::{GroupId, LogIndex};

use crate::command::flags::splice;
use crate::command::tiny_limits::effective;
use crate::command::two_phase::{self, AGAIN, ALLOWS_OOM, EXTENDS, RECEIPTS, RENAMES, Vote};
use crate::command::{COMMAND_BYTES_MAX, Command};
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::{Ask, Failure, Stage};
use crate::execute::change::{Change, sets_long_value};
use crate::execute::fetch::Found;
use crate::execute::passes::too_long_to_save;
use crate::execute::workspace::Known;
use crate::planted::{Bug, planted};
use crate::request::{DURABLE, TaskOutcome};
use crate::sorted::SortedMap;
use crate::store::{Collection, Finished};
use crate::{FeatureLevel, SlotId};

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
            // Some scripts use no key that they declare.
            self.choose_decider(shards.iter().map(|(&it, parts)| (it, parts[0].slot())), work.ctx);
        }
        let needs_memory = self.evaluation.as_ref().expect("a pass counts").needs_memory;
        let flags = u8::from(!needs_memory) * ALLOWS_OOM;
        let needs_decision = self.has_tag() || self.guarded().is_some();
        let is_one_entry = shards.len() == 1 && !needs_decision;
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
        self.stage = Stage::Preparing;
        let map = &work.ctx.config.map;
        if !needs_decision && map.level() >= FeatureLevel::V8 {
            return self.prepare_finally(flags, &shards, work);
        }
        let decider = map.bucket_of(self.txn_id.decider);
        let slots = shards.values().flatten().map(Command::slot);
        let mut participants = SortedMap::new();
        for slot in slots.filter(|&slot| map.bucket_of(slot) != decider) {
            participants.insert(map.group_of_slot(slot), slot);
        }
        self.participants = participants.values().copied().collect();
        shards.values().for_each(|parts| self.prepare(flags, parts, work));
    }

    /// Takes the nearest of these shards, which is the least likely to fail without this core.
    pub(super) fn choose_decider(
        &mut self,
        shards: impl Iterator<Item = (GroupId, SlotId)>,
        ctx: &Context,
    ) {
        let is_far = |group| ctx.current_leader(group) != Some(ctx.config.addr.node);
        let nearest = shards.min_by_key(|&(group, _)| (!ctx.groups.are_led(group), is_far(group)));
        self.txn_id.decider = nearest.expect("a batch has a key").1;
    }

    /// Sends prepares that commit the transaction as soon as all are taken.
    fn prepare_finally(
        &mut self,
        flags: u8,
        shards: &SortedMap<GroupId, Vec<Command>>,
        work: &mut Work<'_>,
    ) {
        let decider = self.txn_id.decider;
        let deciding = work.ctx.config.map.group_of_slot(decider);
        let witness = |(&group, parts): (&GroupId, &Vec<Command>)| {
            if group == deciding { decider } else { parts[0].slot() }
        };
        let witnesses: Vec<_> = shards.iter().map(witness).collect();
        let first_task = work.tasks.len();
        for (parts, &slot) in shards.values().zip(&witnesses) {
            let named = if slot == decider { &witnesses[..] } else { &[decider] };
            let (ask, again) = self.involve(slot, work.ctx);
            let prepare =
                two_phase::final_prepare(self.txn_id, flags | again, (slot, named), parts);
            self.ask(ask, prepare, work);
        }
        // A prepare in this core's log is behind all its unsynced entries, and no commit without
        // it.
        if shards.iter().any(|(&group, _)| work.ctx.groups.is_eager(group)) {
            work.tasks[first_task..].iter_mut().for_each(|task| task.follows = DURABLE);
        }
        (self.participants, self.is_in_doubt) = (witnesses, true);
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
        let mut has_long_value = false;
        for change in changes {
            let (part, rows) = change.encode();
            has_long_value |= sets_long_value(&part.view());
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
            untouched.for_each(|key| shards.get_or_default(shard.group).push(two_phase::lock(key)));
        }
        // A bucket finds its values in the log only if its parts follow each other there.
        for parts in shards.values_mut().filter(|_| has_long_value) {
            parts.sort_by_key(|part| ctx.config.map.bucket_of(part.slot()));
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
        let (ask, again) = self.involve(parts[0].slot(), work.ctx);
        self.ask(ask, two_phase::prepare(self.txn_id, flags | again, parts), work);
    }

    /// Notes that a shard gets a prepare. Returns the flags for one that is not its first.
    fn involve(&mut self, slot: SlotId, ctx: &Context) -> (Ask, u8) {
        let was_locked = self.involved.insert(ctx.config.map.group_of_slot(slot), slot).is_some();
        (Ask::Vote { slot, was_locked }, u8::from(was_locked) * (AGAIN | EXTENDS))
    }

    pub(super) fn take_vote(
        &mut self,
        group: GroupId,
        was_locked: bool,
        outcome: TaskOutcome,
        work: &mut Work<'_>,
    ) -> Result<(), Failure> {
        if outcome.is_unknown() {
            return Err(Failure::Aborted);
        }
        let (failure, floor, has_locks) = match outcome.parse(Vote::parse) {
            Ok(Vote::Yes) => return Ok(()),
            Ok(Vote::No { floor }) => (Failure::Conflict(group), floor, was_locked),
            Ok(Vote::Late { floor }) => (Failure::Conflict(group), floor, true),
            Err(refusal) => (Failure::Refused(refusal), 0, was_locked),
        };
        // A prepare is sent once, so this shard will never have it.
        self.is_in_doubt = false;
        work.shared.txn_number = work.shared.txn_number.max(floor);
        if !has_locks {
            self.involved.remove(&group);
        }
        Err(failure)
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
