//! Rebuilds the replicas that a full disk has left behind, once deletes have made their shards fit.
//!
//! Such a follower cannot store the deletes, because the data that filled its disk comes first. Nor
//! has it room for a snapshot beside its old values. So it deletes those replicas, and gets them
//! again. `docs/internals/full-disks.md` has the conditions, and why nothing is lost.

use std::ops::RangeInclusive;

use coracle_raft::{
    Body, EntryKind, GroupId, LogIndex, LogPosition, NodeId, Term, VoteResult, vote_result,
};

use crate::api::peer::{EntriesAnswer, EntriesWanted, PeerMessage};
use crate::command::{Command, decode};
use crate::core::context::Context;
use crate::core::leaders::voters;
use crate::core::space::disk_space;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome};
use crate::sorted::{SortedMap, SortedSet};
use crate::{DiskCapacity, DiskSpace, Reply, WallMillis};

/// Election timeouts for which the size of a shard holds, and for which a replica waits for its
/// leader's consent.
const ANSWER_TIMEOUTS: u64 = 3;
/// Election timeouts before a rebuild is repeated. They double each time, because the estimate of
/// what fits can be wrong.
const PAUSE_TIMEOUTS: RangeInclusive<u64> = 2 * ANSWER_TIMEOUTS..=1024;

/// Garbage is freed within so many checkpoints. A replica that is stuck for longer waits in vain.
const REGAINING_CHECKPOINTS: u64 = 3;

/// An index that no log reaches.
const NO_INDEX: u64 = 1 << 60;

/// The replicas of a core that lack space, and those that are being rebuilt.
#[derive(Debug, Default)]
pub(in crate::core) struct Rebuild {
    pub(in crate::core) capacity: Option<DiskCapacity>,
    refusing: SortedMap<GroupId, Refusing>,
    /// The replicas that have asked whether they may be deleted.
    giving_up: SortedSet<GroupId>,
    /// The replicas that were deleted, and have got no snapshot since.
    emptied: SortedSet<GroupId>,
    /// The tick at which the last rebuild began, and the election timeouts until the next may.
    last: Option<(u64, u64)>,
}

/// A replica that had no room for what its leader sent, and has applied nothing since.
#[derive(Debug)]
struct Refusing {
    applied: LogIndex,
    /// The core's count of checkpoints at the first refusal.
    checkpoints: u64,
    /// The tick of the last refusal.
    refused_at: u64,
    /// The bytes of the shard at its leader, and the tick of that answer.
    size: Option<(u64, u64)>,
    /// The other replicas that have said since the last look that they can vote.
    voters: SortedSet<NodeId>,
}

impl Rebuild {
    /// The bytes that a Raft message adds to the log; `None` if it is to be dropped. Votes and
    /// memberships are always stored.
    #[inline]
    pub(in crate::core) fn admit(
        &mut self,
        ctx: &mut Context,
        id: GroupId,
        body: &Body,
    ) -> Option<usize> {
        let bytes = match body {
            Body::Append { entries, .. } => {
                let bytes = entries.iter().map(|entry| entry.payload.len()).sum();
                if entries.iter().all(|entry| entry.kind != EntryKind::Command) {
                    return Some(bytes);
                }
                // The leader's log may still begin with all the data that is deleted by now.
                if self.awaits_snapshot(ctx, id) {
                    return None;
                }
                bytes
            }
            Body::Snapshot { payload, .. } => {
                voters::note_fallen_behind(ctx, id);
                payload.len()
            }
            _ => return Some(0),
        };
        if disk_space::can_store(ctx, bytes) {
            return Some(bytes);
        }
        ctx.counters.dropped_disk += 1;
        voters::note_fallen_behind(ctx, id);
        if let Some(group) = ctx.groups.get(id).filter(|_| id != ctx.config.map.controller()) {
            let (applied, checkpoints) = (group.applied(), ctx.counters.checkpoints);
            let voters = SortedSet::new();
            let first = || Refusing { applied, checkpoints, refused_at: 0, size: None, voters };
            self.refusing.get_or_insert_with(id, first).refused_at = ctx.ticks;
        }
        None
    }

    /// Whether the replica was deleted, and is to be filled by a snapshot.
    pub(in crate::core) fn awaits_snapshot(&self, ctx: &Context, id: GroupId) -> bool {
        self.emptied.contains(&id) && lacks_snapshot(ctx, id)
    }

    /// Takes the answer to the question for the size of a shard.
    pub(in crate::core) fn answered(&mut self, id: GroupId, outcome: &TaskOutcome, now: u64) {
        if let TaskOutcome::Done(Reply::Integer(bytes)) = outcome
            && let Some(refusing) = self.refusing.get_mut(&id)
        {
            refusing.size = Some((bytes.unsigned_abs(), now));
        }
    }

    /// Takes an answer about entries, and returns whether it is one to [`ask_voters`].
    pub(in crate::core) fn voter_answered(&mut self, from: NodeId, answer: &EntriesAnswer) -> bool {
        let Some((_, refusing)) =
            self.refusing.iter_mut().find(|it| question_id(*it.0) == answer.id)
        else {
            return false;
        };
        if answer.denied_in.is_some() {
            refusing.voters.insert(from);
        }
        true
    }

    /// A replica is about to be deleted, for a rebuild or because its shard has moved.
    pub(in crate::core) fn forget(&mut self, ctx: &mut Context, id: GroupId) {
        self.refusing.remove(&id);
        if self.giving_up.remove(&id) {
            self.emptied.insert(id);
            ctx.outgoing.rare().rebuilt += 1;
        }
    }

