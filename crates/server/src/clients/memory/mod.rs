//! The memory that the clients of a core share.

pub(super) mod budget;
pub(super) mod gates;
mod sharing;

/// The standing of one connection in the budget of its core.
#[derive(Default)]
pub(super) struct Account {
    /// Its usage when it was last counted.
    counted: Usage,
    is_paused: bool,
    /// It is in the queue of those that wait for room.
    is_queued: bool,
    has_gate: bool,
    /// A reply since the last turn was much longer than its reservation.
    is_underestimated: bool,
}

impl Account {
    /// Whether receiving a long command is paused until memory is free.
    pub(super) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Whether the engine has a gate for the connection, which must be opened.
    pub(super) const fn has_gate(&self) -> bool {
        self.has_gate
    }

    /// Whether the budget still counts memory of a large command for it.
    pub(super) const fn has_claim(&self) -> bool {
        self.counted.claimed > 0
    }

    pub(super) const fn note_reply(&mut self, is_underestimated: bool) {
        self.is_underestimated |= is_underestimated;
    }
}

/// The bytes of one connection, or of all.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// The three below, and all others.
    total: usize,
    /// Input that waits because no command is taken.
    buffered: usize,
    /// Replies that only wait for their client to read, if they are long together. Those behind an
    /// unanswered command do not count: that command must not wait for them.
    unread: usize,
    /// Reservations for long replies.
    reserved: usize,
    /// What the node has granted for large commands. It is no part of the total.
    claimed: usize,
    /// That, and large replies.
    large: usize,
}

impl Usage {
    /// Each difference is that of one connection, so no check is needed, and vector instructions
    /// do this.
    #[inline]
    const fn exchange(&mut self, old: Self, new: Self) {
        macro_rules! exchange {
            ($($field:ident),*) => {$(
                debug_assert!(self.$field >= old.$field, "more is given back than was counted");
                self.$field = self.$field.wrapping_sub(old.$field).wrapping_add(new.$field);
            )*};
        }
        exchange!(total, buffered, unread, reserved, claimed, large);
    }
}
