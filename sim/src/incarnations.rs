//! The true incarnation of each section of a core's checkpoints, by the order in which sections and
//! resets were made. Every recovery is compared with it.

use std::collections::BTreeMap;

use coracle_engine::{BucketId, CheckpointWork};
use coracle_raft::{GroupId, Incarnation, LogLocation, Record};

/// A section by its file, group and bucket.
pub(crate) type SectionId = (u64, GroupId, BucketId);

/// A reset that a core has appended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reset {
    pub(crate) group: GroupId,
    pub(crate) location: LogLocation,
    pub(crate) incarnation: Incarnation,
}

/// What a start has read.
#[derive(Default)]
pub(crate) struct Read {
    pub(crate) sections: Vec<SectionId>,
    pub(crate) sections_in_use: Vec<SectionId>,
    pub(crate) resets: Vec<LogLocation>,
    pub(crate) incarnations: BTreeMap<GroupId, Incarnation>,
}

/// The sections and resets on one disk. Resets are numbered from 1 over all groups.
#[derive(Default)]
pub(crate) struct IncarnationModel {
    reset_count: u64,
    /// The count when each section was taken.
    sections: BTreeMap<SectionId, u64>,
    /// Resets that a crash may lose, oldest first.
    in_flight: Vec<(u64, Reset)>,
    /// The newest durable reset of each group.
    durable: BTreeMap<GroupId, (u64, Incarnation)>,
}

impl IncarnationModel {
    /// Notes the output of one drain, whose sections were taken before it.
    pub(crate) fn drained(&mut self, work: &[CheckpointWork], resets: Vec<Reset>) {
        for work in work {
            if let CheckpointWork::Section { number, group, bucket, .. } = *work {
                self.sections.insert((number, group, BucketId(bucket)), self.reset_count);
            }
        }
        for reset in resets {
            self.reset_count += 1;
            self.in_flight.push((self.reset_count, reset));
        }
    }

    /// Notes records that have become durable.
    pub(crate) fn persisted(&mut self, records: &[Record]) {
        let count = records.iter().filter(|it| matches!(it, Record::Reset { .. })).count();
        for (number, reset) in self.in_flight.drain(..count) {
            self.durable.insert(reset.group, (number, reset.incarnation));
        }
    }

    /// Checks a start. `groups` have replicas that go on with what the files hold.
    pub(crate) fn recovered(
        &mut self,
        read: &Read,
        groups: impl Iterator<Item = GroupId>,
    ) -> Result<(), String> {
        for (number, reset) in self.in_flight.drain(..) {
            if read.resets.contains(&reset.location) {
                self.durable.insert(reset.group, (number, reset.incarnation));
            }
        }
        for group in groups {
            let (began, written) = self.durable.get(&group).copied().unwrap_or_default();
            let found = read.incarnations.get(&group).copied().unwrap_or_default();
            if found != written {
                return Err(format!("{group} has written {written:?}, and finds {found:?}"));
            }
            for section @ (file, ..) in read.sections.iter().filter(|it| it.1 == group) {
                let is_own = self.sections[section] >= began;
                if !is_own && read.sections_in_use.contains(section) {
                    return Err(format!("{group} uses checkpoint {file} of a predecessor"));
                }
                if is_own && *file < u64::from(written.get()) {
                    return Err(format!("{group} is in checkpoint {file}, below its {written:?}"));
                }
            }
        }
        Ok(())
    }
}
