//! Finds and releases the backups that pruning must leave, because later ones lack their keys.
//!
//! A release is an empty object, so it needs no lock.
//!
//! Not here: when a backup is held (`format::watch`).

use std::collections::BTreeSet;

use coracle_setup::fatal::{Exit, Fatal};

use crate::format::manifest::{Name, Summary};
use crate::format::watch::{Hold, Watch};
use crate::{Backup, Progress, Target, catalog};

/// The folder with an empty object for each released backup.
const RELEASED: &str = "released";
/// A reader looks for the state in so many manifests. Thousands may be of earlier releases.
const SEARCHED_MAX: usize = 16;

/// The holds of a target, as its last backup has found them, without the released ones.
///
/// # Errors
/// If the target cannot be read.
pub fn holds(target: &Target) -> Result<Vec<Hold>, Fatal> {
    let names = catalog::names(target)?;
    let (mut watch, _) = stored(target, &names[names.len().saturating_sub(SEARCHED_MAX)..])?;
    watch.retain(unreleased(target, &names)?);
    Ok(watch.holds())
}

/// Lets pruning remove these backups like any other. Returns the holds that this ends.
///
/// # Errors
/// If one of them is not held, none is released.
pub fn release(
    target: &Target,
    numbers: &[u64],
    progress: &dyn Progress,
) -> Result<Vec<Hold>, Fatal> {
    let mut holds = watch(target, &catalog::list(target)?, &BTreeSet::new(), progress)?.holds();
    holds.retain(|hold| numbers.contains(&hold.backup.number));
    if let Some(number) = numbers.iter().find(|&&n| !holds.iter().any(|it| it.backup.number == n)) {
        let (cause, fix) =
            (format!("backup {number} is not held"), "`coracle backup list` shows which are");
        return Err(Fatal::failed(format!("no backup in {target} was released"), cause, fix));
    }
    let backups: BTreeSet<_> = holds.iter().map(|hold| hold.backup).collect();
    backups.into_iter().try_for_each(|name| target.put(&release_of(name), b""))?;
    Ok(holds)
}

/// Removes the releases of the backups that are not among `names`.
pub(crate) fn remove_releases(target: &Target, names: &[Name]) -> Result<(), Fatal> {
    // A later backup may have been made and released since `names` were listed.
    let is_gone = |name: &Name| Some(name) < names.last() && !names.contains(name);
    released(target)?.into_iter().filter(is_gone).try_for_each(|it| target.delete(&release_of(it)))
}

/// The state after the backups `names`. The databases in `may_lose` cause no new hold.
pub(crate) fn watch(
    target: &Target,
    names: &[Name],
    may_lose: &BTreeSet<u8>,
    progress: &dyn Progress,
) -> Result<Watch, Fatal> {
    let ((mut watch, since), stays) = (stored(target, names)?, unreleased(target, names)?);
    // Before, for a released level to begin again; and after, for what the samples show.
    watch.retain(&stays);
    watch.sample(since.len(), may_lose, |at| match counted(target, since[at], progress) {
        // It is no good copy of anything.
        Err(error) if error.exit == Exit::DataDamaged => Ok(Summary::default()),
        other => other,
    })?;
    watch.retain(stays);
    Ok(watch)
}

/// The newest state in a manifest, with the backups from that one on.
fn stored<'a>(target: &Target, names: &'a [Name]) -> Result<(Watch, &'a [Name]), Fatal> {
    for (at, name) in names.iter().enumerate().rev() {
        match name.read(target).map(|manifest| manifest.watch) {
            Ok(Some(watch)) => return Ok((watch, &names[at..])),
            Err(error) if ![Exit::DataDamaged, Exit::UnknownFormat].contains(&error.exit) => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok((Watch::default(), names))
}

/// Whether a backup is among `names`, and not released.
fn unreleased(target: &Target, names: &[Name]) -> Result<impl Fn(&Name) -> bool, Fatal> {
    let released = released(target)?;
    Ok(move |name: &Name| !released.contains(name) && names.contains(name))
}

/// The summary of a backup, with its keys by database.
fn counted(target: &Target, name: Name, progress: &dyn Progress) -> Result<Summary, Fatal> {
    let summary = name.summary(target)?;
    if summary.databases.is_some() {
        return Ok(summary);
    }
    let databases = Some(Backup::named(target, name)?.count_keys(progress)?);
    Ok(Summary { databases, ..summary })
}

/// With the time, since an emptied target uses the numbers again.
fn release_of(name: Name) -> String {
    format!("{RELEASED}/{:010}-{}", name.number, name.time_ms)
}

fn released(target: &Target) -> Result<BTreeSet<Name>, Fatal> {
    let parse = |(object, _): (String, u64)| {
        Name::of_stem(&object[RELEASED.len() + 1..]).filter(|&name| release_of(name) == object)
    };
    Ok(target.list(RELEASED)?.into_iter().filter_map(parse).collect())
}
