//! `backup` and `restore` at the prompt of a demo.

use std::ffi::OsStr;
use std::path::PathBuf;

use coracle_backup::{Backup, CreateOptions, LoadOptions, Target, time_text};
use coracle_setup::fatal::Fatal;

use super::cluster::Cluster;
use crate::backup::{Screen, partial_line};
use crate::text::{counted, line, size};

/// Backs the demo up to `place`, or into its own directory. Returns what to tell the user.
pub(super) fn backup(cluster: &Cluster, place: Option<&OsStr>) -> Result<String, Fatal> {
    let nodes = cluster.for_backups();
    let target = match place {
        Some(place) => Target::parse(place)?,
        // Each restore makes another cluster, which needs a target of its own.
        None => {
            Target::folder(&folder(cluster).join(nodes.configuration()?.cluster_id.to_string()))
        }
    };
    let created =
        coracle_backup::create(&nodes, &target, &CreateOptions::default(), &Screen::new())?;
    let (summary, keys) = (&created.summary, counted(created.summary.keys as usize, "key"));
    let (number, written) = (summary.number, size(summary.written_bytes));
    Ok(line(&format!("backup {number} has {keys}; wrote {written} to {target}"))
        + "`restore` replaces the cluster by a new one with these keys.\n")
}

/// Replaces the cluster by a new one, and fills that from the newest backup.
pub(super) fn restore(cluster: &Cluster, place: Option<&OsStr>) -> Result<String, Fatal> {
    let source = place.map_or_else(|| newest(cluster), Target::parse)?;
    let (backup, screen) = (Backup::open(&source, None)?, Screen::new());
    backup.verify(&screen)?;
    cluster.start_anew()?;
    let nodes = cluster.for_backups();
    let loaded =
        coracle_backup::load(&nodes, &backup, &LoadOptions::default(), &screen, &|| Ok(()))?;
    let (keys, time) = (counted(loaded.keys as usize, "key"), time_text(backup.time_ms()));
    let partial = partial_line(backup.summary()).unwrap_or_default();
    Ok(line(&format!("restored {keys} of {time} into a new cluster")) + &partial)
}

fn folder(cluster: &Cluster) -> PathBuf {
    cluster.dir().path().join("backups")
}

/// The target in the demo's directory that has the newest backup.
fn newest(cluster: &Cluster) -> Result<Target, Fatal> {
    let folders = std::fs::read_dir(folder(cluster)).into_iter().flatten().flatten();
    let targets = folders.map(|folder| Target::folder(&folder.path()));
    let timed =
        targets.filter_map(|it| Some((coracle_backup::choose(&it, None).ok()?.time_ms, it)));
    timed.max_by_key(|it| it.0).map(|it| it.1).ok_or_else(|| {
        Fatal::failed("this demo has no backup", "", "make one with `backup`, or name a folder")
    })
}
