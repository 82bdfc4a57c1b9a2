//! Makes a backup of a running cluster (`docs/internals/backups.md`).
//!
//! Whole buckets are copied first, one at a time. Then a cut gives one moment of all shards, and
//! only what has changed up to it is added. If its views are lost, a new cut goes on from there.

mod bucket;
pub(crate) mod draft;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use coracle_control::Configuration;
use coracle_engine::backup::{Lost, ViewHead};
use coracle_engine::{Reply, SlotId};
use coracle_setup::fatal::Fatal;

use self::bucket::unless_damaged;
use self::draft::Draft;
pub(crate) use self::draft::RecordWriter;
use crate::catalog::{self, Keep};
use crate::format::frames::{FrameReader, Objects};
use crate::format::manifest::Summary;
use crate::format::part::Part;
use crate::format::watch::Watch;
use crate::load::link::unexpected;
use crate::shards::{Reader, Shards, Stop, bucket_order};
use crate::{
    Backup, Cluster, Hold, Progress, Reason, SavedSettings, SavedUsers, Source as _, Target,
    libraries,
};

/// Cuts whose views may be lost before a backup fails.
const CUTS_MAX: u32 = 10;

/// So much is copied under the cut alone, which saves a visit to each bucket.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// Within this time, the backups of a target read and check all old values that they refer to.
const SCRUB_MS: u64 = 7 * 24 * 3600 * 1000;
/// Up to this size, each backup does.
const SCRUB_ALL_BYTES_MAX: u64 = 4 << 20;

const FULL: &str = "making a full backup";
const CANNOT_READ: &str = "cannot read all shards";

/// How to make a backup.
#[derive(Clone, Debug)]
pub struct CreateOptions {
    /// Copies only these databases, unless there are none.
    pub only_databases: BTreeSet<u8>,
    /// Databases whose keys may vanish without a [`Hold`].
    pub may_lose: BTreeSet<u8>,
    /// Copies everything, and refers to no earlier backup.
    pub is_full: bool,
    /// Bytes per second at most. `None`: it slows down as far as the cluster has clients.
    pub rate: Option<u64>,
    /// The longest pause of a shard's writes for one cut. The first cut pauses for 250 ms at most,
    /// and each that fails doubles that. Default: 2 s.
    pub pause_max: Duration,
    /// What to leave of the backups, before and afterwards; `None` for all.
    pub keep: Option<Keep>,
    /// Whether the cluster reports it as its last backup. Default: true.
    pub is_noted: bool,
}

impl Default for CreateOptions {
    fn default() -> Self {
        Self {
            only_databases: BTreeSet::new(),
            may_lose: BTreeSet::new(),
            is_full: false,
            rate: None,
            pause_max: Duration::from_secs(2),
            keep: None,
            is_noted: true,
        }
    }
}

/// A new backup.
#[derive(Clone, Debug)]
pub struct Created {
    /// What its manifest says.
    pub summary: Summary,
    /// Earlier backups that were removed.
    pub pruned: usize,
    /// Why earlier backups stay beyond [`CreateOptions::keep`].
    pub holds: Vec<Hold>,
}

/// Adds a backup of the cluster to the target.
///
/// # Errors
/// If the cluster cannot be read for a minute, or the target cannot be written. The earlier backups
/// that are to be kept stay as they are.
pub fn create(
    cluster: &Cluster,
    target: &Target,
    options: &CreateOptions,
    progress: &dyn Progress,
) -> Result<Created, Fatal> {
    let shards = Shards::new(cluster, options.rate, progress)?;
    let cluster_id = shards.map.configuration().cluster_id;
    refuse_loading(shards.map.configuration())?;
    // Also before the copy, so that a missing right is found at once.
    let first_users = SavedUsers::of(cluster)?;
    let first_settings = SavedSettings::of(cluster)?;
    let first_libraries = libraries::of(cluster)?;
    let mut draft = Draft::new(target)?;
    draft.check_owner(cluster_id)?;
    draft.watch(&options.may_lose, progress)?;
    let warn = |error: Fatal| progress.warn(&format!("{}: {}", error.what, error.cause));
    let prune = |draft: &Draft<'_>| {
        let held = draft.watch.iter().flat_map(Watch::kept).collect();
        let prune = |keep| catalog::prune(target, &draft.lock, keep, &held);
        options.keep.map_or(Ok(0), prune).map_err(warn).unwrap_or(0)
    };
    // Otherwise keeping fewer backups could not make room in a full target.
    let pruned = draft.previous().map_or(0, |_| prune(&draft));
    draft.remove_leftovers()?;
    let mut job = Job::new(shards, draft, options)?;
    let time_ms = job.run(options.pause_max)?;
    let configuration = cluster.configuration()?;
    refuse_loading(&configuration)?;
    let Job { shards, mut draft, frames, parts, .. } = job;
    draft.standalone_databases = configuration.has_standalone_databases();
    draft.users = SavedUsers::of(cluster).map_err(warn).ok().flatten().or(first_users);
    draft.settings = SavedSettings::of(cluster).map_err(warn).unwrap_or(first_settings);
    draft.libraries = libraries::of(cluster).map_err(warn).unwrap_or(first_libraries);
    let only_databases = options.only_databases.clone();
    let summary = Summary { cluster_id, time_ms, only_databases, ..Summary::default() };
    let parts: Vec<_> = parts.into_iter().filter_map(|(_, part)| part).collect();
    let summary = draft.publish(summary, (shards.map.bucket_count(), &parts), &frames.objects)?;
    // The backup exists, whatever fails from here on.
    let holds = draft.watch.iter().flat_map(Watch::holds).collect::<Vec<_>>();
    if options.is_noted {
        note(cluster, time_ms, &holds).unwrap_or_else(warn);
    }
    Ok(Created { summary, pruned: pruned + prune(&draft), holds })
}

