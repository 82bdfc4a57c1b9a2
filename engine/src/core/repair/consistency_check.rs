//! The check that replicas hold the same, as a core takes part in it, see [`crate::group::check`].

use coracle_raft::GroupId;

use crate::CoreAddr;
use crate::api::stats::GroupDigest;
use crate::core::context::Context;
use crate::group::Group;
use crate::group::consistency::DigestReport;

impl Context {
    /// The newest digests that the replicas here have told, those of each group oldest first. They
    /// can be compared with those of other replicas at the same index.
    pub(in crate::core) fn digests(&self) -> Vec<GroupDigest> {
        let mut digests = Vec::new();
        for group in self.groups.shards() {
            let standing = group.checks.standing();
            let reports = group.checks.reports_of(self.config.addr.node);
            digests.extend(reports.map(|report| GroupDigest {
                group: group.id,
                index: report.index,
                digest: report.digest(),
                standing,
            }));
        }
        digests
    }

    /// Lets every group led here check at the next tick.
    pub(in crate::core) fn check_soon(&mut self) {
        let now = self.ticks;
        for group in self.groups.iter_mut().filter(|group| group.leads()) {
            group.checks.due = Some(now);
        }
    }

    /// Looks after the checks of one group, once per tick.
    pub(in crate::core) fn tick_checks(&mut self, id: GroupId) {
        let group = &mut self.groups[id];
        let interval = self.config.check_interval_ticks;
        let asked = group.checks.due.is_some_and(|due| due <= self.ticks);
        if interval > 0 || asked {
            // Asked for by hand where it is switched off: once.
            let interval = if interval > 0 { interval } else { u64::MAX >> 1 };
            group.tick_checks(self.ticks, interval, &self.clocks);
        }
        if group.leads() && (group.checks.is_diverged() || group.unknown_entry().is_some()) {
            self.shed_leadership(id);
        }
    }

    /// Another replica tells what it holds.
    pub(in crate::core) fn on_digest_report(&mut self, from: CoreAddr, bytes: &[u8]) {
        let report = DigestReport::parse(bytes).filter(|(id, report)| {
            let fits = |group: &Group| report.buckets.len() == group.store.buckets().len();
            self.is_replica(*id, from) && self.groups.get(*id).is_some_and(fits)
        });
        let Some((id, report)) = report.filter(|_| from.node != self.config.addr.node) else {
            self.counters.ignored_messages += 1;
            return;
        };
        let (index, group) = (report.index, &mut self.groups[id]);
        if group.checks.take(from.node, report) {
            group.compare(index, &mut self.state, &mut self.divergences);
        }
    }
}
