//! What drivers call to get key events.

use coracle_raft::GroupId;

use super::feed::Barrier;
use crate::core::Core;
use crate::request::Origin;
use crate::{EventBatch, EventFilter};

impl Core {
    /// Says whether notifications are on. Only then do the commands that this core coordinates log
    /// the names of their events.
    pub const fn set_notifications(&mut self, are_on: bool) {
        self.ctx.has_notifications = are_on;
    }

    /// Starts, changes or ends the feed of a shard. It has all events that pass `filter` and are
    /// committed after a later [`Core::event_barrier`] is passed, and perhaps others.
    pub fn follow_events(&mut self, shard: GroupId, filter: Option<EventFilter>) {
        self.feeds.follow(shard, filter);
    }

    /// Puts a barrier into the feeds of these shards, behind all that is committed now.
    pub fn event_barrier(&mut self, shards: impl IntoIterator<Item = GroupId>) -> Barrier {
        self.feeds.barrier(shards)
    }

    /// Whether all events of a shard before a barrier were accepted, or a gap in their place.
    pub fn has_passed(&self, shard: GroupId, barrier: Barrier) -> bool {
        self.feeds.has_passed(shard, barrier)
    }

    /// The ticks since the feed of a shard was last up to date; `None` until it has begun.
    pub fn event_lag_ticks(&self, shard: GroupId) -> Option<u64> {
        self.feeds.current_at(shard).map(|tick| self.ctx.ticks - tick)
    }

    /// Lets the feed of a batch go on. Returns false if that feed has ended: the batch is then to
    /// be dropped.
    pub fn accept_events(&mut self, batch: &EventBatch) -> bool {
        self.feeds.accept(batch)
    }

    /// The memory of this core's journals.
    pub const fn journal_bytes(&self) -> usize {
        self.ctx.groups.journal_bytes()
    }

    /// Limits that memory. [`Core::share_memory`] does so too. Default: 16 MiB.
    pub fn set_journal_bytes_max(&mut self, bytes: usize) {
        self.event_source.set_bytes_max(bytes);
    }

    /// Sends the requests that feeds need.
    pub(in crate::core) fn send_for_feeds(&mut self) {
        for shard in self.feeds.take_due() {
            for (id, command) in self.feeds.requests(shard, &self.ctx).into_iter().flatten() {
                self.route(self.ctx.own_task(Origin::Feed { shard, id }, command));
            }
        }
    }
}
