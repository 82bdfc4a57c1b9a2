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
    /// Checks the output of one drain, whose sections were taken before it.
    pub(crate) fn drained(
        &mut self,
        work: &[CheckpointWork],
        resets: Vec<Reset>,
    ) -> Result<(), String> {
        for work in work {
            if let CheckpointWork::Section { number, group, bucket, .. } = *work {
                let in_flight = self.in_flight.iter().rfind(|(_, reset)| reset.group == group);
                let durable = self.durable.get(&group).copied().unwrap_or_default().1;
                let newest = in_flight.map_or(durable, |(_, reset)| reset.incarnation);
                if number < u64::from(newest.get()) {
                    return Err(format!("{group} is in checkpoint {number}, below its {newest:?}"));
                }
                self.sections.insert((number, group, BucketId(bucket)), self.reset_count);
            }
        }
        for reset in resets {
            self.reset_count += 1;
            self.in_flight.push((self.reset_count, reset));
        }
        Ok(())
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
            let is_former = |it: &&SectionId| it.1 == group && self.sections[*it] < began;
            if let Some((file, ..)) = read.sections_in_use.iter().find(is_former) {
                return Err(format!("{group} uses checkpoint {file} of a predecessor"));
            }
        }
        Ok(())
    }
}
