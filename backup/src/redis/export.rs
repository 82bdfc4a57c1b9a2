//! Writes the keys of a backup as a dump.

use coracle_rdb::{Dropped, Version, Writer};
use coracle_setup::fatal::Fatal;

use super::new_file::{NewFile, unwritable};
use crate::{Progress, Source};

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
/// If the source cannot be read, or the file cannot be written. Nothing is left of it then.
pub fn export(
    source: &dyn Source,
    file: NewFile,
    version: Version,
    progress: &dyn Progress,
) -> Result<Exported, Fatal> {
    progress.begin("exporting", source.total_bytes());
    let failed = |error| unwritable(file.path(), &error);
    let (mut writer, mut keys) = (Writer::new(file.file(), version), 0);
    source.read(progress, &mut |record| {
        keys += u64::from(record.is_first);
        writer.write(&record).map_err(failed)
    })?;
    let dropped = writer.finish().map_err(failed)?;
    let bytes = file.file().metadata().map_err(failed)?.len();
    file.publish().map(|_| Exported { keys, bytes, dropped })
}
