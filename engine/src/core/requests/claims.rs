//! The *claims* of one client: its commands in flight that have no lane.
//!
//! Commands of one coordinator's queue do not wait for each other's claims, because the queue keeps
//! their order. So a connection can fill a batch by itself.

use std::collections::BTreeSet;

use crate::core::coordinator::queued::QueueId;
use crate::core::coordinator::queues::BATCH_MAX;
use crate::{BucketId, Token};

/// Claims of one client, beyond which a command can only join a queue.
const CLAIMS_MAX: usize = 32;
/// All claims of one client: a batch under way, and the next.
const QUEUED_CLAIMS_MAX: usize = 2 * BATCH_MAX;

/// The buckets of a command without a lane.
#[derive(Debug)]
pub(in crate::core) enum Claim {
    All,
    Buckets(BTreeSet<BucketId>),
}

impl Claim {
    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Buckets(a), Self::Buckets(b)) => !a.is_disjoint(b),
            _ => true,
        }
    }
}

#[derive(Debug)]
struct Held {
    token: Token,
    claim: Claim,
    /// Later pushes wait for it.
    is_awaited: bool,
    /// Its queue, if others may follow it there.
    queue: Option<QueueId>,
}

/// When a command without a lane may begin, as far as the claims go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Now,
    /// Now, behind the commands in this queue.
    Behind(QueueId),
    Later,
}

#[derive(Debug, Default)]
pub(super) struct Claims(Vec<Held>);

impl Claims {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn covers(&self, bucket: BucketId) -> bool {
        self.0.iter().any(|held| match &held.claim {
            Claim::All => true,
            Claim::Buckets(buckets) => buckets.contains(&bucket),
        })
    }

    /// Whether a push has to wait for one of them.
    pub(super) fn are_awaited(&self) -> bool {
        self.0.iter().any(|held| held.is_awaited)
    }

    pub(super) fn turn(&self, claim: &Claim, is_push: bool, may_pipeline: bool) -> Turn {
        let precedes = |held: &&Held| (is_push && held.is_awaited) || held.claim.overlaps(claim);
        let Some(last) = self.0.iter().rev().find(precedes) else {
            return if self.0.len() < CLAIMS_MAX { Turn::Now } else { Turn::Later };
        };
        let is_only = |&queue: &QueueId| {
            !self.0.iter().filter(|held| held.queue != Some(queue)).any(|held| precedes(&held))
        };
        let has_room = may_pipeline && self.0.len() < QUEUED_CLAIMS_MAX;
        last.queue.filter(|_| has_room).filter(is_only).map_or(Turn::Later, Turn::Behind)
    }

    pub(super) fn add(&mut self, token: Token, claim: Claim, is_awaited: bool) {
        self.0.push(Held { token, claim, is_awaited, queue: None });
    }

    /// Lets others follow the command that was added last.
    pub(super) fn set_queue(&mut self, queue: QueueId) {
        self.0.last_mut().expect("its command has just begun").queue = Some(queue);
    }

    pub(super) fn end(&mut self, token: Token) {
        self.0.retain(|held| held.token != token);
    }
}
