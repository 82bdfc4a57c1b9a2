//! The backups of a target: finding, listing and pruning them.

use std::time::{Duration, UNIX_EPOCH};

use coracle_setup::fatal::Fatal;

use crate::Target;
use crate::format::damaged;
use crate::format::frames::DATA;
use crate::format::manifest::{Manifest, Summary};

const MANIFESTS: &str = "backups";

/// The name of a backup, which is enough to choose one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// As in its [`Summary`].
    pub number: u64,
    /// As in its [`Summary`].
    pub time_ms: u64,
}

/// The backups that pruning leaves. The newest is always among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// So many of the newest.
    Count(usize),
    /// Those that are at most so much older than the newest.
    Age(Duration),
}

impl Name {
    fn parse(name: &str) -> Option<Self> {
        let (number, time_ms) = name.rsplit('/').next()?.strip_suffix(".json")?.split_once('-')?;
        let parsed = Self { number: number.parse().ok()?, time_ms: time_ms.parse().ok()? };
        (parsed.manifest() == name).then_some(parsed)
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
    let listed = target.list(MANIFESTS)?;
    let mut names: Vec<_> = listed.iter().filter_map(|(name, _)| Name::parse(name)).collect();
    names.sort_unstable();
    Ok(names)
}

/// How the objects of a backup begin. `run` tells apart the attempts at one number.
pub(crate) fn object_prefix(number: u64, run: u32) -> String {
    format!("{number:010}-{run:08x}-")
}

/// Removes the objects that `is_unused` accepts by their backup's number and their name. Files with
/// other names are not ours.
pub(crate) fn remove_objects(
    target: &Target,
    is_unused: impl Fn(u64, &str) -> bool,
) -> Result<(), Fatal> {
    let number = |object: &str| {
        let (number, rest) = object.split_once('-')?;
        let (number, run) = (number.parse().ok()?, u32::from_str_radix(rest.get(..8)?, 16).ok()?);
        object.starts_with(&object_prefix(number, run)).then_some(number)
    };
    for (name, _) in target.list(DATA)? {
        let object = &name[DATA.len() + 1..];
        if number(object).is_some_and(|number| is_unused(number, object)) {
            target.delete(&name)?;
        }
    }
    Ok(())
}

/// Removes the older backups, and then the objects that only they needed. Returns how many.
///
/// A backup needs only objects of its own and those that its predecessor needs. So the oldest
/// manifest that stays names all older objects that do.
pub(crate) fn prune(target: &Target, keep: Keep) -> Result<usize, Fatal> {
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
    let oldest = all[count].read(target)?;
    for name in &all[..count] {
        target.delete(&name.manifest())?;
    }
    let is_unused = |number, object: &str| {
        number <= oldest.summary.number && !oldest.objects.contains_key(object)
    };
    remove_objects(target, is_unused).map(|()| count)
}
