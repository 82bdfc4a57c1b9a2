//! The work budget of commands that scan whole values. A short transaction could otherwise name one
//! long value often enough to keep its core busy for minutes.

use crate::Reply;
use crate::command::encoding::CommandView;
use crate::command::properties::Cost;
use crate::execute::keys::Items;
use crate::execute::lcs::PAIRS_MAX;
use crate::store::LogClock;

/// Bytes that one command, transaction or script may go through. Sessions save the refusal on every
/// replica, so this is a part of the format of the log.
const BYTES_MAX: usize = 512 << 20;

/// The bytes of values processed so far.
#[derive(Debug, Default)]
pub(super) struct WorkBudget(usize);

impl WorkBudget {
    /// Counts a command before it is executed. With an error, which is its reply, it must not be.
    pub(super) fn spend(
        &mut self,
        items: &Items<'_>,
        clock: LogClock,
        view: &CommandView<'_>,
    ) -> Result<(), Reply> {
        let lengths = view.keys().map(|key| items.get(key, clock).map_or(0, |it| it.value.len()));
        self.0 += match view.op.properties().cost {
            Cost::Constant => return Ok(()),
            Cost::Linear => lengths.sum(),
            Cost::Quadratic => lengths.fold(1, usize::saturating_mul).min(PAIRS_MAX),
        };
        if self.0 <= BYTES_MAX {
            return Ok(());
        }
        Err(Reply::Error(format!(
            "ERR not executed: one command, transaction or script may go through {BYTES_MAX} bytes \
             of values; split it"
        )))
    }
}
