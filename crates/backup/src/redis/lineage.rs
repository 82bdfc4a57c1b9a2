//! What dumps tell of the servers that wrote them: a single one, or shards of a Redis Cluster.

use std::ops::RangeInclusive;

use coracle_engine::SLOT_COUNT;

use super::dump::Summary;

/// A range of slots without keys is no accident if so many would be expected in it.
const EXPECTED_SLOTS_MIN: usize = 40;
/// Few similar names can share a bit of their slots. So unless the dumps are known to be of a
/// cluster, a gap counts only with so many keys and slots.
const UNMARKED_KEYS_MIN: u64 = 5000;
const UNMARKED_SLOTS_MIN: usize = 1000;

/// The evidence of all dumps so far.
#[derive(Debug)]
pub(super) struct Lineage {
    dumps: usize,
    keys: u64,
    has_keys: Vec<bool>,
    has_slot_info: bool,
    has_other_databases: bool,
    names_servers: bool,
}

impl Default for Lineage {
    fn default() -> Self {
        Self {
            dumps: 0,
            keys: 0,
            has_keys: vec![false; SLOT_COUNT.into()],
            has_slot_info: false,
            has_other_databases: false,
            names_servers: false,
        }
    }
}

impl Lineage {
    pub(super) fn add_key(&mut self, slot: u16) {
        self.keys += 1;
        self.has_keys[usize::from(slot)] = true;
    }

    pub(super) const fn add_dump(&mut self, summary: &Summary) {
        self.dumps += 1;
        self.has_slot_info |= summary.has_slot_info;
        self.has_other_databases |= summary.has_other_databases;
        self.names_servers |= summary.server.is_some();
    }

    /// `None` for dumps that name no server, such as exports of Coracle. Before Redis 7.4, the dump
    /// of a cluster with one shard is like that of a single server, and counts as that.
    pub(super) fn is_single_server(&self) -> Option<bool> {
        match self.is_marked_as_cluster() || self.missing_slots().is_some() {
            true => Some(false),
            false => self.names_servers.then_some(true),
        }
    }

    /// The longest range of slots without keys, if a shard of a Redis Cluster must have had it.
    pub(super) fn missing_slots(&self) -> Option<RangeInclusive<u16>> {
        let used = self.has_keys.iter().filter(|&&it| it).count();
        let could_be_shard = self.names_servers
            && !self.has_other_databases
            && self.keys >= UNMARKED_KEYS_MIN
            && used >= UNMARKED_SLOTS_MIN;
        let (mut start, mut gap) = (0, 0..0);
        for run in self.has_keys.chunk_by(|a, b| a == b) {
            if !run[0] && run.len() > gap.len() {
                gap = start..start + run.len();
            }
            start += run.len();
        }
        let is_telling = gap.len() * used >= EXPECTED_SLOTS_MIN * usize::from(SLOT_COUNT);
        ((self.is_marked_as_cluster() || could_be_shard) && is_telling)
            .then(|| gap.start as u16..=gap.end as u16 - 1)
    }

    /// A cluster that writes no slots into its dumps has only database 0.
    const fn is_marked_as_cluster(&self) -> bool {
        self.has_slot_info || (self.dumps > 1 && !self.has_other_databases)
    }
}

#[cfg(test)]
mod tests {
    use coracle_engine::SlotId;

    use super::*;

    fn of(names: impl Iterator<Item = String>, slots: u16, has_slot_info: bool) -> Lineage {
        let mut lineage = Lineage::default();
        let all = names.map(|name| SlotId::of_key(name.as_bytes()).get());
        all.filter(|&slot| slot < slots).for_each(|slot| lineage.add_key(slot));
        lineage.add_dump(&Summary {
            server: Some("Redis".into()),
            version: 10,
            checksum: 0,
            has_slot_info,
            has_other_databases: false,
        });
        lineage
    }

    #[test]
    fn a_shard_is_known_by_its_slots() {
        let names = |count| (0..count).map(|number| format!("user:{number}"));
        for (count, has_slot_info) in [(30_000, false), (1000, true)] {
            let shard = of(names(count), 5461, has_slot_info);
            assert_eq!(shard.is_single_server(), Some(false));
            assert_eq!(shard.missing_slots().map(|it| *it.end()), Some(SLOT_COUNT - 1));
        }
        let whole = of(names(1000), SLOT_COUNT, true);
        assert_eq!((whole.is_single_server(), whole.missing_slots()), (Some(false), None));
    }

    /// The slots of names that differ in few digits are far from random.
    #[test]
    fn numbered_keys_of_a_single_server_leave_no_gap() {
        for (count, suffix) in
            [5000, 10_000].into_iter().flat_map(|it| (0..64).map(move |n| (it, n)))
        {
            let names = (0..count).map(|number| format!("k:{number:06}{}", "x".repeat(suffix)));
            let single = of(names, SLOT_COUNT, false);
            assert_eq!(single.is_single_server(), Some(true), "{count} {suffix}");
        }
    }
}
