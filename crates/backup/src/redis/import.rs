//! Dumps as the source of a load.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use coracle_engine::command::FIELD_TIME_MS_MAX;
use coracle_engine::{SLOT_COUNT, SlotId};
use coracle_rdb::{Entry, Record, Unsupported};
use coracle_setup::data_dir::StoredLibraries;
use coracle_setup::fatal::Fatal;
use sha2::{Digest as _, Sha256};

use super::dump::Dump;
use super::lineage::Lineage;
use super::server::origin;
use super::survey::{Obstacle, Origin, Size, Survey};
use crate::load::matches_key;
use crate::{DatabaseMap, Progress, Source};

/// Dumps that were read once and are whole. As a [`Source`] it leaves out what cannot be moved.
#[derive(Debug)]
pub struct Import {
    parts: Vec<Part>,
    databases: DatabaseMap,
    libraries: BTreeSet<Vec<u8>>,
    is_single_server: Option<bool>,
}

#[derive(Debug)]
struct Part {
    dump: Dump,
    checksum: u64,
    /// The positions among the dump's keys of those whose obstacle is not in their first piece.
    left_out: BTreeSet<u64>,
}

/// The state of [`Import::survey`].
struct Surveyor<'a> {
    survey: Survey,
    pattern: Option<&'a [u8]>,
    databases: &'a DatabaseMap,
    now_ms: u64,
    /// For each slot of each database, the first dump that has a key in it.
    owners: BTreeMap<u32, Vec<Option<usize>>>,
    lineage: Lineage,
    /// Each primary of a Redis Cluster has them all.
    libraries: BTreeSet<Vec<u8>>,
}

impl Import {
    /// The number of libraries of functions that it will store.
    pub fn library_count(&self) -> usize {
        self.libraries.len()
    }

    /// Replaces what the dumps suggest by what their server has said.
    pub const fn set_single_server(&mut self, is_single: bool) {
        self.is_single_server = Some(is_single);
    }

    /// Reads all dumps. With a `pattern`, the survey has only the keys that match it.
    ///
    /// # Errors
    /// If a dump is damaged, two could have the same key, or two databases would get one number.
    pub fn survey(
        dumps: Vec<Dump>,
        pattern: Option<&[u8]>,
        databases: DatabaseMap,
        progress: &dyn Progress,
    ) -> Result<(Self, Survey), Fatal> {
        progress.begin("checking", dumps.iter().map(|dump| dump.len).sum());
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as u64);
        let (survey, owners, lineage, libraries) = Default::default();
        let mut surveyor =
            Surveyor { survey, pattern, databases: &databases, now_ms, owners, lineage, libraries };
        let parts = dumps.into_iter().map(|dump| surveyor.read(dump, progress));
        let parts = parts.collect::<Result<_, _>>()?;
        let Surveyor { mut survey, mut libraries, lineage, .. } = surveyor;
        survey.missing_slots = lineage.missing_slots();
        if libraries.iter().map(Vec::len).sum::<usize>() > StoredLibraries::BYTES_MAX {
            for _ in std::mem::take(&mut libraries) {
                survey.note(Obstacle::Feature(Unsupported::Functions), None);
            }
        }
        let is_single_server = lineage.is_single_server();
        Ok((Self { parts, databases, libraries, is_single_server }, survey))
    }
}

impl Source for Import {
    fn id(&self) -> String {
        let mut digest = Sha256::new();
        for part in &self.parts {
            digest.update(part.checksum.to_le_bytes());
            digest.update(part.dump.len.to_le_bytes());
        }
        format!("rdb-{}{}", hex::encode(&digest.finalize()[..8]), self.databases.suffix())
    }

    fn origin(&self) -> Option<String> {
        let endpoints = self.parts.iter().map(|part| part.dump.endpoint.as_deref());
        Some(origin(endpoints.collect::<Option<Vec<_>>>()?.into_iter()))
    }

    fn is_single_server(&self) -> Option<bool> {
        self.is_single_server
    }