/// Tells the cluster of the backup and of losses, for its alerts.
fn note(cluster: &Cluster, time_ms: u64, holds: &[Hold]) -> Result<(), Fatal> {
    let losses = holds.iter().filter(|hold| hold.reason == Reason::Lost);
    let held = losses.map(|hold| hold.backup).collect::<BTreeSet<_>>().len();
    if held == 0 {
        return crate::note_backup(cluster, time_ms);
    }
    let [time, held] = [time_ms, held as u64].map(|number| number.to_string());
    match cluster.call(&[b"KV.NOTEBACKUP", time.as_bytes(), held.as_bytes()])? {
        Reply::Status(_) => Ok(()),
        // A node of release 0.5.0 takes only the time.
        other => crate::note_backup(cluster, time_ms)
            .and(Err(unexpected("cannot raise the alert about the held backups", other))),
    }
}

/// Half of a restore or an import is no state that the data ever had.
pub(crate) fn refuse_loading(configuration: &Configuration) -> Result<(), Fatal> {
    let Some(loading) = &configuration.loading else { return Ok(()) };
    let fix = "finish the restore or the import first";
    Err(Fatal::failed(
        "the cluster is loading",
        format!("it has a part of {}", loading.source),
        fix,
    ))
}

/// Verifies the parts of a backup whose turn has come between its time and `now_ms`. Otherwise one
/// damaged object could spoil every later backup, while pruning removes the intact ones.
fn scrub(backup: &Backup<'_>, now_ms: u64, progress: &dyn Progress) -> Result<(), Fatal> {
    let due = match backup.total_bytes() {
        ..=SCRUB_ALL_BYTES_MAX => 0..backup.parts.len(),
        _ => turns(backup.parts.len(), backup.time_ms(), now_ms),
    };
    let parts = || backup.parts.iter().cycle().take(due.end).skip(due.start);
    progress.begin("verifying", parts().map(Part::record_bytes).fold(0, u64::saturating_add));
    backup.verify_parts(parts(), progress)
}

/// Which of `count` parts have their turn between these Unix times. The positions wrap around.
fn turns(count: usize, since_ms: u64, until_ms: u64) -> Range<usize> {
    let turn = |ms| (u128::from(ms) * count as u128 / u128::from(SCRUB_MS)) as usize;
    let (first, end) = (turn(since_ms), turn(until_ms));
    first % count..first % count + end.saturating_sub(first).min(count)
}

struct Job<'a> {
    shards: Shards<'a>,
    draft: Draft<'a>,
    frames: FrameReader<'a>,
    only: &'a BTreeSet<u8>,
    /// The backup that it builds on.
    base: Option<Backup<'a>>,
    /// The first slot of each bucket, and what has been copied of it.
    parts: Vec<(SlotId, Option<Part>)>,
}

