//! Makes a backup of a running cluster (`docs/internals/backups.md`).
//!
//! Whole buckets are copied first, one at a time. Then a cut gives one moment of all shards, and
//! only what has changed up to it is added. If its views are lost, a new cut goes on from there.

mod bucket;
pub(crate) mod draft;

use std::time::Duration;

use coracle_control::Configuration;
use coracle_engine::SlotId;
use coracle_engine::backup::{Lost, ViewHead};
use coracle_setup::fatal::{Exit, Fatal};

use self::draft::Draft;
pub(crate) use self::draft::RecordWriter;
use crate::catalog::{self, Keep};
use crate::format::frames::{FrameReader, Objects};
use crate::format::manifest::Summary;
use crate::format::part::Part;
use crate::shards::{Reader, Shards, Stop, bucket_order};
use crate::{Backup, Cluster, Progress, SavedSettings, SavedUsers, Target, libraries};

/// Cuts whose views may be lost before a backup fails.
const CUTS_MAX: u32 = 10;

/// So much is copied under the cut alone, which saves a visit to each bucket.
const SMALL_BYTES_MAX: u64 = 1 << 20;

const CANNOT_READ: &str = "cannot read all shards";

/// How to make a backup.
#[derive(Clone, Copy, Debug)]
pub struct CreateOptions {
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
        let pause_max = Duration::from_secs(2);
        Self { is_full: false, rate: None, pause_max, keep: None, is_noted: true }
    }
}

/// A new backup.
#[derive(Clone, Debug)]
pub struct Created {
    /// What its manifest says.
    pub summary: Summary,
    /// Earlier backups that were removed.
    pub pruned: usize,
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
    let draft = Draft::new(target)?;
    draft.check_owner(cluster_id)?;
    let keys_before = draft.previous().and_then(|name| name.summary(target).ok()).map(|it| it.keys);
    let warn = |error: Fatal| progress.warn(&format!("{}: {}", error.what, error.cause));
    let prune = |draft: &Draft<'_>| {
        let prune = |keep| catalog::prune(target, &draft.lock, keep);
        options.keep.map_or(Ok(0), prune).map_err(warn).unwrap_or(0)
    };
    // Otherwise keeping fewer backups could not make room in a full target.
    let pruned = draft.previous().map_or(0, |_| prune(&draft));
    draft.remove_leftovers()?;
    let mut job = Job::new(shards, draft, options)?;
    let time_ms = job.run(options.pause_max)?;
    let topology = cluster.topology()?;
    refuse_loading(&topology)?;
    let Job { shards, mut draft, frames, parts } = job;
    draft.standalone_databases = topology.has_standalone_databases();
    draft.users = SavedUsers::of(cluster).map_err(warn).ok().flatten().or(first_users);
    draft.settings = SavedSettings::of(cluster).map_err(warn).unwrap_or(first_settings);
    draft.libraries = libraries::of(cluster).map_err(warn).unwrap_or(first_libraries);
    let summary = Summary { cluster_id, time_ms, ..Summary::default() };
    let parts: Vec<_> = parts.into_iter().filter_map(|(_, part)| part).collect();
    let summary = draft.publish(summary, (shards.map.bucket_count(), &parts), &frames.objects)?;
    // The backup exists, whatever fails from here on.
    if let Some(before) = keys_before.filter(|&before| has_shrunk(before, summary.keys)) {
        progress.warn(&format!(
            "the number of keys has fallen from {before} to {} since the last backup. If that is a \
             mistake, stop the backups now: with --keep, new ones displace those with the keys",
            summary.keys
        ));
    }
    if options.is_noted {
        crate::note_backup(cluster, time_ms).unwrap_or_else(warn);
    }
    Ok(Created { summary, pruned: pruned + prune(&draft) })
}

/// Whether most keys are gone. A few keys come and go in any cluster.
const fn has_shrunk(keys_before: u64, keys: u64) -> bool {
    keys_before >= 100 && keys < keys_before / 2
}

/// Half of a restore or an import is no state that the data ever had.
fn refuse_loading(configuration: &Configuration) -> Result<(), Fatal> {
    let Some(loading) = &configuration.loading else { return Ok(()) };
    let fix = "finish the restore or the import first";
    Err(Fatal::failed(
        "the cluster is loading",
        format!("it has a part of {}", loading.source),
        fix,
    ))
}

struct Job<'a> {
    shards: Shards<'a>,
    draft: Draft<'a>,
    frames: FrameReader<'a>,
    /// The first slot of each bucket, and what has been copied of it.
    parts: Vec<(SlotId, Option<Part>)>,
}

impl<'a> Job<'a> {
    /// Begins with the parts of the previous backup, if they can be used.
    fn new(shards: Shards<'a>, draft: Draft<'a>, options: &CreateOptions) -> Result<Self, Fatal> {
        let (target, slots) = (draft.target, bucket_order(&shards.map));
        let previous = draft.previous().filter(|_| !options.is_full);
        let (objects, parts) = match previous.map(|name| Backup::named(target, name)) {
            Some(Ok(Backup { manifest, parts, .. }))
                if manifest.buckets == shards.map.bucket_count() && parts.len() == slots.len() =>
            {
                (manifest.objects, parts)
            }
            Some(Err(error)) if error.exit != Exit::DataDamaged => return Err(error),
            Some(Err(Fatal { what, cause, .. })) => {
                shards.progress.warn(&format!("{what}: {cause}; making a full backup"));
                (Objects::new(), Vec::new())
            }
            _ => (Objects::new(), Vec::new()),
        };
        let parts = parts.into_iter().map(Some).chain(std::iter::repeat(None));
        let parts = slots.into_iter().zip(parts).collect();
        Ok(Self { shards, draft, frames: FrameReader::new(target, objects), parts })
    }

    /// Brings all parts to one cut. Returns its Unix time.
    fn run(&mut self, pause_max: Duration) -> Result<u64, Fatal> {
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
        let Self { shards, draft, frames, parts } = self;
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
                parts[*at].1 = bucket::update(start, &mut reader, (frames, &mut draft.writers))?;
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
        let Self { shards, draft, frames, parts } = self;
        let buckets = views.iter().flat_map(|view| &view.buckets);
        shards.progress.begin("updating", buckets.map(|bucket| bucket.bytes).sum());
        let wanted =
            parts.iter().filter_map(|(slot, old)| Some(bucket::wanted(*slot, old.as_ref()?)));
        let mut reader = Reader::of_cut(shards, wanted, views)?;
        for (_, part) in parts.iter_mut() {
            if let Some(old) = part {
                *part = bucket::update(old, &mut reader, (frames, &mut draft.writers))?;
            }
        }
        match parts.iter().filter(|it| it.1.is_none()).count() {
            0 => Ok(()),
            count => Err(Lost(format!("the previous backup does not fit {count} buckets")).into()),
        }
    }
}
