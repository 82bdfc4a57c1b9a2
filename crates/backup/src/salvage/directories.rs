//! Read-only access to the data directories. A file that cannot be read costs only what it holds.

use std::fs;
use std::path::PathBuf;

use coracle_acl::Users;
use coracle_driver::RecoveryVisitor;
use coracle_engine::salvage::Salvage;
use coracle_engine::{ClusterMap, CoreAddr, CoreId, Recovery};
use coracle_raft::Record;
use coracle_setup::data_dir::{Offline, is_used};
use coracle_setup::fatal::{Exit, Fatal};
use coracle_wal::{Examination, Found, Identity, RealDisk, RecoveryReport};

use super::copies::Knowledge;
use crate::{Progress, SavedSettings, SavedUsers};

/// Directories of distinct nodes of one cluster. No node can start on them meanwhile.
pub(super) struct Directories {
    all: Vec<Offline>,
    /// The newest layout that any of them knows.
    pub(super) map: ClusterMap,
}

impl Directories {
    pub(super) fn open(paths: &[PathBuf], progress: &dyn Progress) -> Result<Self, Fatal> {
        let mut all: Vec<Offline> = Vec::new();
        for path in paths {
            let next = Offline::open(path).map_err(|fatal| match fatal.exit {
                Exit::WrongIdentity if is_used(path) => Fatal {
                    fix: "stop that node, or leave out --from-data to back up a running cluster"
                        .to_owned(),
                    ..fatal
                },
                _ => fatal,
            })?;
            all.iter().try_for_each(|earlier| check_pair(earlier, &next))?;
            for fatal in next.starts_files().into_iter().filter_map(|(_, read)| read.err()) {
                progress.warn(&format!("{}: {}", fatal.what, fatal.cause));
            }
            all.push(next);
        }
        let newest = all.iter().map(|it| &it.map).max_by_key(|map| map.number()).cloned();
        let none = || Fatal::usage("there is nothing to read", "no directory was given", "");
        Ok(Self { map: Salvage::layout(newest.ok_or_else(none)?), all })
    }

    /// The newest users that any of them has.
    pub(super) fn users(&self, progress: &dyn Progress) -> Result<Option<SavedUsers>, Fatal> {
        let newest = self.intact(Offline::users, progress)?.into_iter().max_by_key(Users::version);
        Ok(newest.map(|users| SavedUsers(users.to_file())))
    }

    /// The newest stored settings that any of them has.
    pub(super) fn settings(&self, progress: &dyn Progress) -> Result<Option<SavedSettings>, Fatal> {
        let all = self.intact(Offline::settings, progress)?.into_iter();
        Ok(all.max_by_key(|it| it.version).and_then(|it| SavedSettings::new(it.values)))
    }

    /// The sources of the newest libraries of functions that any of them has.
    pub(super) fn libraries(&self, progress: &dyn Progress) -> Result<Vec<Vec<u8>>, Fatal> {
        let all = self.intact(Offline::libraries, progress)?.into_iter();
        let newest = all.max_by_key(|libraries| libraries.version).unwrap_or_default();
        Ok(newest.sources().map(Vec::from).collect())
    }

    /// The intact copies of a file. It is an error if there are only damaged ones.
    fn intact<T>(
        &self,
        read: fn(&Offline) -> Result<Option<T>, Fatal>,
        progress: &dyn Progress,
    ) -> Result<Vec<T>, Fatal> {
        let (mut intact, mut damage) = (Vec::new(), None);
        for dir in &self.all {
            match read(dir) {
                Ok(copy) => intact.extend(copy),
                Err(error) => {
                    progress.warn(&format!("{}: {}", error.what, error.cause));
                    damage = Some(error);
                }
            }
        }
        damage.filter(|_| intact.is_empty()).map_or(Ok(intact), Err)
    }

    /// The fewest parts for which each directory has all shards of a part on one core. Usually that
    /// is the number of cores. If those differ, logs are read more than once.
    pub(super) fn part_count(&self) -> u16 {
        let shards = self.map.group_count() as u16;
        let fits = |count: &u16| self.all.iter().all(|dir| count.is_multiple_of(dir.cores));
        (1..shards).find(fits).unwrap_or(shards)
    }

    /// The files with the shards of one part, in each directory.
    pub(super) fn logs<'a>(&'a self, part: CoreId) -> Vec<Log<'a>> {
        let log = |dir: &'a Offline| {
            let core = part.0 % dir.cores;
            let identity = dir.log_identity(core);
            // Its own configuration may be damaged, and all others from before it joined.
            let is_known = self.map.core_count_of(identity.node) == dir.cores;
            let map = if is_known { &self.map } else { &dir.map };
            Log {
                dir,
                map,
                disk: RealDisk::read_only(&dir.core_dir(core)),
                identity,
                core: CoreId(core),
            }
        };
        self.all.iter().map(log).collect()
    }
}

