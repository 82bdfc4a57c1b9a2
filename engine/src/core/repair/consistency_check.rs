//! The core's part of the consistency check between replicas, see `group::checks`.

use coracle_raft::GroupId;

use crate::api::stats::GroupDigest;
use crate::core::context::Context;
use crate::core::leaders::leadership;
use crate::group::Group;
use crate::group::checks::DigestReport;
use crate::{CoreAddr, DiskSpace};

/// The newest digests that the replicas here have reported, those of each group oldest first. They
/// can be compared with those of other replicas at the same index.
pub(in crate::core) fn digests(ctx: &Context) -> Vec<GroupDigest> {
    let mut digests = Vec::new();
    for group in ctx.groups.shards() {
        let standing = group.checks.standing();
        let reports = group.checks.complete_reports_of(ctx.config.addr.node);
        digests.extend(reports.map(|report| GroupDigest {
            group: group.id,
            index: report.index,
            digest: report.digest(),
            standing,
        }));
    }
    digests
}

/// Schedules a consistency check in every group led here for the next tick.
pub(in crate::core) fn check_soon(ctx: &mut Context) {
    let now = ctx.ticks;
    for group in ctx.groups.iter_mut().filter(|group| group.leads()) {
        group.checks.schedule(now);
    }
}

/// Drives the consistency checks of one group; called once per tick.
pub(in crate::core) fn tick_checks(ctx: &mut Context, id: GroupId) {
    let group = &mut ctx.groups[id];
    let interval = ctx.config.check_interval_ticks;
    let asked = group.checks.is_due(ctx.ticks);
    // Each check takes a block of the log, of which a full disk has few left.
    if (interval > 0 || asked) && ctx.space < DiskSpace::Scarce {
        // Asked for by hand where it is switched off: once.
        let interval = if interval > 0 { interval } else { u64::MAX >> 1 };
        group.tick_checks(ctx.ticks, interval, &ctx.clocks);
    }
    if group.leads() && (group.checks.is_diverged() || group.unknown_entry().is_some()) {
        leadership::shed_leadership(ctx, id);
    }
}

/// Handles the digest report of another replica.
pub(in crate::core) fn on_digest_report(ctx: &mut Context, from: CoreAddr, bytes: &[u8]) {
    let report = DigestReport::parse(bytes).filter(|(id, report)| {
        let fits = |group: &Group| report.buckets.len() == group.store.buckets().len();
        ctx.is_replica(*id, from) && ctx.groups.get(*id).is_some_and(fits)
    });
    let Some((id, report)) = report.filter(|_| from.node != ctx.config.addr.node) else {
        ctx.counters.ignored_messages += 1;
        return;
    };
    let (index, group) = (report.index, &mut ctx.groups[id]);
    if group.checks.take(from.node, report) {
        group.compare(index, &mut ctx.state, ctx.outgoing.divergences());
    }
}
