//! The two orders of a pipeline, as rules of conflict between a command and those in flight.
//!
//! In connection order all commands conflict. In bucket order those do that share a bucket. On the
//! plain port a push to a list, sorted set or stream also conflicts with earlier writes of other
//! kinds: whoever pops a job must find the data that was sent before it.

use std::collections::VecDeque;
use std::mem;

use smallvec::SmallVec;

use crate::command::Command;
use crate::command::step::Size;
use crate::core::coordinator::queued::QueueId;
use crate::core::coordinator::queues::BATCH_MAX;
use crate::core::requests::pipeline::Pipeline;
use crate::planted::{Bug, planted};
use crate::request::ClientCommand;
use crate::{BucketId, ClusterMap, Request, SlotId, Via};

/// Claims of one client, beyond which a command can only follow others into a queue.
const CLAIMS_MAX: usize = 32;
/// All claims of one client: a batch under way, and the next.
const QUEUED_CLAIMS_MAX: usize = 2 * BATCH_MAX;

/// Where the commands in flight are that another conflicts with. A lane, a queue and the log keep
/// the order of all that enters them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ahead {
    /// There are none.
    Nothing,
    /// In this lane.
    Lane(BucketId),
    /// In this queue of the coordinator.
    Queue(QueueId),
    /// In the log of this core, as writes to shards that have no other replica.
    Log,
    /// In several places, or where nothing can follow them.
    #[default]
    Barrier,
}

impl Pipeline {
    /// What is ahead of the first waiting command, which has `lane` or none.
    #[inline(always)]
    pub(super) fn ahead(&self, first: &Request, lane: Option<BucketId>, map: &ClusterMap) -> Ahead {
        if self.is_ordered {
            return if self.is_busy() { self.run } else { Ahead::Nothing };
        }
        let Some(bucket) = lane else { return self.ahead_without_lane(first, map) };
        let conflicts =
            |claim: &Claim| claim.buckets.contains(bucket) || (claim.is_awaited && is_push(first));
        // Its conflicts with other lanes are left to a fence.
        if self.claims.iter().any(conflicts) { Ahead::Barrier } else { Ahead::Lane(bucket) }
    }

    fn ahead_without_lane(&self, first: &Request, map: &ClusterMap) -> Ahead {
        if !self.is_busy() {
            return Ahead::Nothing;
        }
        let (buckets, is_push) = (Buckets::of(&first.command, map), is_push(first));
        let meets_lane = match &buckets {
            Buckets::All => !self.lanes.is_empty(),
            Buckets::Sorted(buckets) => buckets.iter().any(|it| self.lanes.contains_key(it)),
        };
        if meets_lane || (is_push && self.fences.has_writes()) {
            return Ahead::Barrier;
        }
        let conflicts = |it: &&Claim| (is_push && it.is_awaited) || it.buckets.overlap(&buckets);
        let mut queues = self.claims.iter().filter(conflicts).map(|claim| claim.queue);
        match (queues.next(), self.claims.len()) {
            (None, ..CLAIMS_MAX) => Ahead::Nothing,
            (Some(Some(queue)), ..QUEUED_CLAIMS_MAX) if queues.all(|it| it == Some(queue)) => {
                Ahead::Queue(queue)
            }
            _ => Ahead::Barrier,
        }
    }

    /// Records where the command is that has just begun.
    #[inline]
    pub(super) fn note_place(&mut self, place: Ahead) {
        self.run = place;
        if let Ahead::Queue(queue) = place
            && let Some(claim) = self.claims.last_mut()
        {
            claim.queue = Some(queue);
        }
    }
}

/// Whether a command waits for earlier writes.
#[inline]
fn is_push(request: &Request) -> bool {
    request.via == Via::Plain && request.command.may_push() && !planted(Bug::PushOvertakes)
}

/// Whether later pushes wait for a command.
#[inline]
pub(super) fn is_awaited(request: &Request) -> bool {
    request.via == Via::Plain && request.command.may_write_besides_pushes()
}

