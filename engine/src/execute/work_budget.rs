//! The limits on the work of one command, transaction or script.
//!
//! When an entry is applied, a refusal is a result like any other, which all replicas must agree
//! on. So the limits of [`Allowance::Log`], and how work is counted, are a part of the format of
//! the log: raised, they would execute on replay what was refused. The other allowances are not.

use std::cell::Cell;

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::REPLY_BYTES_MAX;
use crate::planted::{Bug, planted};
use crate::store::mix;

/// Bytes of strings that an entry may go through.
const SCANNED_BYTES_MAX: usize = 512 << 20;
/// Elements that an entry may change one by one.
pub(super) const CHANGED_MAX: usize = 250_000;
/// Elements that an entry may look at or return.
pub(super) const SEARCHED_MAX: usize = 4_000_000;
/// So many bytes of an element count as one more element.
pub(super) const ELEMENT_BYTES: usize = 128;

/// Bytes of strings that a step may go through.
const STEP_SCANNED_BYTES: usize = 64 << 20;
/// What a large command may go through, in elements and in bytes of strings: more than any gets
/// through in its minute. They only free the thread of one that has been given up.
const LARGE_SEARCHED_MAX: usize = 2_000_000_000;
const LARGE_SCANNED_BYTES_MAX: usize = 256 << 30;
/// Memory of an element of a reply beside [`Reply::bytes`].
const REPLY_OVERHEAD_BYTES: usize = 32;
/// Memory that a change takes: its edit, and its share of the copied nodes of the tree.
const CHANGE_BYTES: usize = 64;

/// Changing an element takes about as long as looking at so many.
const CHANGE_WEIGHT: usize = 16;

/// How much a command may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// The frozen limits of a log entry.
    Log,
    /// One step. A command that needs more is executed again as a large one.
    Step,
    /// A large command, which may take so many bytes of memory.
    Large(usize),
}

/// The work done so far, and the source of random choices.
#[derive(Debug)]
pub(super) struct WorkBudget {
    allowance: Allowance,
    changed_max: usize,
    searched_max: usize,
    string_bytes: Cell<usize>,
    changed: Cell<usize>,
    searched: Cell<usize>,
    /// Bytes of the elements in the reply.
    reply_bytes: Cell<usize>,
    /// For a large command: the memory that it holds beside those.
    held_bytes: Cell<usize>,
    dice: Cell<u64>,
    has_met_limit: Cell<bool>,
    is_exceeded: Cell<bool>,
}

impl WorkBudget {
    /// The budget of a log entry. `seed` must be the same on every replica.
    #[inline]
    pub(super) fn new(seed: u64) -> Self {
        Self::of(Allowance::Log, seed)
    }

    #[inline]
    pub(super) fn of(allowance: Allowance, seed: u64) -> Self {
        let (changed_max, searched_max) = match allowance {
            Allowance::Log if planted(Bug::ReplayUsesNewLimit) => (usize::MAX, usize::MAX),
            Allowance::Log => (effective(CHANGED_MAX), effective(SEARCHED_MAX)),
            Allowance::Step => (StepLimits::current().changed, StepLimits::current().searched),
            Allowance::Large(_) => (usize::MAX, LARGE_SEARCHED_MAX),
        };
        Self {
            allowance,
            changed_max,
            searched_max,
            string_bytes: Cell::new(0),
            changed: Cell::new(0),
            searched: Cell::new(0),
            reply_bytes: Cell::new(0),
            held_bytes: Cell::new(0),
            dice: Cell::new(seed),
            has_met_limit: Cell::new(false),
            is_exceeded: Cell::new(false),
        }
    }

    pub(super) const fn allowance(&self) -> Allowance {
        self.allowance
    }

    /// Whether the command has failed because it is more than a step, or than its memory.
    pub(super) const fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    /// The error of a command that is more than a step. No client sees it.
    #[cold]
    pub(super) fn exceeds_step(&self) -> CommandError {
        self.is_exceeded.set(true);
        CommandError::limit("not executed: the command is too large for one turn of a core")
    }

