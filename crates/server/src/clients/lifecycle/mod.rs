//! Whether a connection still executes commands, and how it ends. Closing is final, and keeps its
//! first reason.
//!
//! Not here: when a pipeline stops (`stopping`), and the timers of a lingering close (`draining`).

mod changed_rights;
mod cut_off;
mod disconnects;
mod doubts;
pub(super) mod draining;
mod overflow;
mod planned_stop;
pub(super) mod stale;
pub(super) mod stopping;
pub(super) mod timeouts;

use std::time::Instant;

use coracle_engine::Token;

use self::overflow::Overflow;

/// Why a connection takes no further command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Closing {
    Quit,
    ClientLeft,
    /// It has sent what is not the Redis protocol.
    BadInput,
    /// The rest of its pipeline was refused.
    Overflow,
    /// The node cannot answer its blocking command.
    Unanswerable,
    /// A command has failed whose reply was muted.
    MutedFailure,
    GuessedClientId,
    /// By `CLIENT KILL` or `SENTINEL FAILOVER`, or by a change of its user.
    Killed,
    NodeStops,
}

/// The first command that is refused behind one that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopsAt {
    NextWrite,
    NextCommand,
}

/// The state of a connection whose pipeline is stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop {
    /// The command that has failed.
    pub(super) token: Token,
    pub(super) from: StopsAt,
    /// Its reply was handed to the kernel, so further input may be the client's reaction.
    pub(super) is_reported: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    closing: Option<Closing>,
    is_half_closed: bool,
    is_gone: bool,
    is_draining: bool,
    refused_bytes: usize,
    close_at: Option<Instant>,
    stop: Option<Stop>,
    overflow: Option<Overflow>,
}

impl Lifecycle {
    /// Has the connection closed once the commands that were taken are answered.
    pub(super) fn close(&mut self, reason: Closing) {
        self.closing.get_or_insert(reason);
    }

    /// As [`Self::close`], if a command stays without a reply. The client would take a later
    /// refusal for that.
    pub(super) fn close_unanswered(&mut self, reason: Closing) {
        self.close(reason);
        self.overflow = None;
    }

    /// As [`Self::close`], while up to `bytes` of refused input may still arrive. They are dropped
    /// until the client has had time to read its replies.
    pub(super) fn close_draining(&mut self, reason: Closing, bytes: usize) {
        self.close(reason);
        (self.is_draining, self.refused_bytes) = (!self.is_half_closed, bytes);
    }

    pub(super) const fn closing(&self) -> Option<Closing> {
        self.closing
    }

    pub(super) const fn is_closing(&self) -> bool {
        self.closing.is_some()
    }

    /// Whether it is open on both sides, and refuses no command.
    pub(super) const fn is_untroubled(&self) -> bool {
        let is_ending = self.is_closing() || self.is_half_closed || self.is_gone;
        !is_ending && self.stop.is_none() && !self.has_overflow()
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.is_draining
    }

    /// Counts input that arrives for a closing connection.
    pub(super) const fn drop_input(&mut self, bytes: usize) {
        self.refused_bytes = self.refused_bytes.saturating_sub(bytes);
    }

    pub(super) const fn refused_bytes(&self) -> usize {
        self.refused_bytes
    }

    /// Sets the end of a lingering close.
    pub(super) fn linger_until(&mut self, at: Instant) {
        assert!(self.is_closing(), "only a closing connection lingers");
        self.close_at = Some(at);
    }

    pub(super) const fn close_at(&self) -> Option<Instant> {
        self.close_at
    }

    /// Records that the client has closed its sending side.
    pub(super) const fn end_input(&mut self) {
        (self.is_half_closed, self.is_draining) = (true, false);
    }

    pub(super) const fn is_half_closed(&self) -> bool {
        self.is_half_closed
    }

    /// Records a failed send. Returns whether it is the first.
    pub(super) const fn lose_client(&mut self) -> bool {
        !std::mem::replace(&mut self.is_gone, true)
    }

    /// Whether no reply reaches the client any more.
    pub(super) const fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Refuses the commands behind one that has failed. A stop never becomes weaker.
    pub(super) fn stop_behind(&mut self, token: Token, from: StopsAt) {
        let from = self.stop.map_or(from, |earlier| earlier.from.max(from));
        self.stop = Some(Stop { token, from, is_reported: false });
    }

    pub(super) const fn stop(&self) -> Option<Stop> {
        self.stop
    }

    pub(super) fn report_stop(&mut self) {
        self.stop.iter_mut().for_each(|stop| stop.is_reported = true);
    }

    /// Lets further commands count as new, if the client can know of the failure. Returns whether
    /// it did.
    pub(super) fn end_stop(&mut self) -> bool {
        self.stop.take_if(|stop| stop.is_reported && self.overflow.is_none()).is_some()
    }

    /// Has no further command executed, and counts so many that are owed a refusal.
    pub(super) fn overflow(&mut self, refused: usize) {
        self.overflow.get_or_insert_default().owed += refused;
    }

    pub(super) const fn has_overflow(&self) -> bool {
        self.overflow.is_some()
    }

    pub(super) fn owes_refusals(&self) -> bool {
        self.overflow.as_ref().is_some_and(|it| it.owed > 0)
    }

    /// Encodes the next of those. All earlier commands must have their replies in `output`.
    pub(super) fn encode_refusals(&mut self, output: &mut Vec<u8>) {
        self.overflow.iter_mut().for_each(|it| it.answer(output, self.stop.is_some()));
    }

    /// Records a check that has found all input answered, which ends an overflow.
    pub(super) fn note_all_answered(&mut self) {
        if self.overflow.as_mut().is_some_and(Overflow::ends) {
            self.close(Closing::Overflow);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_is_final_and_keeps_its_first_reason() {
        let mut life = Lifecycle::default();
        life.close_draining(Closing::BadInput, 10);
        life.drop_input(4);
        assert_eq!((life.is_draining(), life.refused_bytes()), (true, 6));
        life.end_input();
        life.close_draining(Closing::NodeStops, 0);
        assert_eq!((life.closing(), life.is_draining()), (Some(Closing::BadInput), false));
    }

    #[test]
    fn a_stop_ends_only_if_it_is_reported_and_the_end_of_its_pipeline_is_known() {
        for has_overflow in [false, true] {
            let mut life = Lifecycle::default();
            life.stop_behind(Token(1), StopsAt::NextCommand);
            life.stop_behind(Token(2), StopsAt::NextWrite);
            assert_eq!(life.stop().map(|it| it.from), Some(StopsAt::NextCommand));
            assert!(!life.end_stop());
            life.report_stop();
            if has_overflow {
                life.overflow(0);
            }
            assert_eq!(life.end_stop(), !has_overflow);
        }
    }

    #[test]
    fn an_overflow_closes_at_the_second_check_after_its_refusals() {
        let (mut life, mut output) = (Lifecycle::default(), Vec::new());
        life.overflow(2);
        life.encode_refusals(&mut output);
        assert!(output.starts_with(b"-OOM") && !life.owes_refusals());
        for want in [None, Some(Closing::Overflow)] {
            life.note_all_answered();
            assert_eq!(life.closing(), want);
        }
    }
}
