//! Fills a cluster from a backup or an RDB file: what `restore` and `import` share.

use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;

use crate::Progress;

/// Keys to load. Every read yields the same records in the same order.
pub trait Source {
    /// Names the content. An interrupted load resumes only with the same one.
    fn id(&self) -> String;

    /// What one read passes to [`Progress::advance`] in total.
    fn total_bytes(&self) -> u64;

    /// Passes every record to `take`, and advances `progress`.
    ///
    /// # Errors
    /// If the source cannot be read, and the first error of `take`.
    fn read(
        &self,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal>;
}

/// What to load, and how.
#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    /// Copies only the keys that match this glob, into a cluster that goes on serving.
    pub pattern: Option<Vec<u8>>,
    /// With a pattern, overwrites the keys that exist.
    pub replace: bool,
    /// Time between this Unix time and the start of the load does not count against expiries.
    pub paused_at_ms: Option<u64>,
}

/// What a load has done. The counts include earlier attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loaded {
    /// Keys that were written.
    pub keys: u64,
    /// The size of their names and elements.
    pub bytes: u64,
    /// Keys that were left out because they had expired.
    pub expired: u64,
    /// With a pattern, keys that were left out because they exist.
    pub skipped: u64,
    /// Whether it continued an interrupted load.
    pub resumed: bool,
    /// Keys that were compared at the end: all but those that expire about then.
    pub compared: u64,
}