fn check_pair(a: &Offline, b: &Offline) -> Result<(), Fatal> {
    let both = format!("{} and {}", a.path.display(), b.path.display());
    // Clusters of one name differ in the random id of their configurations.
    let id = |dir: &Offline| (dir.map.number() > 0).then(|| dir.map.configuration().cluster_id);
    let counts = |dir: &Offline| (dir.map.bucket_count(), dir.map.shard_count());
    let cause = match id(a).zip(id(b)) {
        _ if a.cluster != b.cluster => format!("they are named {} and {}", a.cluster, b.cluster),
        Some((a, b)) if a != b => format!("they have the ids {a} and {b}"),
        _ if counts(a) != counts(b) => "their numbers of shards differ".to_owned(),
        _ if a.node == b.node => {
            let (what, cause) =
                (format!("{both} are of the same node"), format!("node {}", a.node));
            return Err(Fatal::usage(what, cause, "give only the newest directory of each node"));
        }
        _ => return Ok(()),
    };
    let what = format!("{both} are of different clusters");
    Err(Fatal::new(Exit::WrongIdentity, what, cause, "give only directories of one cluster"))
}

/// The log and the checkpoints of one core of one node.
pub(super) struct Log<'a> {
    dir: &'a Offline,
    map: &'a ClusterMap,
    disk: RealDisk,
    identity: Identity,
    core: CoreId,
}

/// For each log with its reader, whether another directory shows it to be an old copy.
pub(super) fn old_copies(
    logs: &[Log<'_>],
    readers: &[Option<Examination<'_, RealDisk>>],
) -> Result<Vec<bool>, Fatal> {
    let both = logs.iter().zip(readers);
    let all: Vec<_> =
        both.map(|(log, it)| Knowledge::read(log.dir, log.addr(), it.as_ref()?)).collect();
    all.iter().map(|it| it.as_ref().map_or(Ok(false), |it| it.is_outdated(&all))).collect()
}

impl Log<'_> {
    pub(super) fn file_bytes(&self) -> u64 {
        let files = fs::read_dir(self.disk.dir()).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum()
    }

    /// Opens the log for reading single records; `None` if it is unreadable as a whole.
    pub(super) fn examine(
        &self,
        progress: &dyn Progress,
    ) -> Result<Option<Examination<'_, RealDisk>>, Fatal> {
        let opened = self.tolerate(Examination::open(&self.disk, Some(self.identity)), progress)?;
        if opened.as_ref().is_some_and(|log| !log.report().is_clean()) {
            progress.warn(&format!("the log in {} is damaged", self.disk.dir().display()));
        }
        Ok(opened)
    }

    /// What a start would find.
    pub(super) fn recover(&self, progress: &dyn Progress) -> Result<Recovery, Fatal> {
        let mut recovery = self.empty();
        let read = coracle_wal::read_checkpoints(&self.disk, self.identity, &mut |section| {
            recovery.section(section.checkpoint, section.bytes, section.release_pages);
        });
        if let Some((_, report)) = self.tolerate(read, progress)?
            && !(report.damaged_files.is_empty() && report.damaged_sections.is_empty())
        {
            progress.warn(&format!("a checkpoint in {} is damaged", self.disk.dir().display()));
        }
        let visitor = &mut RecoveryVisitor(&mut recovery);
        let read = coracle_wal::inspect(&self.disk, Some(self.identity), visitor);
        // `examine` has warned of it.
        let report = self.tolerate(read, &())?;
        self.complete(&mut recovery, report.as_ref());
        Ok(recovery)
    }

    /// A start drops all that a group has written after a loss of unknown records. These are the
    /// entries of such groups since their last hole.
    pub(super) fn behind_damage(
        &self,
        log: &mut Examination<'_, RealDisk>,
        progress: &dyn Progress,
    ) -> Option<Recovery> {
        let report = Some(log.report()).filter(|it| !it.damaged.is_empty())?.clone();
        let mut recovery = self.empty();
        let read = log.each(&mut |found| {
            if let Found::Record { location, record: record @ Record::Entry { .. }, .. } = found
                && report.is_damaged(record.group())
            {
                recovery.record(location, record);
            }
        });
        read.inspect_err(|error| progress.warn(&error.to_string())).ok()?;
        self.complete(&mut recovery, Some(&report));
        Some(recovery)
    }

    const fn addr(&self) -> CoreAddr {
        CoreAddr { node: self.identity.node, core: self.core }
    }

    fn empty(&self) -> Recovery {
        Recovery::new(self.map.clone(), self.addr()).with_tail_of(0)
    }

    fn complete(&self, recovery: &mut Recovery, report: Option<&RecoveryReport>) {
        if let Some(report) = report {
            recovery.log_ends_in(report.newest_segment);
        }
        for group in self.map.clone().grouped(false).groups_for(self.addr()) {
            if report.is_none_or(|it| it.is_damaged(group)) {
                recovery.mark_damaged(group, "records of its log are lost");
            }
        }
    }

    /// Damage is a warning. Files of another node or a newer version are a mistake of the user.
    fn tolerate<T>(
        &self,
        result: Result<T, impl Into<Fatal>>,
        progress: &dyn Progress,
    ) -> Result<Option<T>, Fatal> {
        match result.map_err(Into::into) {
            Err(Fatal { exit: Exit::DataDamaged | Exit::DiskError, what, cause, .. }) => {
                progress.warn(&format!("{}: {what}: {cause}", self.disk.dir().display()));
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}
