//! When a link tells how far this core's log is durable: with all messages, so that a peer has
//! heard of each write that it relies on, and at times without any.

use super::OutLinks;

/// Ticks after a position without messages, until the next one may be sent.
const PAUSE_TICKS: u32 = 4;

/// What the other end of a connection has been told.
#[derive(Clone, Copy, Default)]
pub(super) struct Told {
    pub(super) lsn: u64,
    pause_ticks: u32,
}

impl OutLinks {
    pub(in crate::peers) const fn set_position(&mut self, lsn: u64) {
        self.position = lsn;
    }
}

impl Told {
    pub(super) const fn tick(&mut self) {
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
    }

    /// Whether the position is worth a frame without messages.
    pub(super) const fn is_due(self, lsn: u64) -> bool {
        lsn > self.lsn && self.pause_ticks == 0
    }

    /// Takes the position if it leaves now. Returns whether it needs a frame of its own.
    pub(super) const fn advance(&mut self, lsn: u64, has_messages: bool) -> bool {
        let is_alone = !has_messages && self.is_due(lsn);
        if is_alone {
            self.pause_ticks = PAUSE_TICKS;
        }
        if is_alone || has_messages {
            self.lsn = lsn;
        }
        is_alone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_position_without_messages_waits() {
        let mut told = Told::default();
        assert!(told.advance(1, false), "the first one after a pause leaves at once");
        assert_eq!((told.advance(2, true), told.lsn), (false, 2));
        for _ in 0..PAUSE_TICKS {
            assert_eq!((told.advance(3, false), told.lsn), (false, 2));
            told.tick();
        }
        assert!(!told.advance(2, false), "an idle log sends nothing");
        assert!(told.advance(3, false));
    }
}
