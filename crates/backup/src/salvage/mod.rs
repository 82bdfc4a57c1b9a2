//! Makes a backup from the data directories of stopped nodes (`docs/internals/salvage.md`).
//!
//! In: directories, which are only read. Out: a backup, and a [`Report`] of what it may lack.
//!
//! Not here: the choice of replicas, and the outcome of transactions (`coracle_engine::salvage`).

mod copies;
mod directories;
mod report;

use std::collections::BTreeSet;
use std::path::PathBuf;

use coracle_engine::CoreId;
use coracle_engine::salvage::{self, Doubt, Salvage, TakeRecord};
use coracle_setup::fatal::{Exit, Fatal};

use self::directories::{Directories, old_copies};
pub use self::report::{Report, Shard, Transaction};
use crate::create::{RecordWriter, refuse_loading};
use crate::{Progress, Summary, Target, time_text};

/// Reads the directories into a new backup. If data is known to be lost, there is only the report,
/// unless `allow_missing` is set. The backup has `only` these databases, unless there are none.
///
/// # Errors
/// If a node runs on a directory, they are not of distinct nodes of one cluster and one side of a
/// fork, a newer version has written them, or the target fails. Without `allow_missing`, also if
/// the cluster was loading, or its users, settings or libraries are lost.
pub fn create(
    paths: &[PathBuf],
    target: &Target,
    (only, allow_missing): (BTreeSet<u8>, bool),
    progress: &dyn Progress,
) -> Result<(Report, Option<Summary>), Fatal> {
    let directories = Directories::open(paths, progress)?;
    let loaded = refuse_loading(directories.map.configuration());
    let loaded = unless_allowed(loaded, allow_missing, progress)?;
    let users = unless_allowed(directories.users(progress), allow_missing, progress)?;
    let settings = unless_allowed(directories.settings(progress), allow_missing, progress)?;
    let libraries = unless_allowed(directories.libraries(progress), allow_missing, progress)?;
    let mut writer = RecordWriter::new(target, directories.map.configuration(), only, progress)?;
    let found = read(&directories, progress, &mut |record| writer.add(&record))?;
    let mut doubts = found.shards.iter().flat_map(|shard| &shard.doubts);
    if doubts.any(|doubt| matches!(doubt, Doubt::UnknownEntry(_))) {
        return Err(Fatal::new(
            Exit::UnknownFormat,
            "a newer version has written these directories",
            "a log has an entry that this version does not understand",
            "use the version that the nodes ran",
        ));
    }
    let mut report = Report::new(&found, paths);
    report.is_complete &=
        loaded.is_some() && users.is_some() && settings.is_some() && libraries.is_some();
    if report.has_losses && !allow_missing {
        return Ok((report, None));
    }
    let time_ms = found.shards.iter().map(|shard| shard.time_ms).max().unwrap_or(0);
    if let Some(later) = writer.previous().filter(|it| it.time_ms > time_ms && !report.is_complete)
    {
        // As the newest one, a restore would take it in place of that.
        return Err(Fatal::failed(
            format!("backup {} in {target} is later than these directories", later.number),
            format!(
                "it is from {}, and they end at {}",
                time_text(later.time_ms),
                time_text(time_ms)
            ),
            "restore that backup, or name a new target",
        ));
    }
    let (users, settings) = (users.flatten(), settings.flatten());
    let libraries = libraries.unwrap_or_default();
    let summary = writer.finish(time_ms, serde_json::json!(report), users, settings, libraries)?;
    Ok((report, Some(summary)))
}

/// `None` for a loss that the user accepts.
fn unless_allowed<T>(
    read: Result<T, Fatal>,
    allow_missing: bool,
    progress: &dyn Progress,
) -> Result<Option<T>, Fatal> {
    let Fatal { what, cause, .. } = match read {
        Ok(found) => return Ok(Some(found)),
        Err(error) => error,
    };
    if allow_missing {
        progress.warn(&format!("the backup is not whole: {what}: {cause}"));
        return Ok(None);
    }
    let fix = "give the directories of more nodes, or accept the loss with --allow-missing";
    Err(Fatal::new(Exit::DataDamaged, "no backup was written", format!("{what}: {cause}"), fix))
}

fn read(
    directories: &Directories,
    progress: &dyn Progress,
    take: &mut TakeRecord<'_, Fatal>,
) -> Result<salvage::Report, Fatal> {
    let mut salvage = Salvage::new(directories.part_count(), directories.map.clone());
    let parts = || (0..directories.part_count()).map(CoreId);
    let bytes = |part| directories.logs(part).iter().map(|log| log.file_bytes()).sum::<u64>();
    // Half of the time goes into reading the logs, and half into the keys.
    progress.begin("reading", 2 * parts().map(bytes).sum::<u64>());
    for part in parts() {
        let logs = directories.logs(part);
        let mut readers: Vec<_> =
            logs.iter().map(|log| log.examine(progress)).collect::<Result<_, _>>()?;
        let are_old = old_copies(&logs, &readers)?;
        for (at, (log, reader)) in logs.iter().zip(&mut readers).enumerate() {
            salvage.add(part, at, log.recover(progress)?.on_old_copy(are_old[at]));
            if let Some(rest) = reader.as_mut().and_then(|it| log.behind_damage(it, progress)) {
                salvage.add(part, at, rest);
            }
            progress.advance(log.file_bytes());
        }
        let read = &mut |at: usize, location| readers[at].as_mut()?.value(location).ok();
        salvage.extract(part, read, take)?;
        for (at, log) in logs.iter().enumerate() {
            if logs.len() > 1 && salvage.lacks_values(part) {
                salvage.repair(at, log.recover(&())?, read, take)?;
            }
        }
        progress.advance(bytes(part));
    }
    salvage.finish(take)
}
