//! Makes a backup of a running cluster (`docs/internals/backups.md`).
//!
//! Whole buckets are copied first, one at a time. Then a cut gives one moment of all shards, and
//! only what has changed up to it is added. If its views are lost, a new cut goes on from there.

mod bucket;
pub(crate) mod draft;

use std::collections::BTreeMap;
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
use crate::shards::{Shards, Stop, bucket_order};
use crate::{Backup, Cluster, Progress, SavedUsers, Target};

/// Cuts whose views may be lost before a backup fails.
const CUTS_MAX: u32 = 10;

const CANNOT_READ: &str = "cannot read all shards";

/// How to make a backup.
#[derive(Clone, Copy, Debug)]
pub struct CreateOptions {
    /// Copies everything, and refers to no earlier backup.
    pub is_full: bool,
    /// Bytes per second at most. `None`: it slows down as far as the cluster has clients.
    pub rate: Option<u64>,
    /// The longest pause of a shard's writes for one cut. Default: 250 ms.
    pub pause_max: Duration,
    /// What to leave of the backups, before and afterwards; `None` for all.
    pub keep: Option<Keep>,
    /// Whether the cluster reports it as its last backup. Default: true.
    pub is_noted: bool,
}

impl Default for CreateOptions {
    fn default() -> Self {
        let pause_max = Duration::from_millis(250);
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
    let draft = Draft::new(target)?;
    draft.check_owner(cluster_id)?;
    draft.remove_leftovers()?;
    let warn = |error: Fatal| progress.warn(&format!("{}: {}", error.what, error.cause));
    let prune = |draft: &Draft<'_>| {
        let prune = |keep| draft.lock.check().and_then(|()| catalog::prune(target, keep));
        options.keep.map_or(Ok(0), prune).map_err(warn).unwrap_or(0)
    };
    // Otherwise keeping fewer backups could not make room in a full target.
    let pruned = draft.previous.map_or(0, |_| prune(&draft));
    let mut job = Job::new(shards, draft, options)?;
    let time_ms = job.run(options.pause_max)?;
    refuse_loading(&cluster.configuration()?)?;
    let Job { shards, mut draft, frames, parts } = job;
    draft.users = SavedUsers::of(cluster).map_err(warn).ok().flatten().or(first_users);
    let summary = Summary { cluster_id, time_ms, ..Summary::default() };
    let parts: Vec<_> = parts.into_iter().filter_map(|(_, part)| part).collect();
    let summary = draft.publish(summary, (shards.map.bucket_count(), &parts), &frames.objects)?;
    // The backup exists, whatever fails from here on.
    if options.is_noted {
        crate::note_backup(cluster, time_ms).unwrap_or_else(warn);
    }
    Ok(Created { summary, pruned: pruned + prune(&draft) })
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
        let previous = draft.previous.filter(|_| !options.is_full);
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
        let count = parts.iter().filter(|it| bucket::fresh_start(it.1.as_ref()).is_some()).count();
        if count > 0 {
            let bucket_bytes = shards.retry(CANNOT_READ, Shards::size)? / parts.len() as u64;
            shards.progress.begin("copying", bucket_bytes * count as u64);
        }
        for (slot, part) in parts {
            // Twice if even its oldest layer is of no use.
            while let Some(start) = bucket::fresh_start(part.as_ref()) {
                *part = shards.retry(CANNOT_READ, |shards| {
                    shards.with_bucket(*slot, |shards, view| {
                        let to = (&mut *frames, &mut draft.writers);
                        bucket::update(&start, (view, &view.buckets[0]), shards, to)
                    })
                })?;
                if start.layers.is_empty() {
                    break;
                }
            }
        }
        Ok(())
    }

    fn copy_changes(&mut self, views: &[ViewHead]) -> Result<(), Stop> {
        let Self { shards, draft, frames, parts } = self;
        let buckets = views.iter().flat_map(|view| view.buckets.iter().map(move |it| (view, it)));
        let buckets: BTreeMap<_, _> = buckets.map(|it| (it.1.slot.get(), it)).collect();
        shards.progress.begin("updating", buckets.values().map(|it| it.1.bytes).sum());
        for (slot, part) in parts.iter_mut() {
            let malformed = || Lost("a node has sent a malformed reply".to_owned());
            let bucket = *buckets.get(&slot.get()).ok_or_else(malformed)?;
            if let Some(old) = part {
                *part = bucket::update(old, bucket, shards, (frames, &mut draft.writers))?;
            }
        }
        match parts.iter().filter(|it| it.1.is_none()).count() {
            0 => Ok(()),
            count => Err(Lost(format!("the previous backup does not fit {count} buckets")).into()),
        }
    }
}