    /// Returns the questions for the leaders, which the caller routes.
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) -> Vec<Task> {
        // Without a configuration, no replica is created again.
        let looks = ctx.ticks.is_multiple_of(u64::from(ctx.config.election_timeout_ticks))
            && ctx.config.map.number() > 0;
        let unknown = if looks { self.look(ctx) } else { Vec::new() };
        if ctx.ticks.is_multiple_of(u64::from(ctx.config.heartbeat_ticks)) || looks {
            let waits = self.last.is_some_and(|it| timeouts_since(ctx, it.0) < ANSWER_TIMEOUTS);
            self.giving_up.retain(|&id| {
                ctx.groups[id].raft.give_up_replica(waits);
                ctx.groups.mark(id);
                waits
            });
        }
        let ask = |id| {
            ask_voters(ctx, id);
            let command = size_of_shard(ctx.config.map.slots_of(id).start, ctx.own_wall());
            ctx.own_task(Origin::Rebuild(id), command)
        };
        unknown.into_iter().map(ask).collect()
    }

    /// Decides, once per election timeout. Returns the shards to ask about.
    fn look(&mut self, ctx: &Context) -> Vec<GroupId> {
        self.refusing.retain(|&id, it| ctx.groups[id].applied() == it.applied);
        self.emptied.retain(|&id| ctx.is_desired(id) && lacks_snapshot(ctx, id));
        let (began, pause) = self.last.unwrap_or_default();
        if timeouts_since(ctx, began) < pause {
            return Vec::new();
        }
        if ctx.space == DiskSpace::Ample && self.emptied.is_empty() {
            self.last = None;
        }
        let Some(capacity) = self.capacity.filter(|it| self.is_stuck(ctx, it.is_regaining)) else {
            return Vec::new();
        };
        let mut all_are_spare = true;
        for (&id, refusing) in self.refusing.iter_mut() {
            all_are_spare &= is_vote_spare(ctx, id, &std::mem::take(&mut refusing.voters));
        }
        if !all_are_spare || !self.would_fit(ctx, capacity) || planted(Bug::FullFollowerStays) {
            return self.refusing.keys().copied().collect();
        }
        self.giving_up = self.refusing.keys().copied().collect();
        let pause = (2 * pause).clamp(*PAUSE_TIMEOUTS.start(), *PAUSE_TIMEOUTS.end());
        self.last = Some((ctx.ticks, pause));
        Vec::new()
    }

    fn is_stuck(&self, ctx: &Context, is_regaining: bool) -> bool {
        self.refusing.values().any(|it| {
            let has_waited = ctx.counters.checkpoints > it.checkpoints + REGAINING_CHECKPOINTS;
            timeouts_since(ctx, it.refused_at) < ANSWER_TIMEOUTS && (has_waited || !is_regaining)
        })
    }

    /// Whether a rebuild would end with room for new data. The leaders' data is taken to need as
    /// much disk for each byte as that here.
    fn would_fit(&self, ctx: &Context, capacity: DiskCapacity) -> bool {
        let sizes = ctx.groups.iter().map(|group| match self.refusing.get(&group.id) {
            Some(Refusing { size, .. }) => {
                size.filter(|it| timeouts_since(ctx, it.1) < ANSWER_TIMEOUTS).map(|it| it.0)
            }
            None => Some(group.store.totals().data as u64),
        });
        // With little data here, the fixed parts of checkpoints must not count as its cost.
        let [needed, own] = [capacity.needed_bytes, ctx.groups.totals().data as u64]
            .map(|bytes| u128::from(bytes + ctx.config.segment_bytes));
        let theirs: Option<u128> = sizes.map(|size| size.map(u128::from)).sum();
        theirs.is_some_and(|theirs| theirs * needed / own <= u128::from(capacity.needed_bytes_max))
    }
}

/// Whether a group can elect leaders without the replica here, which cannot vote until it is
/// rebuilt. `able` are the others that can. One that is being filled goes first.
fn is_vote_spare(ctx: &Context, id: GroupId, able: &SortedSet<NodeId>) -> bool {
    let (raft, me) = (&ctx.groups[id].raft, ctx.config.addr.node);
    let is_down = |node| !ctx.peers.is_linked(ctx.replica_at(id, node));
    let mut others = raft.membership().voters.iter().filter(|&&node| node != me);
    !raft.remembers()
        || planted(Bug::RebuildIgnoresVotes)
        || (others.all(|node| able.contains(node) || is_down(*node))
            && vote_result(raft.membership(), |node| Some(able.contains(&node))) == VoteResult::Won)
}

/// Asks the other replicas whether they can vote. Only those that can deny having an entry, and
/// none has this one.
fn ask_voters(ctx: &mut Context, group: GroupId) {
    let first = LogPosition { term: Term::new(1), index: LogIndex::new(NO_INDEX) };
    let wanted = EntriesWanted { id: question_id(group), group, first, last: first.index };
    ctx.outgoing.broadcast(ctx.peers_of(group), &PeerMessage::EntriesWanted(wanted));
}

fn question_id(group: GroupId) -> u64 {
    u64::MAX - u64::from(group.get())
}

fn lacks_snapshot(ctx: &Context, id: GroupId) -> bool {
    ctx.groups.get(id).is_none_or(|group| group.raft.base().index == LogIndex::ZERO)
}

fn timeouts_since(ctx: &Context, tick: u64) -> u64 {
    (ctx.ticks - tick) / u64::from(ctx.config.election_timeout_ticks)
}

/// The step of a backup that answers with the bytes of the slot's shard. Every release knows it.
fn size_of_shard(slot: u16, at: WallMillis) -> Command {
    let words = ["KV.BACKUP", "KEEP", &slot.to_string(), "0", "0"];
    decode(&words.map(str::as_bytes), at).expect("the slot is one of a shard")
}