    /// The work on collections so far, in elements that are looked at.
    #[inline(always)]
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
        let Self { string_bytes, changed, searched, reply_bytes, held_bytes, .. } = self;
        let counters = [string_bytes, changed, searched, reply_bytes, held_bytes];
        let before = counters.map(Cell::get);
        work().inspect_err(|_| counters.iter().zip(before).for_each(|(it, old)| it.set(old)))
    }

    /// Begins the reply of another command, of whose room `used_bytes` are taken.
    pub(super) fn begin_reply(&self, used_bytes: usize) {
        self.reply_bytes.set(used_bytes);
    }

    /// Says how much memory the earlier calls of a large command have left in use.
    pub(super) fn set_held(&self, bytes: usize) {
        self.held_bytes.set(bytes);
    }

    /// Counts memory that the command is about to fill for a while. Only a large one can fail.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), CommandError> {
        self.held_bytes.update(|before| before.saturating_add(bytes));
        match self.allowance {
            Allowance::Large(_) => self.check_reply(self.reply_bytes.get()),
            Allowance::Log | Allowance::Step => Ok(()),
        }
    }

    /// Counts bytes that are about to be copied into the reply or a result.
    pub(super) fn allocate(&self, bytes: usize) -> Result<(), CommandError> {
        self.reply_bytes.update(|before| before.saturating_add(bytes));
        self.check_reply(self.reply_bytes.get())
    }

    /// Refuses a reply of so many bytes. It counts nothing.
    #[inline]
    pub(super) fn check_reply(&self, bytes: usize) -> Result<(), CommandError> {
        match self.allowance {
            Allowance::Large(room) => match bytes.saturating_add(self.held_bytes.get()) {
                needed if needed > room => Err(self.out_of_memory(needed, room)),
                _ => Ok(()),
            },
            _ if bytes <= effective(REPLY_BYTES_MAX) => Ok(()),
            Allowance::Step => Err(self.exceeds_step()),
            Allowance::Log => Err(reply_too_long()),
        }
    }

    /// Counts bytes of strings that a command is about to go through.
    pub(super) fn scan_strings(&self, bytes: usize) -> Result<(), CommandError> {
        self.string_bytes.update(|before| before + bytes);
        let max = match self.allowance {
            Allowance::Log => SCANNED_BYTES_MAX,
            Allowance::Step => STEP_SCANNED_BYTES,
            Allowance::Large(_) => LARGE_SCANNED_BYTES_MAX,
        };
        if self.string_bytes.get() <= effective(max) {
            return Ok(());
        }
        Err(self.exceeded(format_args!("go through {max} bytes of values")))
    }

    /// Counts elements that are about to be changed one by one.
    #[inline]
    pub(super) fn change(&self, count: usize) -> Result<(), CommandError> {
        self.check_change(count)?;
        self.changed.update(|before| before + count);
        self.hold(count.saturating_mul(CHANGE_BYTES))
    }

    /// Counts changes whose number was limited when their entry was made.
    pub(super) fn note_changes(&self, count: usize) {
        self.changed.update(|before| before + count);
    }

    /// Refuses at once what would change at least so many elements. It counts nothing.
    #[inline]
    pub(super) fn check_change(&self, count: usize) -> Result<(), CommandError> {
        if self.changed.get().saturating_add(count) > self.changed_max {
            return Err(self.exceeded(format_args!("change {CHANGED_MAX} elements")));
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
        if self.searched.get() <= self.searched_max {
            return Ok(());
        }
        let max = self.searched_max.max(SEARCHED_MAX);
        Err(self.exceeded(format_args!(
            "go through {max} elements, counting one more for each {ELEMENT_BYTES} bytes"
        )))
    }

    /// Refuses at once a reply that cannot hold so many elements. It counts nothing.
    pub(super) fn check_elements(&self, count: usize) -> Result<(), CommandError> {
        let each = match self.allowance {
            Allowance::Step if count > self.searched_max => return Err(self.exceeds_step()),
            Allowance::Large(_) => Reply::Null.bytes() + REPLY_OVERHEAD_BYTES,
            _ => Reply::Null.bytes(),
        };
        self.check_reply(count.saturating_mul(each).saturating_add(self.reply_bytes.get()))
    }

    /// Counts an element of the reply.
    #[inline]
    pub(super) fn element(&self, element: Reply) -> Result<Reply, CommandError> {
        let bytes = element.bytes();
        self.reply_bytes.update(|before| before + bytes);
        self.held_bytes.update(|before| before + REPLY_OVERHEAD_BYTES * leaf_count(&element));
        self.search_bytes(bytes)?;
        match self.check_reply(self.reply_bytes.get()) {
            Err(refusal) if !planted(Bug::PopOutgrowsReply) => Err(refusal),
            _ => Ok(element),
        }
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

    #[cold]
    fn exceeded(&self, limit: std::fmt::Arguments<'_>) -> CommandError {
        if self.allowance == Allowance::Step {
            return self.exceeds_step();
        }
        CommandError::limit(format!(
            "not executed: one command, transaction or script may {limit}; split it"
        ))
    }

    #[cold]
    fn out_of_memory(&self, needed: usize, room: usize) -> CommandError {
        self.is_exceeded.set(true);
        out_of_memory(needed, room)
    }
}

/// A large command needs more memory than it has room for.
pub(super) fn out_of_memory(needed: usize, room: usize) -> CommandError {
    CommandError::Limit(format!(
        "OOM not executed: the command needs at least {needed} bytes of memory while it runs, and \
         this node has {room} free; split it, or raise 'maxmemory'"
    ))
}

/// An element is often a pair.
#[inline]
const fn leaf_count(element: &Reply) -> usize {
    if let Reply::Array(parts) = element { 1 + parts.len() } else { 1 }
}

#[cold]
fn reply_too_long() -> CommandError {
    CommandError::limit(format!(
        "not executed: the reply would be longer than {REPLY_BYTES_MAX} bytes, counting 16 more \
         for each element; ask for fewer elements at once, or scan"
    ))
}
