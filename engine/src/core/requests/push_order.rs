//! On the plain port, a push to a list, sorted set or stream waits for its connection's earlier
//! writes of other kinds: whoever pops a job must find the data that was sent before it.
//!
//! Those writes are counted by *epoch*, and each push that waits ends one. A push waits outside its
//! lane, with the later commands of that lane. Other lanes go on, so a pipeline of many jobs has
//! all their data in flight at once.

use std::collections::VecDeque;

use crate::planted::{Bug, planted};
use crate::{BucketId, Request, Via};

/// The epoch of a command that no push waits for.
pub(in crate::core) const NO_EPOCH: u64 = 0;

/// Whether a command waits for earlier writes.
#[inline]
pub(super) fn is_push(request: &Request) -> bool {
    request.via == Via::Plain && request.command.may_push() && !planted(Bug::PushOvertakes)
}

/// Whether later pushes wait for a command.
#[inline]
pub(super) fn is_awaited(request: &Request) -> bool {
    request.via == Via::Plain && request.command.may_write_besides_pushes()
}

/// A command that has not entered its lane yet.
#[derive(Debug)]
pub(super) struct Deferred {
    pub(super) bucket: BucketId,
    pub(super) request: Request,
    pub(super) epoch: u64,
    /// It waits until this epoch is over.
    after: u64,
}

/// The unanswered writes in the lanes of one client, and the commands that wait for them.
#[derive(Debug, Default)]
pub(super) struct PushOrder {
    /// The number of epochs that have ended, and whose writes are all answered.
    over: u64,
    /// Unanswered writes of each later epoch that has ended. The first number is never 0.
    ended: VecDeque<u32>,
    /// Unanswered writes of the current epoch.
    current: u32,
    /// The bucket of all unanswered writes, if they are known to have the same.
    only_bucket: Option<BucketId>,
    deferred: VecDeque<Deferred>,
}

impl PushOrder {
    /// Whether no write is unanswered.
    pub(super) fn is_idle(&self) -> bool {
        self.current == 0 && self.ended.is_empty()
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Whether a command must wait for other lanes. Its own lane keeps it in order anyway.
    #[inline]
    pub(super) fn holds_back(&self, bucket: BucketId, request: &Request) -> bool {
        !self.is_idle() && self.only_bucket != Some(bucket) && is_push(request)
    }

    /// Counts a command of a lane, and returns its epoch.
    #[inline]
    pub(super) fn count(&mut self, bucket: BucketId, request: &Request) -> u64 {
        if !is_awaited(request) {
            return NO_EPOCH;
        }
        let is_only = self.is_idle() || self.only_bucket == Some(bucket);
        self.only_bucket = is_only.then_some(bucket);
        self.current += 1;
        self.last_ended() + 1
    }

    /// Counts a command, and keeps it behind those that are deferred already.
    pub(super) fn defer(&mut self, bucket: BucketId, request: Request) {
        let waits = self.holds_back(bucket, &request);
        if waits && self.current > 0 {
            self.ended.push_back(std::mem::take(&mut self.current));
        }
        let after = if waits { self.last_ended() } else { 0 };
        let epoch = self.count(bucket, &request);
        self.deferred.push_back(Deferred { bucket, request, epoch, after });
    }

    /// Records the answer to a command of this epoch.
    #[inline]
    pub(super) fn answered(&mut self, epoch: u64) {
        if epoch == NO_EPOCH {
            return;
        }
        let position = (epoch - self.over - 1) as usize;
        *self.ended.get_mut(position).unwrap_or(&mut self.current) -= 1;
        while self.ended.pop_front_if(|count| *count == 0).is_some() {
            self.over += 1;
        }
    }

    /// Takes out the next command that may enter its lane.
    #[inline]
    pub(super) fn next_released(&mut self) -> Option<Deferred> {
        self.deferred.pop_front_if(|it| it.after <= self.over)
    }

    fn last_ended(&self) -> u64 {
        self.over + self.ended.len() as u64
    }
}
