//! A backup that is being written: it holds the lock, and exists only once it is published.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use coracle_control::Configuration;
use coracle_engine::backup::EntryId;
use coracle_rdb::Record;
use coracle_setup::fatal::{Exit, Fatal};

use crate::catalog::{self, Run};
use crate::format::frames::{FrameWriter, Objects, objects_of};
use crate::format::layer::{LayerWriter, Stored, Writers};
use crate::format::manifest::{Manifest, Name, Summary, is_chosen};
use crate::format::part::{Part, sum_by_database};
use crate::format::watch::Watch;
use crate::{Backup, Lock, Progress, SavedSettings, SavedUsers, Target, holds, libraries};

/// The next backup of a target. If it is dropped unpublished, its objects are removed.
pub(crate) struct Draft<'a> {
    pub(super) target: &'a Target,
    pub(super) lock: Lock<'a>,
    /// The backups that were there when it took the lock.
    earlier: Vec<Name>,
    pub(crate) writers: Writers<'a>,
    /// They go into its manifest.
    pub(super) users: Option<SavedUsers>,
    pub(super) settings: Option<SavedSettings>,
    /// The sources of the libraries of functions.
    pub(crate) libraries: Vec<Vec<u8>>,
    pub(super) standalone_databases: bool,
    /// As of the newest backup, which is its own once that is published.
    pub(super) watch: Option<Watch>,
    may_lose: BTreeSet<u8>,
    run: Run,
    /// A manifest may refer to its objects.
    is_published: bool,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(target: &'a Target) -> Result<Self, Fatal> {
        Self::of_run(target, RandomState::new().hash_one(()) as u32)
    }

    /// `id` goes into the names of its objects.
    pub(crate) fn of_run(target: &'a Target, id: u32) -> Result<Self, Fatal> {
        let (lock, earlier) = (target.lock()?, catalog::names(target)?);
        let run = Run { number: earlier.last().map_or(1, |it| it.number.saturating_add(1)), id };
        let writer = |series| FrameWriter::new(target, format!("{run}-{series}"));
        let writers = Writers { records: writer('r'), lists: writer('l') };
        Ok(Self {
            target,
            lock,
            earlier,
            writers,
            users: None,
            settings: None,
            libraries: Vec::new(),
            standalone_databases: false,
            watch: None,
            may_lose: BTreeSet::new(),
            run,
            is_published: false,
        })
    }

    /// The newest backup.
    pub(super) fn previous(&self) -> Option<Name> {
        self.earlier.last().copied()
    }

    /// Refuses a target that another cluster or a newer version has written to. Otherwise a new,
    /// empty cluster with an old schedule would prune the backups that are to fill it.
    pub(crate) fn check_owner(&self, cluster_id: u32) -> Result<(), Fatal> {
        for name in self.earlier.iter().rev() {
            match name.summary(self.target) {
                Ok(summary) if summary.cluster_id == cluster_id => break,
                Ok(summary) => {
                    return Err(Fatal::new(
                        Exit::WrongIdentity,
                        format!("{} holds the backups of another cluster", self.target),
                        format!("they are of cluster {}, not {cluster_id}", summary.cluster_id),
                        "give each cluster a folder or prefix of its own, also a restored one",
                    ));
                }
                Err(error) if error.exit == Exit::DataDamaged => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Finds the held backups. The databases in `may_lose` cause no new hold.
    pub(crate) fn watch(
        &mut self,
        may_lose: &BTreeSet<u8>,
        progress: &dyn Progress,
    ) -> Result<(), Fatal> {
        self.watch = Some(holds::watch(self.target, &self.earlier, may_lose, progress)?);
        self.may_lose.clone_from(may_lose);
        Ok(())
    }

    /// Removes what interrupted backups have left.
    pub(crate) fn remove_leftovers(&self) -> Result<(), Fatal> {
        catalog::remove_leftovers(self.target, &self.lock)
    }

    /// Stores the open objects, and returns all that it has stored.
    pub(super) fn flush(&mut self) -> Result<Objects, Fatal> {
        let Writers { records, lists } = &mut self.writers;
        records.flush()?;
        lists.flush()?;
        Ok(records.stored.clone().into_iter().chain(lists.stored.clone()).collect())
    }

    /// Writes index and manifest. `summary` has cluster, time, report and the chosen databases;
    /// `older` has the objects of the previous backup.
    pub(crate) fn publish(
        &mut self,
        summary: Summary,
        (buckets, parts): (u16, &[Part]),
        older: &Objects,
    ) -> Result<Summary, Fatal> {
        let json = serde_json::to_vec(parts).expect("its maps have numbers as keys");
        let index = self.writers.lists.append_all(&json)?;
        let payload = libraries::encode(&self.libraries);
        let libraries = payload.map_or(Ok(Vec::new()), |it| self.writers.lists.append_all(&it))?;
        let own = self.flush()?;
        let counts: Option<Vec<_>> = parts.iter().map(|part| part.databases.clone()).collect();
        let chosen = counts.map(|it| it.into_iter().flatten().filter(|it| summary.covers(it.0)));
        let databases = chosen.map(sum_by_database);
        let all = || parts.iter().map(|part| part.keys).sum();
        let summary = Summary {
            number: self.run.number,
            keys: databases.as_ref().map_or_else(all, |counts| counts.values().sum()),
            databases,
            bytes: parts.iter().map(|part| part.bytes).sum(),
            users: self.users.as_ref().map_or(0, SavedUsers::count),
            written_bytes: own.values().sum(),
            ..summary
        };
        let used = objects_of(parts.iter().flat_map(Part::extents).chain(&index).chain(&libraries));
        let mut objects: Objects = older.clone().into_iter().chain(own).collect();
        objects.retain(|object, _| used.contains(object.as_str()));
        let name = Name { number: self.run.number, time_ms: summary.time_ms };
        let (users, settings) = (self.users.clone(), self.settings.clone());
        let standalone_databases = self.standalone_databases;
        let mut watch = self.watch.clone();
        watch.iter_mut().for_each(|watch| watch.observe(&summary, &self.may_lose));
        let manifest = Manifest {
            summary,
            buckets,
            index,
            objects,
            users,
            settings,
            libraries,
            standalone_databases,
            watch,
        };
        self.lock.check()?;
        // Also if storing it seems to fail.
        self.is_published = true;
        self.target.put(&name.manifest(), &manifest.encode())?;
        // The lock may have lapsed while the manifest was on its way. If it has not, every later
        // writer sees this backup.
        let held = self.lock.check();
        held.and(self.confirm(name))?;
        self.watch = manifest.watch;
        Ok(manifest.summary)
    }

    /// Checks that a new manifest counts and has its objects, and otherwise removes it. So a
    /// success does not rest on the lock alone, which not all servers keep exclusive.
    fn confirm(&self, name: Name) -> Result<(), Fatal> {
        let all = catalog::names(self.target)?;
        let cause = match all.iter().filter(|it| it.number == name.number).eq([&name]) {
            true => match Backup::named(self.target, name) {
                Err(error) if error.exit == Exit::DataDamaged => {
                    format!("{}: {}", error.what, error.cause)
                }
                opened => return opened.map(drop),
            },
            false => "another writer has had the target meanwhile".to_owned(),
        };
        self.target.delete(&name.manifest())?;
        let fix = "run the command again, and give each writer a place of its own";
        Err(Fatal::failed(format!("the new backup in {} was withdrawn", self.target), cause, fix))
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        let Writers { records, lists } = &self.writers;
        if !self.is_published && records.stored.len() + lists.stored.len() > 0 {
            // Otherwise the next backup removes them.
            let _ = catalog::remove_run(self.target, self.run);
        }
    }
}

/// Writes a full backup from records in any order. A string may come in pieces.
pub(crate) struct RecordWriter<'a> {
    draft: Draft<'a>,
    cluster_id: u32,
    only: BTreeSet<u8>,
    counts: BTreeMap<u8, u64>,
    layer: LayerWriter,
    body: Vec<u8>,
}

impl<'a> RecordWriter<'a> {
    /// Takes the lock of the target, which must have no backups of another cluster. The backup has
    /// `only` these databases, unless there are none.
    pub(crate) fn new(
        target: &'a Target,
        cluster: &Configuration,
        only: BTreeSet<u8>,
        progress: &dyn Progress,
    ) -> Result<Self, Fatal> {
        let (mut draft, cluster_id) = (Draft::new(target)?, cluster.cluster_id);
        draft.standalone_databases = cluster.has_standalone_databases();
        draft.check_owner(cluster_id)?;
        draft.remove_leftovers()?;
        draft.watch(&BTreeSet::new(), progress)?;
        let (counts, layer, body) = Default::default();
        Ok(Self { draft, cluster_id, only, counts, layer, body })
    }

    /// The newest backup of its target.
    pub(crate) fn previous(&self) -> Option<Name> {
        self.draft.previous()
    }

    pub(crate) fn add(&mut self, record: &Record) -> Result<(), Fatal> {
        let stored = Stored::of_record(record, &mut self.body);
        if !is_chosen(&self.only, stored.database) {
            return Ok(());
        }
        *self.counts.entry(stored.database).or_default() += u64::from(stored.is_last());
        self.layer.add(EntryId::default(), &stored, &mut self.draft.writers)
    }

    pub(crate) fn finish(
        mut self,
        time_ms: u64,
        report: serde_json::Value,
        users: Option<SavedUsers>,
        settings: Option<SavedSettings>,
        libraries: Vec<Vec<u8>>,
    ) -> Result<Summary, Fatal> {
        (self.draft.users, self.draft.settings, self.draft.libraries) =
            (users, settings, libraries);
        let cluster_id = self.cluster_id;
        let layer = self.layer.finish(0, &mut self.draft.writers)?;
        let (keys, bytes, databases) = (layer.keys, layer.bytes, Some(self.counts));
        let part = Part { keys, databases, bytes, layers: vec![layer], ..Part::default() };
        let (report, only_databases) = (Some(report), self.only);
        let summary = Summary { cluster_id, time_ms, report, only_databases, ..Summary::default() };
        self.draft.publish(summary, (0, &[part]), &Objects::new())
    }
}
