//! Writes the keys of a backup as a dump.

use std::io::Seek as _;

use coracle_dial::Info;
use coracle_engine::Database;
use coracle_rdb::{Dialect, Dropped, Record, Timed, Value, Version, Writer};
use coracle_setup::fatal::Fatal;

use super::held_jobs::HeldJobs;
use super::new_file::{NewFile, unwritable};
use crate::{Cluster, DatabaseMap, Mapped, Progress, Source};

/// What an export has written.
#[derive(Clone, Copy, Debug)]
pub struct Exported {
    /// The number of keys.
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
    /// What the version of the file cannot hold.
    pub dropped: Dropped,
}

/// The same, with what later releases have added.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Export {
    /// The keys and the file.
    pub exported: Exported,
    /// The held jobs that it has put into their queues.
    pub held_jobs: u64,
    /// The number of libraries of functions.
    pub libraries: u64,
    /// The version of the file, which libraries and expiring fields raise.
    pub rdb_version: u16,
}

/// Writes all keys of `source` to `file`. Jobs that are held for redelivery go into their queues.
///
/// # Errors
/// If the source cannot be read, the file cannot be written, or a colocated database was given no
/// number for Redis. Nothing is left of the file then.
pub fn export(
    source: &dyn Source,
    file: NewFile,
    version: Version,
    progress: &dyn Progress,
) -> Result<Exported, Fatal> {
    export_mapped(&Mapped { source, map: &DatabaseMap::default() }, file, version, progress)
}

/// [`export`] with other numbers for the databases.
///
/// # Errors
/// The same, and if two databases would get one number.
pub fn export_mapped(
    source: &Mapped<'_>,
    file: NewFile,
    version: Version,
    progress: &dyn Progress,
) -> Result<Exported, Fatal> {
    export_counting_jobs(source, file, version, progress).map(|(exported, _)| exported)
}

/// [`export_mapped`], which also returns the number of held jobs that it has put into their queues.
///
/// # Errors
/// The same.
pub fn export_counting_jobs(
    source: &Mapped<'_>,
    file: NewFile,
    version: Version,
    progress: &dyn Progress,
) -> Result<(Exported, u64), Fatal> {
    let export = export_in_dialect(source, file, (version, Dialect::Redis), progress)?;
    Ok((export.exported, export.held_jobs))
}

/// [`export_mapped`] for Redis or for Valkey, which have different formats for expiring fields.
///
/// # Errors
/// The same.
pub fn export_in_dialect(
    source: &Mapped<'_>,
    file: NewFile,
    format: (Version, Dialect),
    progress: &dyn Progress,
) -> Result<Export, Fatal> {
    let mut held = HeldJobs::default();
    progress.begin("exporting", source.total_bytes());
    let mut export = write_dump(&file, format, source, |write| {
        source.read_timed(progress, &mut |record| held.collect(record).map_or(Ok(()), &mut *write))
    })?;
    // A queue may come before its holds. Most sources have none, and are read only once.
    if held.has_jobs() {
        progress.begin("returning held jobs", source.total_bytes());
        export = write_dump(&file, format, source, |write| {
            source.read_timed(progress, &mut |record| {
                held.merge(record).map_or(Ok(()), &mut *write)
            })?;
            let rest = held.rest();
            for hash in rest.iter().filter(|it| matches!(it.value, Value::Hash(_))) {
                progress.warn(&format!(
                    "held jobs stay in the hash {} of database {}, because their queue is no \
                     list; push them to a queue yourself",
                    hash.key.escape_ascii(),
                    hash.database
                ));
            }
            rest.into_iter().map(Timed::from).try_for_each(write)
        })?;
    }
    file.publish().map(|_| Export { held_jobs: held.returned, ..export })
}

/// Finds before the copy what would make an export of a cluster fail after it: a database with keys
/// that has no number of its own for Redis.
///
/// # Errors
/// With the first such database. If the cluster does not tell, the export finds out later.
pub fn check_databases(cluster: &Cluster, map: &DatabaseMap) -> Result<(), Fatal> {
    let Ok(keyspace) = cluster.call(&[b"INFO", b"keyspace"]) else { return Ok(()) };
    for (name, _) in Info::of(&keyspace).fields().filter(|it| !it.1.starts_with("keys=0,")) {
        let Some(Ok(database)) = name.strip_prefix("db").map(str::parse) else { continue };
        map.number(database)?.map_or(Ok(()), |to| check_number(to, map))?;
    }
    Ok(())
}

/// `database` is the number in the dump.
fn check_number(database: u32, map: &DatabaseMap) -> Result<(), Fatal> {
    if (database as usize) < Database::COUNT || map.is_chosen(database) {
        return Ok(());
    }
    Err(Fatal::usage(
        format!("database {database} has keys, and no number for Redis"),
        format!("Redis has {} databases by default, and would not start", Database::COUNT),
        format!(
            "give it a free one with --map-db {database}:N, or keep it with --map-db \
             {database}:{database} and raise `databases` in Redis"
        ),
    ))
}

/// Replaces the content of `file` with the libraries of `source`, and the records that `produce`
/// passes on.
fn write_dump(
    file: &NewFile,
    (version, dialect): (Version, Dialect),
    source: &Mapped<'_>,
    produce: impl FnOnce(&mut dyn FnMut(Timed<Record>) -> Result<(), Fatal>) -> Result<(), Fatal>,
) -> Result<Export, Fatal> {
    let failed = |error| unwritable(file.path(), &error);
    file.file().set_len(0).and_then(|()| file.file().rewind()).map_err(failed)?;
    let (mut writer, mut keys) = (Writer::in_dialect(file.file(), version, dialect), 0);
    let libraries = source.libraries()?;
    libraries.iter().try_for_each(|it| writer.write_library(it)).map_err(failed)?;
    produce(&mut |record| {
        check_number(record.database, source.map)?;
        keys += u64::from(record.is_first);
        writer.write_timed(&record, &record.field_times).map_err(failed)
    })?;
    let (rdb_version, dropped) = (writer.version(), writer.finish().map_err(failed)?);
    let bytes = file.file().metadata().map_err(failed)?.len();
    let (exported, libraries) = (Exported { keys, bytes, dropped }, libraries.len() as u64);
    Ok(Export { exported, held_jobs: 0, libraries, rdb_version })
}