/// A command in flight without a lane, in bucket order.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) number: u64,
    buckets: Buckets,
    is_awaited: bool,
    /// Its queue, if others may follow it there.
    queue: Option<QueueId>,
}

impl Claim {
    pub(super) fn new(id: &ClientCommand, command: &Command, map: &ClusterMap) -> Self {
        let buckets = Buckets::of(command, map);
        Self { number: id.number, buckets, is_awaited: id.is_awaited, queue: None }
    }
}

/// The buckets that a command is ordered by.
#[derive(Debug)]
enum Buckets {
    All,
    Sorted(SmallVec<[BucketId; 16]>),
}

impl Buckets {
    fn of(command: &Command, map: &ClusterMap) -> Self {
        let is_wide =
            command.is_keyspace_wide() || command.size() == Size::Large || command.lists_keys();
        // A script that declares no key has given no hint.
        if is_wide || command.blocks() || command.keys().next().is_none() {
            return Self::All;
        }
        let bucket_of = |key| map.bucket_of(SlotId::of_key(key));
        let mut buckets: SmallVec<_> = command.keys().map(bucket_of).collect();
        buckets.sort_unstable();
        buckets.dedup();
        Self::Sorted(buckets)
    }

    fn contains(&self, bucket: BucketId) -> bool {
        match self {
            Self::All => true,
            Self::Sorted(buckets) => buckets.binary_search(&bucket).is_ok(),
        }
    }

    fn overlap(&self, other: &Self) -> bool {
        match self {
            Self::All => true,
            Self::Sorted(buckets) => buckets.iter().any(|&bucket| other.contains(bucket)),
        }
    }
}

/// The pushes that wait in their lanes for the writes of other lanes. Those lanes go on meanwhile,
/// so a pipeline of many jobs has all their data in flight at once.
#[derive(Debug, Default)]
pub(super) struct Fences {
    /// In the order of their numbers. The first one has writes.
    fences: VecDeque<Fence>,
    /// Unanswered writes behind the last fence.
    writes: u32,
    /// The bucket of all unanswered writes, if they are known to have the same.
    only_bucket: Option<BucketId>,
}

/// A push that waits.
#[derive(Debug)]
struct Fence {
    number: u64,
    bucket: BucketId,
    /// Unanswered writes between the fence before it and the push.
    writes: u32,
}

impl Fences {
    fn has_writes(&self) -> bool {
        self.writes > 0 || !self.fences.is_empty()
    }

    /// Counts a command that enters its lane. Returns whether it has got a fence.
    #[inline]
    pub(super) fn enter(
        &mut self,
        id: &ClientCommand,
        bucket: BucketId,
        request: &Request,
    ) -> bool {
        // Its own lane keeps it in order anyway.
        let has_writes_elsewhere = self.has_writes() && self.only_bucket != Some(bucket);
        let is_fenced = has_writes_elsewhere && is_push(request);
        if is_fenced {
            let writes = mem::take(&mut self.writes);
            self.fences.push_back(Fence { number: id.number, bucket, writes });
        }
        if id.is_awaited {
            self.only_bucket = (!has_writes_elsewhere).then_some(bucket);
            self.writes += 1;
        }
        is_fenced
    }

    /// Whether a push that has got a fence still waits.
    pub(super) fn hold(&self, number: u64) -> bool {
        self.fences.front().is_some_and(|first| first.number <= number)
    }

    /// Records the answer to a write that pushes wait for.
    #[inline]
    pub(super) fn answered(&mut self, number: u64) {
        let next = self.fences.partition_point(|fence| fence.number <= number);
        *self.fences.get_mut(next).map_or(&mut self.writes, |fence| &mut fence.writes) -= 1;
    }

    /// Removes the first fence if its writes are answered, and returns the bucket of its push.
    #[inline]
    pub(super) fn next_released(&mut self) -> Option<BucketId> {
        self.fences.pop_front_if(|fence| fence.writes == 0).map(|fence| fence.bucket)
    }
}
