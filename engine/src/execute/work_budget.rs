//! The limits on the work of one command, transaction or script, which protect the event loop.
//!
//! A short transaction could otherwise name one long value often enough to keep its core busy for
//! minutes. A refusal is a result like any other, which all replicas must agree on. So the limits,
//! and how work is counted, are a part of the format of the log.

use std::cell::Cell;

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::tiny_limits::effective;
use crate::execute::REPLY_BYTES_MAX;
use crate::planted::{Bug, planted};
use crate::store::mix;

/// Bytes of strings that may be gone through.
const STRING_BYTES_MAX: usize = 512 << 20;
/// Elements that may be changed one by one.
pub(super) const CHANGED_MAX: usize = 250_000;
/// Elements that may be looked at or returned.
const SEARCHED_MAX: usize = 4_000_000;
/// So many bytes of an element count as one more element.
const ELEMENT_BYTES: usize = 128;

/// Changing an element takes about as long as looking at so many.
const CHANGE_WEIGHT: usize = 16;

/// The work done so far, and the source of random choices.
#[derive(Debug)]
pub(super) struct WorkBudget {
    string_bytes: Cell<usize>,
    changed: Cell<usize>,
    searched: Cell<usize>,
    /// Bytes of the elements in the reply.
    reply_bytes: Cell<usize>,
    dice: Cell<u64>,
    has_met_limit: Cell<bool>,
}

impl WorkBudget {
    /// For a log entry, `seed` must be the same on every replica.
    #[inline]
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            string_bytes: Cell::new(0),
            changed: Cell::new(0),
            searched: Cell::new(0),
            reply_bytes: Cell::new(0),
            dice: Cell::new(seed),
            has_met_limit: Cell::new(false),
        }
    }

    /// The work on collections so far, in elements that are looked at.
    #[inline]
    pub(super) const fn work(&self) -> u64 {
        (self.searched.get() + CHANGE_WEIGHT * self.changed.get()) as u64
    }

    /// Records that a command fails with a [limit](CommandError::is_limit), and returns its reply.
    #[cold]
    pub(super) fn note_limit(&self, reply: Reply) -> Reply {
        self.has_met_limit.set(true);
        reply
    }

    /// Whether a command has failed with a limit.
    pub(super) const fn has_met_limit(&self) -> bool {
        self.has_met_limit.get()
    }

    /// Runs `work`, which counts only if it succeeds.
    pub(super) fn attempt<T, E>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let counters = [&self.string_bytes, &self.changed, &self.searched, &self.reply_bytes];
        let before = counters.map(Cell::get);
        work().inspect_err(|_| counters.iter().zip(before).for_each(|(it, old)| it.set(old)))
    }

    /// Begins the reply of another command, of whose room `used_bytes` are taken.
    pub(super) fn begin_reply(&self, used_bytes: usize) {
        self.reply_bytes.set(used_bytes);
    }

    /// Counts bytes of strings that a command is about to go through.
    pub(super) fn scan_strings(&self, bytes: usize) -> Result<(), CommandError> {
        self.string_bytes.update(|before| before + bytes);
        if self.string_bytes.get() <= effective(STRING_BYTES_MAX) {
            return Ok(());
        }
        Err(exceeded(format_args!("go through {STRING_BYTES_MAX} bytes of values")))
    }

    /// Counts elements that are about to be changed one by one.
    #[inline]
    pub(super) fn change(&self, count: usize) -> Result<(), CommandError> {
        self.check_change(count)?;
        self.changed.update(|before| before + count);
        Ok(())
    }

    /// Refuses at once what would change at least so many elements. It counts nothing.
    #[inline]
    pub(super) fn check_change(&self, count: usize) -> Result<(), CommandError> {
        if self.changed.get().saturating_add(count) > effective(CHANGED_MAX) {
            return Err(exceeded(format_args!("change {CHANGED_MAX} elements")));
        }
        Ok(())
    }

    /// Counts a row that is looked at, and not returned.
    #[inline]
    pub(super) fn search(&self, row: &[u8]) -> Result<(), CommandError> {
        self.search_bytes(row.len())
    }

    /// As [`WorkBudget::search`], for one element that takes as long as so many bytes.
    #[inline]
    pub(super) fn search_bytes(&self, bytes: usize) -> Result<(), CommandError> {
        self.search_many(1, bytes)
    }

    /// As [`WorkBudget::search`], for `count` elements that have so many bytes together.
    #[inline]
    pub(super) fn search_many(&self, count: usize, bytes: usize) -> Result<(), CommandError> {
        self.searched.update(|before| before + count + bytes / ELEMENT_BYTES);
        if self.searched.get() <= effective(SEARCHED_MAX) {
            return Ok(());
        }
        Err(exceeded(format_args!(
            "go through {SEARCHED_MAX} elements, counting one more for each {ELEMENT_BYTES} bytes"
        )))
    }

    /// Refuses at once a reply that cannot hold so many elements. It counts nothing.
    pub(super) fn check_elements(&self, count: usize) -> Result<(), CommandError> {
        let bytes = count.saturating_mul(Reply::Null.bytes());
        if bytes.saturating_add(self.reply_bytes.get()) > effective(REPLY_BYTES_MAX) {
            return Err(reply_too_long());
        }
        Ok(())
    }

    /// Counts an element of the reply.
    #[inline]
    pub(super) fn element(&self, element: Reply) -> Result<Reply, CommandError> {
        let bytes = element.bytes();
        self.reply_bytes.update(|before| before + bytes);
        self.search_bytes(bytes)?;
        let fits =
            self.reply_bytes.get() <= effective(REPLY_BYTES_MAX) || planted(Bug::PopOutgrowsReply);
        if fits { Ok(element) } else { Err(reply_too_long()) }
    }

    /// Makes bytes an element of the reply.
    #[inline]
    pub(super) fn bulk(&self, bytes: &[u8]) -> Result<Reply, CommandError> {
        self.element(Reply::Bulk(bytes.to_vec()))
    }

    /// A pseudorandom number below `bound`, which is not 0.
    pub(super) fn random(&self, bound: usize) -> usize {
        self.dice.update(|state| state.wrapping_add(0xA076_1D64_78BD_642F));
        let number = mix(self.dice.get(), self.dice.get() ^ 0xE703_7ED1_A0B4_28DB);
        ((u128::from(number) * bound as u128) >> 64) as usize
    }
}

#[cold]
fn exceeded(limit: std::fmt::Arguments<'_>) -> CommandError {
    let text = format!("not executed: one command, transaction or script may {limit}; split it");
    CommandError::limit(text)
}

#[cold]
fn reply_too_long() -> CommandError {
    CommandError::limit(format!(
        "not executed: the reply would be longer than {REPLY_BYTES_MAX} bytes, counting 16 more \
         for each element; ask for fewer elements at once, or scan"
    ))
}
