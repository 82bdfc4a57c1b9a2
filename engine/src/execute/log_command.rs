//! A committed command with the context in which it is applied.

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::encoding::CommandView;
use crate::command::properties::Old;
use crate::execute::values::Values;
use crate::store::{Bucket, LogClock};
use crate::values::located::Wanted;

/// A command of the log that is being applied.
#[derive(Clone, Copy)]
pub(crate) struct LogCommand<'a> {
    pub(crate) view: CommandView<'a>,
    pub(crate) payload: &'a Payload,
    /// The location of its record in the core's log; `None` if it may not be readable there. For
    /// the share of a bucket in a coordinator's entry, that of its first part.
    pub(crate) location: Option<LogLocation>,
    pub(crate) index: LogIndex,
    /// The log clock as of this entry.
    pub(crate) clock: LogClock,
    /// A client or a session table gets the reply.
    pub(crate) needs_reply: bool,
}

impl LogCommand<'_> {
    /// The seed of its random choices, the same on every replica.
    pub(super) const fn seed(&self) -> u64 {
        self.index.get().rotate_left(32) ^ self.view.at.0
    }

    /// Fails with the values that a write needs and that are not in memory.
    #[inline(always)]
    pub(super) fn check_loaded(
        &self,
        bucket: &Bucket,
        values: &mut Values<'_>,
    ) -> Result<(), Vec<Wanted>> {
        match self.view.old() {
            Old::Bytes => self.check_keys(bucket, values),
            Old::Returned if self.needs_reply => self.check_keys(bucket, values),
            Old::Ignored
            | Old::Metadata
            | Old::Short
            | Old::Returned
            | Old::Rows
            | Old::Elements => Ok(()),
        }
    }

    #[inline(never)]
    fn check_keys(&self, bucket: &Bucket, values: &mut Values<'_>) -> Result<(), Vec<Wanted>> {
        let items = self.view.keys().filter_map(|key| bucket.get(key, self.clock));
        let missing: Vec<_> =
            items.filter_map(|item| values.slice(item, &item.value().located()?).err()).collect();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    }
}
