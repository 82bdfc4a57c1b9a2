//! Handlers of the commands on streams.
//!
//! [`rows`] has the format, [`view`] the lookups and [`edit`] the changes; no handler knows the
//! bytes of a row. A write first plans on a view, which may fail, and then edits, which cannot.

mod claim;
mod edit;
mod entries;
mod groups;
mod info;
mod lag;
mod page;
mod pieces;
mod read;
mod references;
mod restore;
mod rows;
mod view;

#[cfg(test)]
mod tests;

pub(in crate::execute) use claim::{auto_claim, claim};
pub(in crate::execute) use entries::{add, del, len, range, set_id, trim};
pub(in crate::execute) use groups::{ack, group, pending};
pub(in crate::execute) use info::info;
pub(super) use pieces::cut;
pub(in crate::execute) use read::{count_after, count_undelivered, read, read_group};
pub(in crate::execute) use references::{ack_del, count_groups, del_ex};
pub(super) use restore::restore;

use crate::Reply;
use crate::command::error::{CommandError, excerpt};
use crate::execute::keys::Keys;
use crate::execute::work_budget::WorkBudget;

/// What a pending entry or consumer that is passed over counts in the budget. It takes a search
/// from the root of the tree, which costs several times as much as a step to the next row.
const SKIPPED_BYTES: usize = 384;

/// The time of the command, in Unix milliseconds.
fn now_ms(keys: &Keys<'_>) -> i64 {
    i64::try_from(keys.now().wall()).unwrap_or(i64::MAX)
}

/// A count from a client as a number of rows.
fn at_most(count: i64) -> usize {
    usize::try_from(count).unwrap_or(0)
}

/// Makes a list of replies, each of which counts against the budget.
fn list(budget: &WorkBudget, elements: impl Iterator<Item = Reply>) -> Result<Reply, CommandError> {
    budget.check_elements(elements.size_hint().0)?;
    elements.map(|element| budget.element(element)).collect::<Result<_, _>>().map(Reply::Array)
}

/// The error of the commands that do not tell a missing key from a missing group.
fn no_key_or_group(key: &[u8], group: &[u8], context: &str) -> CommandError {
    let (key, group) = (excerpt(key), excerpt(group));
    let text = format!("NOGROUP No such key '{key}' or consumer group '{group}'{context}");
    CommandError::Coded(text.into())
}

fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    let (key, group) = (excerpt(key), excerpt(group));
    let text = format!("NOGROUP No such consumer group '{group}' for key name '{key}'");
    CommandError::Coded(text.into())
}
