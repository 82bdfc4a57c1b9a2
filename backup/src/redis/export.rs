//! Writes the keys of a backup as a dump.

use coracle_engine::Database;
use coracle_rdb::{Dropped, Version, Writer};
use coracle_setup::fatal::Fatal;

use super::new_file::{NewFile, unwritable};
use crate::{DatabaseMap, Mapped, Progress, Source};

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

/// Writes all keys of `source` to `file`.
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
    progress.begin("exporting", source.total_bytes());
    let failed = |error| unwritable(file.path(), &error);
    let (mut writer, mut keys) = (Writer::new(file.file(), version), 0);
    source.read(progress, &mut |record| {
        let database = record.database;
        if database as usize >= Database::COUNT && !source.map.is_chosen(database) {
            return Err(Fatal::usage(
                format!("database {database} has keys, and no number for Redis"),
                format!("Redis has {} databases by default, and would not start", Database::COUNT),
                format!(
                    "give it a free one with --map-db {database}:N, or keep it with --map-db \
                     {database}:{database} and raise `databases` in Redis"
                ),
            ));
        }
        keys += u64::from(record.is_first);
        writer.write(&record).map_err(failed)
    })?;
    let dropped = writer.finish().map_err(failed)?;
    let bytes = file.file().metadata().map_err(failed)?.len();
    file.publish().map(|_| Exported { keys, bytes, dropped })
}
