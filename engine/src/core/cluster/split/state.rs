//! What a core knows about its own split, and when that is due.

use coracle_control::Grouping;
use coracle_raft::{Body, GroupId, LogIndex, LogPosition, Message, Recovered, Role};

use crate::core::context::Context;
use crate::group::snapshots::receiver::takes_one_shard_for_all;
use crate::group::{Group, GroupState};
use crate::sorted::SortedMap;

/// Election timeouts after which a whole replica that applies nothing counts as stuck.
const STUCK_TIMEOUTS: u64 = 2;

/// One core's part in the split.
#[derive(Default)]
pub(in crate::core) struct Split {
    pub(super) paused_until: u64,
    /// It may append the split up to this tick.
    pub(super) appends_until: u64,
    /// It has led the whole group, and campaigns in the new ones up to this tick.
    pub(super) campaigns_until: u64,
    /// A new group has sent a message, so the whole one has split on another node.
    has_happened: bool,
    /// What the whole replica had applied when it was first sent a snapshot, and that tick.
    pub(super) stuck_since: Option<(LogIndex, u64)>,
    /// The replicas that a split before the last start has founded. They wait for its repetition,
    /// and the whole group has their buckets meanwhile.
    pub(in crate::core) waiting: SortedMap<GroupId, (Recovered, GroupState)>,
    /// The split was applied before the last start, and is to be applied again.
    pub(in crate::core) is_repeated: bool,
}

impl Split {
    /// Whether a message of consensus may reach its group.
    #[inline]
    pub(in crate::core::cluster) fn admits(
        &mut self,
        ctx: &Context,
        id: GroupId,
        message: &Message,
    ) -> bool {
        let grouping = ctx.config.map.grouping();
        if grouping == Grouping::Splitting && ctx.config.map.parent_of(id).is_some() {
            self.has_happened = true;
        }
        let is_snapshot = matches!(message.body, Body::Snapshot { .. });
        let Some(group) = is_snapshot.then(|| ctx.groups.get(id)).flatten() else { return true };
        if group.is_whole()
            && (grouping == Grouping::Split || self.has_happened || self.is_repeated)
            && !takes_one_shard_for_all()
        {
            // It has only one shard, so this replica has to reach the split by its log.
            self.stuck_since.get_or_insert((group.applied(), ctx.ticks));
            return false;
        }
        // It would end the log. But a bucket that lacks a value holds up the checkpoints.
        !group.compaction.is_shared() || !group.has_all_values()
    }

    /// Whether a replica that is no member any more may be deleted.
    pub(in crate::core::cluster) fn may_delete(&self, ctx: &Context, group: &Group) -> bool {
        let is_needed = group.compaction.is_shared() || group.next_split().is_some();
        !is_needed || (group.is_whole() && self.is_stuck(ctx))
    }

    /// Whether only a snapshot can help the whole replica. That has just one of its shards.
    fn is_stuck(&self, ctx: &Context) -> bool {
        let patience = STUCK_TIMEOUTS * u64::from(ctx.config.election_timeout_ticks);
        self.stuck_since.zip(whole_group(ctx)).is_some_and(|((applied, since), group)| {
            let has_waited = ctx.ticks - since > patience || applied == group.raft.last_index();
            applied == group.applied() && has_waited
        })
    }

    /// Whether the core is to change its layout. It goes by its log, or by the configuration if
    /// that log has nothing to say.
    #[inline]
    pub(super) fn is_due(&self, ctx: &Context) -> bool {
        let map = &ctx.config.map;
        if !map.is_whole() {
            return false;
        }
        let is_over = map.grouping() == Grouping::Split;
        let Some(group) = whole_group(ctx) else { return is_over };
        let founds_nothing = || {
            (!group.raft.remembers() && group.applied() == LogIndex::ZERO)
                || map.children_of(group.id).next().is_none()
        };
        // A replica counts its first entries as durable.
        let is_durable = |it: LogPosition| it.index <= group.raft.durable_index();
        let has_reached = group.next_split().is_some_and(is_durable);
        (has_reached || self.is_stuck(ctx) || (is_over && founds_nothing()))
            && group.has_all_values()
    }

    /// Has a stuck replica deleted if it waits for values, because it cannot give up buckets then.
    pub(super) fn give_up_if_stuck(&mut self, ctx: &mut Context) {
        let Some(group) = whole_group(ctx).filter(|_| self.stuck_since.is_some()) else { return };
        let (id, gives_up) = (group.id, self.is_stuck(ctx) && !group.has_all_values());
        self.stuck_since.take_if(|it| it.0 != group.applied());
        ctx.counters.replicas_behind_split += u64::from(gives_up);
        ctx.groups[id].raft.give_up_replica(gives_up);
        ctx.groups.mark(id);
    }

    /// The other replicas may not have split when the first requests for votes reach them.
    pub(super) fn campaign(&self, ctx: &mut Context) {
        if ctx.ticks > self.campaigns_until {
            return;
        }
        for id in ctx.groups.ids() {
            let raft = &mut ctx.groups[id].raft;
            let is_open = raft.leader().is_none() && raft.role() != Role::Candidate;
            if is_open && ctx.config.map.parent_of(id).is_some() {
                raft.campaign();
                ctx.groups.mark(id);
            }
        }
    }
}

/// The whole replica on a core.
#[inline]
pub(super) fn whole_group(ctx: &Context) -> Option<&Group> {
    ctx.groups.get(GroupId::new(ctx.config.addr.core.0.into())).filter(|it| it.is_whole())
}