impl<'a> Job<'a> {
    /// Begins with the parts of the previous backup, if they can be used.
    fn new(
        shards: Shards<'a>,
        draft: Draft<'a>,
        options: &'a CreateOptions,
    ) -> Result<Self, Fatal> {
        let (target, slots) = (draft.target, bucket_order(&shards.map));
        let previous = draft.previous().filter(|_| !options.is_full);
        let only = &options.only_databases;
        let fits = |Backup { manifest, parts, .. }: &Backup<'_>| {
            manifest.buckets == shards.map.bucket_count()
                && parts.len() == slots.len()
                && manifest.summary.only_databases == *only
        };
        let opened = previous.map(|name| Backup::named(target, name)).transpose();
        let base = unless_damaged(opened, shards.progress, FULL)?.flatten().filter(fits);
        let objects = base.as_ref().map_or_else(Objects::new, |it| it.manifest.objects.clone());
        let parts = base.iter().flat_map(|it| it.parts.clone()).map(Some);
        let parts = slots.into_iter().zip(parts.chain(std::iter::repeat(None))).collect();
        Ok(Self { shards, draft, frames: FrameReader::new(target, objects), only, base, parts })
    }

    /// As [`Self::cut`], and begins anew if the backup that it builds on turns out to be damaged.
    fn run(&mut self, pause_max: Duration) -> Result<u64, Fatal> {
        let (time_ms, progress) = (self.cut(pause_max)?, self.shards.progress);
        let checked = self.base.take().map_or(Ok(()), |base| scrub(&base, time_ms, progress));
        if unless_damaged(checked, progress, FULL)?.is_some() {
            return Ok(time_ms);
        }
        self.parts.iter_mut().for_each(|(_, part)| *part = None);
        self.cut(pause_max)
    }

    /// Brings all parts to one cut. Returns its Unix time.
    fn cut(&mut self, pause_max: Duration) -> Result<u64, Fatal> {
        let mut cuts = 0;
        loop {
            self.copy_whole_buckets()?;
            self.frames.objects.extend(self.draft.flush()?);
            let views = self.shards.retry("cannot cut the cluster", |it| it.cut(pause_max))?;
            let copied = self.copy_changes(&views);
            self.shards.end(&views);
            cuts += 1;
            match copied {
                Ok(()) => return Ok(views.iter().map(|it| it.clock.unix_ms()).max().unwrap_or(0)),
                Err(Stop::Fatal(fatal)) => return Err(fatal),
                Err(Stop::Lost(Lost(cause))) if cuts == CUTS_MAX => {
                    let what = format!("none of {CUTS_MAX} cuts lasted until it was copied");
                    let fix = "see whether nodes fail or are short of memory or disk space, and \
                               copy faster with --rate";
                    return Err(Fatal::failed(what, cause, fix));
                }
                Err(Stop::Lost(Lost(cause))) => {
                    self.shards.progress.warn(&format!("making another cut: {cause}"));
                }
            }
            self.frames.objects.extend(self.draft.flush()?);
        }
    }

    fn copy_whole_buckets(&mut self) -> Result<(), Fatal> {
        let Self { shards, draft, frames, only, parts, .. } = self;
        let starts = parts.iter().map(|it| bucket::fresh_start(it.1.as_ref())).enumerate().rev();
        // The next one is the last.
        let starts: Vec<_> = starts.filter_map(|(at, start)| Some((at, start?))).collect();
        if starts.is_empty() {
            return Ok(());
        }
        let bytes = shards.retry(CANNOT_READ, Shards::size)?;
        if bytes <= SMALL_BYTES_MAX {
            starts.into_iter().for_each(|(at, start)| parts[at].1 = Some(start));
            return Ok(());
        }
        let mean_bytes = bytes / parts.len() as u64;
        shards.progress.begin("copying", mean_bytes * starts.len() as u64);
        shards.work_off(CANNOT_READ, starts, |shards, starts| {
            let wanted = starts.iter().rev().map(|(at, start)| bucket::wanted(parts[*at].0, start));
            let mut reader = Reader::new(shards, wanted, mean_bytes);
            while let Some((at, start)) = starts.last_mut() {
                parts[*at].1 =
                    bucket::update((start, only), &mut reader, (frames, &mut draft.writers))?;
                if parts[*at].1.is_none() && !start.layers.is_empty() {
                    // Even its oldest layer is of no use.
                    *start = Part::default();
                    break;
                }
                starts.pop();
            }
            Ok(())
        })
    }

    fn copy_changes(&mut self, views: &[ViewHead]) -> Result<(), Stop> {
        let Self { shards, draft, frames, only, parts, .. } = self;
        let buckets = views.iter().flat_map(|view| &view.buckets);
        shards.progress.begin("updating", buckets.map(|bucket| bucket.bytes).sum());
        let wanted =
            parts.iter().filter_map(|(slot, old)| Some(bucket::wanted(*slot, old.as_ref()?)));
        let mut reader = Reader::of_cut(shards, wanted, views)?;
        for (_, part) in parts.iter_mut() {
            if let Some(old) = part {
                *part = bucket::update((old, only), &mut reader, (frames, &mut draft.writers))?;
            }
        }
        match parts.iter().filter(|it| it.1.is_none()).count() {
            0 => Ok(()),
            count => Err(Lost(format!("the previous backup does not fit {count} buckets")).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_is_verified_once_in_a_week() {
        const START_MS: u64 = 1_000_000_000_000;
        for backups in [1, 7, 10_080] {
            let (step_ms, mut seen) = (SCRUB_MS / backups, [0; 1024]);
            for at_ms in (0..backups).map(|n| START_MS + n * step_ms) {
                turns(1024, at_ms, at_ms + step_ms).for_each(|at| seen[at % 1024] += 1);
            }
            assert_eq!(seen, [1; 1024], "{backups} backups");
        }
        assert_eq!(turns(8, START_MS, 2 * START_MS).len(), 8);
        assert_eq!(turns(8, START_MS, START_MS / 2).len(), 0);
    }
}