    fn total_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.dump.len).sum()
    }

    fn libraries(&self) -> Result<Vec<Vec<u8>>, Fatal> {
        Ok(self.libraries.iter().cloned().collect())
    }

    fn read(
        &self,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        for part in &self.parts {
            let (mut position, mut is_wanted) = (0, false);
            let summary = part.dump.read(&self.databases, progress, |entry| {
                let Entry::Record(record) = entry else { return Ok(()) };
                if record.is_first {
                    position += 1;
                    is_wanted = Size::of(&record).is_ok() && !part.left_out.contains(&position);
                }
                if is_wanted { take(record) } else { Ok(()) }
            })?;
            if summary.checksum != part.checksum {
                let what = format!("{} has changed during the import", part.dump.name);
                return Err(Fatal::failed(what, "", "import a copy that nothing writes to"));
            }
        }
        Ok(())
    }
}

impl Surveyor<'_> {
    fn read(&mut self, dump: Dump, progress: &dyn Progress) -> Result<Part, Fatal> {
        // The size of the current key is `None` once it is known that it will not be imported.
        let (mut position, mut key_size, mut left_out) = (0, None, BTreeSet::new());
        let (mut overlap, mut has_far_time) = (None, false);
        let summary = dump.read(self.databases, progress, |entry| {
            let record = match entry {
                Entry::Record(record) => record,
                Entry::Library(source) => {
                    self.libraries.extend(self.pattern.is_none().then_some(source));
                    return Ok(());
                }
                Entry::Unsupported { what, key } => {
                    let key = key.as_ref().map(|(database, key)| (*database, &key[..]));
                    if key.map_or(self.pattern.is_none(), |(_, key)| self.matches(key)) {
                        self.survey.note(Obstacle::Feature(what), key);
                    }
                    return Ok(());
                }
            };
            if record.is_first {
                position += 1;
                has_far_time = false;
                self.lineage.add_key(SlotId::of_key(&record.key).get());
                key_size = self.matches(&record.key).then(Size::default);
            }
            let Some(size) = &mut key_size else { return Ok(()) };
            match Size::of(&record) {
                Ok(piece) => size.add(piece),
                Err(obstacle) => {
                    self.survey.note(obstacle, Some((record.database, &record.key)));
                    left_out.extend((!record.is_first).then_some(position));
                    key_size = None;
                    return Ok(());
                }
            }
            has_far_time |= record.value.field_times().iter().any(|&at| at > FIELD_TIME_MS_MAX);
            if record.is_last {
                if has_far_time {
                    self.survey.far_field_times.add(Some((record.database, &record.key)));
                }
                overlap = overlap.or(self.claim_slot(&record));
                match record.expires_at_ms {
                    Some(unix_ms) if unix_ms <= self.now_ms => self.survey.expired += 1,
                    _ => self.survey.add(&record, *size),
                }
            }
            Ok(())
        })?;
        if let Some((other, slot)) = overlap {
            let (first, second) = (&self.survey.origins[other].name, &dump.name);
            return Err(Fatal::failed(
                format!("{first} and {second} are not different shards of one Redis Cluster"),
                format!("both have keys in slot {slot}, so they may have the same key"),
                "name each primary once; merge other dumps one at a time, with --match '*'",
            ));
        }
        self.lineage.add_dump(&summary);
        let (name, server, rdb_version) = (dump.name.clone(), summary.server, summary.version);
        self.survey.origins.push(Origin { name, server, rdb_version, bytes: dump.len });
        Ok(Part { dump, checksum: summary.checksum, left_out })
    }

    fn matches(&self, key: &[u8]) -> bool {
        let mut fuel = u32::MAX;
        self.pattern.is_none_or(|it| matches_key(it, key, &mut fuel) == Some(true))
    }

    /// An earlier dump that has a key in the same slot, and the slot. To compare the keys
    /// themselves would take memory for each.
    fn claim_slot(&mut self, record: &Record) -> Option<(usize, u16)> {
        let (current, slot) = (self.survey.origins.len(), SlotId::of_key(&record.key).get());
        let owners = self.owners.entry(record.database);
        let owners = owners.or_insert_with(|| vec![None; SLOT_COUNT.into()]);
        let owner = *owners[usize::from(slot)].get_or_insert(current);
        (owner != current).then_some((owner, slot))
    }
}
