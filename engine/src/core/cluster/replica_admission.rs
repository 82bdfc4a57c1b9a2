//! Admission of new replicas: limits how many a core fills at once, and reserves memory for them.

use coracle_control::Obstacle;
use coracle_raft::GroupId;

use crate::core::context::Context;
use crate::core::control::message::{self, Control, Fitness, Poll};
use crate::core::space::reserve;
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;
use crate::{CoreAddr, DiskSpace};

/// Replicas that one core fills at once.
const FILLED_AT_ONCE: usize = 4;
/// Committed entries that a replica may have left to apply when it becomes a voter.
const UNAPPLIED_MAX: u64 = 4096;

/// Room that is set aside for a replica until it is filled.
#[derive(Clone, Copy, Debug)]
struct Reservation {
    memory_bytes: u64,
    /// It lapses at this tick, unless the leader asks again.
    until: u64,
}

/// The replicas that a core has agreed to take.
#[derive(Debug, Default)]
pub(in crate::core) struct ReplicaAdmission {
    reserved: SortedMap<GroupId, Reservation>,
}

impl ReplicaAdmission {
    pub(in crate::core) fn answer(&mut self, ctx: &mut Context, leader: CoreAddr, poll: Poll) {
        let Poll { group, membership, memory_bytes } = poll;
        let can_vote = ctx.groups.get(group).is_some_and(|here| {
            here.raft.remembers()
                && !here.raft.fails_to_apply()
                && here.unknown_entry().is_none()
                && here.raft.leader() == Some(leader.node)
                && here.raft.commit().since(here.applied()) <= UNAPPLIED_MAX
        });
        self.reserved.retain(|&id, reservation| id != group && reservation.until > ctx.ticks);
        let is_busy = !can_vote && self.reserved.len() >= FILLED_AT_ONCE;
        let obstacle = if is_busy || !ctx.is_desired(group) {
            Some(Obstacle::Busy)
        } else if group == ctx.config.map.controller() {
            // It is small, and needed most when the cluster is full.
            None
        } else if ctx.space != DiskSpace::Ample || (ctx.is_disk_nearly_full && leaves_room(ctx)) {
            Some(Obstacle::Disk)
        } else {
            self.lacks_memory(ctx, poll).then_some(Obstacle::Memory)
        };
        if obstacle.is_none() && !can_vote {
            let until = ctx.ticks + u64::from(ctx.config.election_timeout_ticks);
            self.reserved.insert(group, Reservation { memory_bytes, until });
        }
        let fitness = Fitness { group, membership, can_vote, obstacle };
        message::send_control(ctx, leader, &Control::Fitness(fitness));
    }

    pub(in crate::core) fn is_busy(&self, now: u64) -> bool {
        self.reserved.values().any(|reservation| reservation.until > now)
    }

    /// The memory that the admitted replicas will take beyond what they have.
    pub(in crate::core) fn reserved_bytes(&self, ctx: &Context) -> u64 {
        let current = self.reserved.iter().filter(|(_, it)| it.until > ctx.ticks);
        current
            .map(|(&id, it)| still_to_come(ctx, id, it.memory_bytes))
            .fold(0, u64::saturating_add)
    }

    fn lacks_memory(&self, ctx: &Context, poll: Poll) -> bool {
        let coming = [
            still_to_come(ctx, poll.group, poll.memory_bytes),
            self.reserved_bytes(ctx),
            ctx.memory_reports.reserved_elsewhere_bytes,
        ];
        let needed = coming.into_iter().fold(ctx.memory_bytes(), u64::saturating_add);
        let margin = if leaves_room(ctx) { reserve::margin_bytes(ctx) } else { 0 };
        needed.saturating_add(margin) > ctx.config.memory_budget_bytes as u64
    }
}

/// A blocked move is better than a node that refuses its clients.
fn leaves_room(ctx: &Context) -> bool {
    ctx.config.map.configuration().moves_leave_room() && !planted(Bug::RepairFillsSurvivors)
}

/// The part of a replica of `memory_bytes` that has not arrived yet.
fn still_to_come(ctx: &Context, id: GroupId, memory_bytes: u64) -> u64 {
    let here =
        ctx.groups.get(id).map_or(0, |it| it.store.totals().memory + it.receiver.arriving_bytes());
    memory_bytes.saturating_sub(here as u64)
}
