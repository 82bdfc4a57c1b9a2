//! Estimates the size of a reply from the replicas of this core, before its command executes.

use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Growth::{
    Appends, AtFields, AtOffset, Bookkeeping, Deliveries, Never, Replaces, ToRegisters,
};
use crate::command::properties::Old;
use crate::command::{Command, HYPERLOGLOG_BYTES, VALUE_BYTES_MAX};
use crate::core::groups::Groups;
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::collections::reply_size;
use crate::store::SHORT_BYTES;
use crate::{ClusterMap, SlotId};

/// Keys of one command whose collections are looked at. To find the arguments of a key takes longer
/// the more there are.
const COLLECTIONS_MAX: usize = 64;

/// The estimated size of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplySize {
    /// Bytes of values and elements. It is 0 only if the reply cannot hold any.
    pub bytes: usize,
    /// Whether `bytes` covers the whole reply. It does not for a script, a search, or a key of
    /// which this core has no replica.
    pub is_known: bool,
}

impl ReplySize {
    /// A reply of about so many bytes.
    pub const fn known(bytes: usize) -> Self {
        Self { bytes, is_known: true }
    }
}

/// The replicas of a core, and the layout by which keys find them.
#[derive(Clone, Copy)]
pub(super) struct Replicas<'a> {
    pub(super) groups: &'a Groups,
    pub(super) map: &'a ClusterMap,
}

/// What the index says about a reply.
#[derive(Default)]
pub(super) struct Estimate {
    /// Bytes of the strings that were looked up, and of the elements; at most those of a step.
    pub(super) bytes: usize,
    /// Keys whose data it holds, and scripts.
    keys: usize,
    /// Keys that were not looked up, because their buckets have only short strings.
    unseen_strings: usize,
    is_unknown: bool,
}

/// Whether the reply to a step may hold stored data.
#[inline(always)]
const fn has_data(step: &CommandView<'_>) -> bool {
    matches!(step.op, Op::Script | Op::List) || matches!(step.old(), Old::Returned | Old::Elements)
}

impl Estimate {
    #[inline(always)]
    pub(super) fn of(here: Replicas<'_>, command: &Command) -> Self {
        let has_steps = matches!(command.op(), Op::Fetch | Op::Exec | Op::Reads);
        match has_steps || command.is_long() || has_data(&command.view()) {
            true => Self::with_data(here, command),
            false => Self::default(),
        }
    }

    #[inline(never)]
    fn with_data(here: Replicas<'_>, command: &Command) -> Self {
        let (mut estimate, view) = (Self::default(), command.view());
        match view.op {
            _ if command.is_long() => (estimate.keys, estimate.is_unknown) = (1, true),
            Op::Fetch => {
                for key in view.keys().take(view.counted_keys()) {
                    estimate.add_key(here, &view, 0, (view.slot_of(key), key));
                }
            }
            Op::Exec | Op::Reads => view.parts().for_each(|part| estimate.add_step(here, &part)),
            _ => estimate.add_step(here, &view),
        }
        estimate
    }

    /// Counts each string that was not looked up with the mean length.
    #[inline]
    pub(super) fn size(&self, groups: &Groups) -> ReplySize {
        let totals = groups.totals();
        let mean = || ((totals.data - totals.collections) / totals.keys.max(1)).min(SHORT_BYTES);
        let unseen_bytes = if self.unseen_strings == 0 { 0 } else { self.unseen_strings * mean() };
        let bytes = (self.bytes + self.keys + unseen_bytes).min(REPLY_BYTES_MAX);
        ReplySize { bytes, is_known: !self.is_unknown }
    }

    #[inline(always)]
    fn add_step(&mut self, here: Replicas<'_>, step: &CommandView<'_>) {
        match step.op {
            _ if !has_data(step) => {}
            Op::Script | Op::List => (self.keys, self.is_unknown) = (self.keys + 1, true),
            op if op.is_multi_key() => {
                for (position, key) in step.keys().enumerate() {
                    self.add_key(here, step, position, (step.slot_of(key), key));
                }
            }
            _ => self.add_key(here, step, 0, (step.slot, step.first_key().unwrap_or_default())),
        }
    }

    fn add_key(
        &mut self,
        here: Replicas<'_>,
        step: &CommandView<'_>,
        position: usize,
        (slot, key): (SlotId, &[u8]),
    ) {
        self.keys += 1;
        let Some(group) = here.groups.get(here.map.group_of_slot(slot)) else {
            self.is_unknown = true;
            return;
        };
        let has_rows = step.old() == Old::Elements || step.op.returns_whole_collection();
        let bucket = (has_rows || here.groups.totals().long > 0).then(|| group.store.bucket(slot));
        let Some(bucket) = bucket.flatten().filter(|it| has_rows || it.totals().long > 0) else {
            self.unseen_strings += 1;
            return;
        };
        let Some(item) = bucket.peek_in(slot, key) else { return };
        let has_rows = has_rows || item.value().long_string().is_some();
        let bytes = match item.value().collection().filter(|_| has_rows) {
            Some(_) if position >= COLLECTIONS_MAX => None,
            Some(_) if bucket.transactions().is_half_changed(key) => None,
            Some(rows) => reply_size::estimate(step, position, rows),
            None => Some(item.value().len()),
        };
        self.is_unknown |= bytes.is_none();
        self.bytes = self.bytes.saturating_add(bytes.unwrap_or(0)).min(REPLY_BYTES_MAX);
    }
}

/// An upper bound on the length that writes can give a value.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Growth {
    /// The longest write that replaces a value.
    replaced_bytes: usize,
    /// All writes that add to one.
    added_bytes: usize,
}

impl Growth {
    /// Counts a command.
    pub(super) fn add(&mut self, command: &Command) {
        let bytes = command.payload().len();
        match command.op().properties().growth {
            _ if command.is_transaction() => self.added_bytes += bytes,
            Appends => self.added_bytes += bytes,
            AtOffset | AtFields => self.replaced_bytes = VALUE_BYTES_MAX,
            ToRegisters => self.replaced_bytes = self.replaced_bytes.max(HYPERLOGLOG_BYTES),
            Never | Bookkeeping | Deliveries | Replaces => {
                self.replaced_bytes = self.replaced_bytes.max(bytes);
            }
        }
    }

    pub(super) const fn appends(self) -> bool {
        self.added_bytes > 0
    }

    pub(super) const fn bytes(self) -> usize {
        self.replaced_bytes + self.added_bytes
    }
}
