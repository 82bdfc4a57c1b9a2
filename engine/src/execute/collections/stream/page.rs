//! How many entries a read returns of each stream, see [`crate::command::backlog`]. The choice is a
//! part of the log format.

use super::at_most;
use crate::Reply;
use crate::command::backlog::PAGE_ENTRIES;
use crate::command::flags::stream::PAGED;
use crate::command::tiny_limits::effective;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::stop::Stop;
use crate::execute::work_budget::{Allowance, WorkBudget};

/// Bytes of a page, unless the first entries of its streams have more.
const PAGE_BYTES: usize = 4 << 20;

/// What one read may return.
pub(super) struct Quota {
    /// Entries of each stream.
    count: usize,
    page: Option<Page>,
}

/// The streams of a page get equal shares, so that no backlog hides the other streams.
struct Page {
    share_bytes: usize,
    /// What is left of the longest reply.
    room_bytes: usize,
    is_empty: bool,
}

impl Quota {
    /// Plans a read of all that a command asks for. If that meets a limit, plans one of a page.
    pub(super) fn plan<T>(
        (flags, count, streams): (u8, i64, usize),
        budget: &WorkBudget,
        plan: impl Fn(Self) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let whole = Self { count: at_most(count), page: None };
        if flags & PAGED == 0 {
            return plan(whole);
        }
        match budget.attempt(|| plan(whole)) {
            // A step is no reason to return less: the read comes again as a large command.
            Err(Stop::Limit(_)) if budget.allowance() != Allowance::Step => {
                let count = at_most(count).min(effective(PAGE_ENTRIES).div_ceil(streams));
                let share_bytes = effective(PAGE_BYTES) / streams;
                let page =
                    Page { share_bytes, room_bytes: effective(REPLY_BYTES_MAX), is_empty: true };
                plan(Self { count, page: Some(page) })
            }
            result => result,
        }
    }

    /// How many of these entries of the stream `name` may be returned. With 0 it is left out.
    pub(super) fn take(&mut self, name: &[u8], entries: impl Iterator<Item = Reply>) -> usize {
        let Some(page) = &mut self.page else { return self.count };
        let (mut bytes, mut count) = (Reply::Null.bytes() + name.len(), self.count);
        for (taken, entry) in entries.take(count).enumerate() {
            let end = bytes + entry.bytes();
            let fits = end <= page.room_bytes && (taken == 0 || end <= page.share_bytes);
            // An entry that no reply holds must give an error, and not look like no entry.
            if !fits && !page.is_empty {
                count = taken;
                break;
            }
            (bytes, page.is_empty) = (end, false);
        }
        page.room_bytes = page.room_bytes.saturating_sub(bytes);
        count
    }
}
