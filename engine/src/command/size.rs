//! Tells from its arguments whether a client's command is too much for a log entry or for a step
//! (`docs/internals/large-commands.md`).

use crate::SlotId;
use crate::command::encoding::{CommandView, Op};
use crate::command::step::{Size, StepLimits};
use crate::command::tiny_limits::effective;
use crate::command::{COMMAND_BYTES_MAX, Command, ENTRY_BYTES_MAX, VALUE_BYTES_MAX};

impl Command {
    /// Sets the size of a command that has just arrived. That takes less than a step.
    #[inline(always)]
    pub(crate) fn measure(&mut self) {
        if self.is_watch() {
            // Only a fetch tells the version of a missing key.
            self.set_coordinated();
        }
        if self.op == Op::XGroup && self.view().number(3) > 0 {
            // Only a coordinator cuts `ENTRIESREAD` down to the entries that the stream has had.
            self.set_coordinated();
        }
        // An argument has four bytes at least.
        let step = StepLimits::current();
        let is_short = self.payload.len() <= 4 * step.keys.min(step.changed);
        if !is_short || self.op == Op::Exec || self.view().written_end() != 0 {
            self.measure_arguments();
        }
    }

    fn measure_arguments(&mut self) {
        if self.slot == SlotId::CONTROLLER || self.op.is_keyspace_wide() || self.op == Op::Backup {
            return;
        }
        let (view, step) = (self.view(), StepLimits::current());
        if view.bytes().len() > effective(COMMAND_BYTES_MAX)
            || (!self.blocks() && has_many_arguments(&view, step))
            || view.steps().any(|step| has_long_argument(&step))
        {
            self.size = Size::Large;
        } else if view.steps().any(|step| step.written_end() > effective(VALUE_BYTES_MAX)) {
            self.size = Size::Coordinated;
        }
    }

    /// Leaves a command to its coordinator, because its leader has found it to be above a step.
    pub(crate) fn set_coordinated(&mut self) {
        if self.size == Size::Small {
            self.size = Size::Coordinated;
        }
    }

    pub(crate) const fn size(&self) -> Size {
        self.size
    }

    /// Whether a log entry and a peer frame hold it.
    #[inline]
    pub(crate) fn fits_entry(&self) -> bool {
        // Tiny limits shrink only the requests that coordinators cut to size.
        let is_cut = matches!(self.op, Op::Apply | Op::Prepare | Op::Stage | Op::Fetch | Op::Probe);
        let shrunk = if is_cut { COMMAND_BYTES_MAX - effective(COMMAND_BYTES_MAX) } else { 0 };
        self.payload.len() <= ENTRY_BYTES_MAX - shrunk
    }

    /// Whether going through its parts and keys may take more than a step.
    #[inline]
    pub(crate) fn is_long(&self) -> bool {
        self.view().arg_count() > StepLimits::current().keys
    }
}

fn has_many_arguments(view: &CommandView<'_>, limits: StepLimits) -> bool {
    let (mut keys, mut elements) = (0, 0);
    // An argument has four bytes at least.
    view.bytes().len() > 4 * limits.keys.min(limits.changed)
        && view.steps().any(|step| {
            keys += step.keys().take(limits.keys + 1).count();
            // A script only gets its arguments, and a backup's loader chooses the size of a piece.
            let changes = !matches!(step.op, Op::Script | Op::AppendPiece);
            // A time has two rows, and an earlier one as many.
            let weight = if step.op.uses_field_times() && step.may_write() { 4 } else { 1 };
            elements += if changes { weight * step.arg_count() } else { 1 };
            // Most elements come in pairs.
            keys > limits.keys || elements > 2 * limits.changed
        })
}

/// Whether it may store a string that is longer than one value.
fn has_long_argument(step: &CommandView<'_>) -> bool {
    let max = effective(VALUE_BYTES_MAX);
    step.op != Op::Script && step.bytes().len() > max && step.args().any(|arg| arg.len() > max)
}
