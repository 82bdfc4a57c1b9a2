//! Finds the keys of database 0 that an earlier release has stored, and that this one would take
//! for keys of a colocated database (`docs/operations/upgrade.md`).

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::{EntryKind, GroupId, LogIndex, Record};

use crate::command::encoding::CommandView;
use crate::ids::database::former_slot;
use crate::snapshot::section;
use crate::{BucketId, ClusterMap};

/// Keys that are kept, to be shown.
const FOUND_MAX: usize = 16;

/// Looks through what a [`Recovery`](super::Recovery) of one core would use, in the same order.
#[derive(Debug)]
pub struct ReservedKeys<'a> {
    map: &'a ClusterMap,
    /// The index of the newest section of each bucket.
    sections: BTreeMap<BucketId, LogIndex>,
    found: BTreeSet<Vec<u8>>,
}

impl<'a> ReservedKeys<'a> {
    /// For a core of this cluster.
    pub const fn new(map: &'a ClusterMap) -> Self {
        Self { map, sections: BTreeMap::new(), found: BTreeSet::new() }
    }

    /// Takes a section of a checkpoint, those of the newest file first. Damage is left to recovery.
    pub fn section(&mut self, bytes: &[u8]) {
        let Ok(about) = section::about(bytes) else { return };
        if self.sections.contains_key(&about.bucket) {
            return;
        }
        let read = section::each(bytes, &mut |item| {
            if former_slot(item.key()).is_some_and(|it| self.map.bucket_of(it) == about.bucket) {
                self.add(item.key());
            }
            Ok(())
        });
        self.sections.extend(read.ok().map(|()| (about.bucket, about.at.index)));
    }

    /// After all sections: whether the entry at `index` would be applied again.
    pub fn is_replayed(&self, group: GroupId, index: LogIndex) -> bool {
        let lacks = |bucket| self.sections.get(&BucketId(bucket)).is_none_or(|&at| at < index);
        group < self.map.controller() && self.map.buckets_of(group).any(lacks)
    }

    /// Takes a record of the log.
    pub fn record(&mut self, record: &Record) {
        if let Record::Entry { group, entry } = record
            && entry.kind == EntryKind::Command
            && self.is_replayed(*group, entry.index)
            && let Some(view) = CommandView::parse(entry.payload.bytes())
            && let Some(key) = view.reserved_key(self.map.bucket_count())
        {
            self.add(key);
        }
    }

    /// The first few keys that were found.
    pub fn found(&self) -> impl Iterator<Item = &[u8]> {
        self.found.iter().map(|key| &key[..])
    }

    fn add(&mut self, key: &[u8]) {
        if self.found.len() < FOUND_MAX {
            self.found.insert(key.to_vec());
        }
    }
}
