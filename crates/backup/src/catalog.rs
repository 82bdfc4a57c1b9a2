//! The backups of a target: finding, listing and pruning them.
//!
//! A writer may lose its lock at any moment, and its requests may arrive at any later time. So only
//! objects are deleted that no backup can ever need again, and a run whose objects are to go is
//! first *revoked*: its manifest does not count, should it still arrive.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use coracle_setup::fatal::{Exit, Fatal};

use crate::format::damaged;
use crate::format::frames::DATA;
use crate::format::manifest::{Manifest, Name, Summary};
use crate::{Backup, Lock, Target, holds};

const MANIFESTS: &str = "backups";
/// The folder with an empty object for each revoked run.
const REVOKED: &str = "revoked";
/// So many of those are kept. Their writers were killed, or have been suspended ever since.
const REVOKED_MAX: usize = 100;

/// One attempt at a backup. The names of its objects begin with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    pub(crate) number: u64,
    /// Tells apart the attempts at one number.
    pub(crate) id: u32,
}

/// The backups that pruning leaves. The newest and the [held](crate::Hold) ones always stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// So many of the newest.
    Count(usize),
    /// Those that are at most so much older than the newest.
    Age(Duration),
}

impl Name {
    fn parse(name: &str) -> Option<Self> {
        let parsed = Self::of_stem(name.rsplit('/').next()?.strip_suffix(".json")?)?;
        (parsed.manifest() == name).then_some(parsed)
    }

    /// Reads `NUMBER-TIME`.
    pub(crate) fn of_stem(stem: &str) -> Option<Self> {
        let (number, time_ms) = stem.split_once('-')?;
        Some(Self { number: number.parse().ok()?, time_ms: time_ms.parse().ok()? })
    }

    /// The name of its manifest in the target.
    pub(crate) fn manifest(self) -> String {
        format!("{MANIFESTS}/{:010}-{}.json", self.number, self.time_ms)
    }

    pub(crate) fn read(self, target: &Target) -> Result<Manifest, Fatal> {
        let manifest = Manifest::read(target, &self.manifest())?;
        let Summary { number, time_ms, .. } = manifest.summary;
        match self == (Self { number, time_ms }) {
            true => Ok(manifest),
            false => Err(damaged(target, &self.manifest(), "it was renamed")),
        }
    }

    /// Reads the summary of this backup.
    ///
    /// # Errors
    /// If its manifest cannot be read, is damaged, or has a newer format.
    pub fn summary(self, target: &Target) -> Result<Summary, Fatal> {
        self.read(target).map(|manifest| manifest.summary)
    }
}

