//! A command of the log, as it is applied.

use coracle_raft::{LogIndex, LogLocation, Payload};

use crate::command::encoding::{Op, View, set};
use crate::execute::values::Values;
use crate::store::{Bucket, LogClock};
use crate::values::located::Wanted;

/// A command of the log that is being applied.
#[derive(Clone, Copy)]
pub(crate) struct LogCommand<'a> {
    pub(crate) view: View<'a>,
    pub(crate) payload: &'a Payload,
    /// Where its record stands in the core's log; `None` if it may not be readable there.
    pub(crate) location: Option<LogLocation>,
    pub(crate) index: LogIndex,
    /// What the log clock shows with it.
    pub(crate) clock: LogClock,
    /// A client waits for what it answers.
    pub(crate) needs_reply: bool,
}

impl LogCommand<'_> {
    /// Whether the command needs the bytes of a value that are not in memory.
    pub(super) fn missing(&self, bucket: &Bucket, values: &mut Values<'_>) -> Result<(), Wanted> {
        let needed = match self.view.op {
            Op::GetDel | Op::GetEx => self.needs_reply,
            Op::Set => self.needs_reply && self.view.flags & set::GET != 0,
            op => op.edits_value(),
        };
        if !needed {
            return Ok(());
        }
        let key = self.view.key();
        let Some(item) = bucket.get(key, self.clock) else { return Ok(()) };
        match item.value.located() {
            Some(located) => values.slice(item, &located).map(drop),
            None => Ok(()),
        }
    }
}
