//! Finds the segments behind the oldest live value in which no value is needed any more.
//!
//! Values only move to newer segments, so an empty segment stays empty. Once two checkpoints have
//! begun after that and are complete, only a snapshot or a backup can still refer to it.

use crate::core::context::Context;
use crate::core::space::log_release;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::store::LiveBytes;

/// The segments that were empty when each of the two newest checkpoints began, older one first.
/// Nothing is known of the checkpoints of an earlier process.
#[derive(Debug, Default)]
pub(in crate::core) struct EmptySegments([Vec<u64>; 2]);

impl EmptySegments {
    /// Takes what [`find`] returned at the beginning of a checkpoint that is complete now.
    pub(super) fn checkpointed(&mut self, empty: Vec<u64>) {
        self.0 = [std::mem::take(&mut self.0[1]), empty];
    }

    /// See [`crate::Core::unneeded_segments`].
    pub(in crate::core) fn unneeded(&self, ctx: &Context) -> Vec<u64> {
        let sent = LiveBytes::sum(ctx.groups.iter().flat_map(Group::sent_values));
        let empty = if planted(Bug::ReserveNeverRegained) { &[][..] } else { &self.0[0] };
        empty.iter().copied().filter(|&segment| sent.bytes_in(segment) == 0).collect()
    }
}

/// The segments behind the oldest live value that have none, and will get none.
pub(super) fn find(ctx: &Context) -> Vec<u64> {
    let (live, end) = (live_bytes(ctx), log_release::oldest_pending(ctx));
    let numbers = live.oldest().unwrap_or(u64::MAX)..end.unwrap_or(ctx.newest_segment);
    numbers.filter(|&segment| live.bytes_in(segment) == 0).collect()
}

/// The live bytes of all buckets together.
pub(in crate::core) fn live_bytes(ctx: &Context) -> LiveBytes {
    LiveBytes::sum(ctx.groups.iter().flat_map(|group| group.store.buckets()).map(|it| it.live()))
}