/// A Unix time in milliseconds, in the form of RFC 3339 that `--at` takes.
pub fn time_text(unix_ms: u64) -> String {
    /// The end of the year 9999.
    const LAST_MS: u64 = 253_402_300_799_999;
    let time = UNIX_EPOCH + Duration::from_millis(unix_ms.min(LAST_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// The backups of a target, the oldest first.
///
/// # Errors
/// If it has none, or cannot be read.
pub fn list(target: &Target) -> Result<Vec<Name>, Fatal> {
    Some(names(target)?).filter(|names| !names.is_empty()).ok_or_else(|| {
        let cause = format!("there is no manifest in {target}/{MANIFESTS}");
        let fix = "name the place that `coracle backup create` was given";
        Fatal::failed(format!("{target} has no backup"), cause, fix)
    })
}

/// The newest backup, or the newest one that is not after `at_ms`.
///
/// # Errors
/// If there is none.
pub fn choose(target: &Target, at_ms: Option<u64>) -> Result<Name, Fatal> {
    let (all, at_ms) = (list(target)?, at_ms.unwrap_or(u64::MAX));
    all.iter().rfind(|name| name.time_ms <= at_ms).copied().ok_or_else(|| {
        Fatal::failed(
            format!("{target} has no backup from {} or earlier", time_text(at_ms)),
            format!("the oldest is from {}", time_text(all[0].time_ms)),
            "`coracle backup list` shows all",
        )
    })
}

pub(crate) fn names(target: &Target) -> Result<Vec<Name>, Fatal> {
    Ok(manifests(target)?.0)
}

/// The manifests that count, the oldest first, and those of revoked runs.
fn manifests(target: &Target) -> Result<(Vec<Name>, Vec<Name>), Fatal> {
    let listed = target.list(MANIFESTS)?;
    let mut names: Vec<_> = listed.iter().filter_map(|(name, _)| Name::parse(name)).collect();
    names.sort_unstable();
    let (revoked, mut counted, mut late) = (revoked(target)?, Vec::new(), Vec::new());
    for name in names {
        let is_late = revoked.iter().any(|run| run.number == name.number)
            && match name.read(target) {
                // Each backup writes its own index.
                Ok(manifest) => manifest.index.iter().any(|extent| {
                    Run::of_object(&extent.0).is_some_and(|run| revoked.contains(&run))
                }),
                // Whoever opens it is told so.
                Err(error) if [Exit::DataDamaged, Exit::UnknownFormat].contains(&error.exit) => {
                    false
                }
                Err(error) => return Err(error),
            };
        if is_late { &mut late } else { &mut counted }.push(name);
    }
    Ok((counted, late))
}

fn revoked(target: &Target) -> Result<BTreeSet<Run>, Fatal> {
    let listed = target.list(REVOKED)?;
    Ok(listed.iter().filter_map(|(name, _)| Run::parse(&name[REVOKED.len() + 1..])).collect())
}

/// The objects of each run. Files with other names are not ours.
fn objects(target: &Target) -> Result<BTreeMap<Run, Vec<String>>, Fatal> {
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for (name, _) in target.list(DATA)? {
        let object = &name[DATA.len() + 1..];
        if let Some(run) = Run::of_object(object) {
            runs.entry(run).or_default().push(object.to_owned());
        }
    }
    Ok(runs)
}

fn remove<'a>(target: &Target, mut objects: impl Iterator<Item = &'a String>) -> Result<(), Fatal> {
    objects.try_for_each(|object| target.delete(&format!("{DATA}/{object}")))
}

/// Removes the objects of the caller's own run, which has no manifest.
pub(crate) fn remove_run(target: &Target, run: Run) -> Result<(), Fatal> {
    remove(target, objects(target)?.get(&run).into_iter().flatten())
}

/// Removes what interrupted runs have left. The caller has stored nothing yet.
pub(crate) fn remove_leftovers(target: &Target, lock: &Lock<'_>) -> Result<(), Fatal> {
    // In this order, so that a run that succeeds meanwhile is not taken for an interrupted one.
    let (mut runs, (counted, late)) = (objects(target)?, manifests(target)?);
    let newest = counted.last().map_or(0, |name| name.number);
    runs.retain(|run, _| run.number > newest);
    if runs.is_empty() && late.is_empty() {
        return Ok(());
    }
    // Their writers have lost the lock, so none of them will report a success.
    lock.check()?;
    let revoke = || runs.keys().try_for_each(|run| target.put(&format!("{REVOKED}/{run}"), b""));
    let was_full = match revoke() {
        Err(error) if error.is_full_disk => true,
        other => other.map(|()| false)?,
    };
    // Every later writer sees that they are revoked, so none will build on them.
    lock.check()?;
    late.iter().try_for_each(|name| target.delete(&name.manifest()))?;
    remove(target, runs.values().flatten())?;
    if was_full {
        revoke()?;
    }
    let older = revoked(target)?.into_iter().rev().filter(|run| !runs.contains_key(run));
    older.skip(REVOKED_MAX).try_for_each(|run| target.delete(&format!("{REVOKED}/{run}")))
}

/// Removes the older backups but those numbered `held`, and then the objects that only they needed.
/// Returns how many.
///
/// A backup needs only objects of its own and those that its predecessor needs. So the oldest
/// manifest that `keep` leaves names all older objects that it and all later backups need.
pub(crate) fn prune(
    target: &Target,
    lock: &Lock<'_>,
    keep: Keep,
    held: &BTreeSet<u64>,
) -> Result<usize, Fatal> {
    let all = list(target)?;
    let newest = all[all.len() - 1];
    let count = match keep {
        Keep::Count(count) => all.len().saturating_sub(count.max(1)),
        Keep::Age(age) => {
            let is_old =
                |it: &&Name| Duration::from_millis(newest.time_ms.saturating_sub(it.time_ms)) > age;
            all.iter().take_while(is_old).count()
        }
    };
    // A late manifest that an earlier version has let in shares its number, or is nobody's
    // predecessor. So all of the two lowest numbers are asked, and the newest.
    let oldest = all[count].number;
    let (old, kept) = all.split_at(all.partition_point(|name| name.number < oldest));
    let second = kept.iter().find(|name| name.number > oldest).map_or(oldest, |name| name.number);
    let (held, old): (Vec<Name>, Vec<_>) = old.iter().partition(|it| held.contains(&it.number));
    if !old.is_empty() {
        // One that lacks an object replaces no other.
        Backup::named(target, newest)?;
    }
    let mut needed = BTreeSet::new();
    for name in kept.iter().filter(|name| name.number <= second || **name == newest).chain(&held) {
        needed.extend(name.read(target)?.objects.into_keys());
    }
    let runs = objects(target)?;
    lock.check()?;
    old.iter().try_for_each(|name| target.delete(&name.manifest()))?;
    let older = runs.iter().filter(|(run, _)| run.number <= oldest).flat_map(|(_, its)| its);
    remove(target, older.filter(|object| !needed.contains(*object)))?;
    holds::remove_releases(target, &[&held, kept].concat()).map(|()| old.len())
}

impl Run {
    fn parse(text: &str) -> Option<Self> {
        let (number, id) = text.split_once('-')?;
        let run = Self { number: number.parse().ok()?, id: u32::from_str_radix(id, 16).ok()? };
        (run.to_string() == text).then_some(run)
    }

    fn of_object(object: &str) -> Option<Self> {
        Self::parse(object.rsplit_once('-')?.0)
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:08x}", self.number, self.id)
    }
}
