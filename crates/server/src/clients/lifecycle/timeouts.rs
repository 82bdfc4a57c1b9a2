//! Client timeouts: for authentication, for completing a command, for reading replies, and for
//! idleness.
//!
//! Every connection is checked once per second. Deadlines count such checks, so a node that was
//! suspended and continues does not count that time against its clients.

use std::fmt;

use crate::clients::connection::Connection;
use crate::clients::transport::Receive;

/// Seconds to give the password, if one is needed.
pub(crate) const AUTH_SECONDS: u32 = 10;
/// Seconds for the rest of a command that has begun to arrive.
pub(crate) const COMMAND_SECONDS: u32 = 60;
/// Seconds for which a client may read none of its replies, or stay far behind its messages.
pub(crate) const OUTPUT_SECONDS: u32 = 60;
/// Seconds of silence within a large command or transaction, while others wait for its memory.
const TURN_SECONDS: u32 = 5;
/// Seconds to read what was answered before a protocol error.
pub(crate) const REFUSED_SECONDS: u32 = 30;
/// Bytes of messages that a subscriber may leave unread for long.
const MESSAGES_SOFT_MAX: usize = 8 << 20;

/// The timeout that has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// No password in time.
    Auth,
    /// A command was not completed.
    Command,
    /// Replies are not read.
    Output,
    /// The client does not read why it was refused.
    Refused,
    /// No command for the configured time.
    Idle,
    /// Silence while others wait.
    Turn,
}

impl fmt::Display for Overdue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auth => "no password in time",
            Self::Command => "a command was not completed in time",
            Self::Output => "replies were not read in time",
            Self::Refused => "it did not read why it was refused",
            Self::Idle => "idle for too long",
            Self::Turn => "it stalled within a large command, while others waited for the memory",
        })
    }
}

/// The state of a connection at a check.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    /// The client has given the password, or needs none.
    authenticated: bool,
    /// Commands are being executed, or the client waits for messages.
    busy: bool,
    /// Part of a command has arrived, and the node waits for the rest.
    in_command: bool,
    /// The client makes no progress with its replies, or too many messages are unread.
    over_output_limit: bool,
    /// The client was refused because of a protocol error, and has to read that.
    draining: bool,
    /// The client is silent within a large command or transaction, and others wait for their turn.
    holds_up_others: bool,
}

/// The timeouts of one connection, and the signs of life that they go by.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeouts {
    /// The client has sent or read something since the last check.
    active: bool,
    /// A command has been taken since the last check.
    progressed: bool,
    is_stalled: bool,
    /// A send has begun or completed since the last check.
    has_sent: bool,
    /// The queue of the socket at the last check.
    unsent_bytes: usize,
    has_stopped_reading: bool,
    auth_seconds: u32,
    command_seconds: u32,
    output_seconds: u32,
    draining_seconds: u32,
    idle_seconds: u32,
    turn_seconds: u32,
}

impl Timeouts {
    /// Records that the client has sent or read something.
    pub(crate) const fn note_activity(&mut self) {
        (self.active, self.is_stalled) = (true, false);
    }

    /// Extends the deadline for completing a command.
    pub(crate) const fn note_progress(&mut self) {
        self.progressed = true;
    }

    /// Does not count this second as silence, because the client has waited for the node.
    pub(crate) const fn excuse(&mut self) {
        self.active = true;
    }

    /// Records that a send has begun. The client has a second from now on to read it.
    pub(crate) const fn begin_send(&mut self) {
        (self.active, self.has_sent, self.has_stopped_reading) = (true, true, false);
    }

    /// Records that the ring has completed a send.
    pub(crate) const fn end_send(&mut self) {
        self.note_activity();
        (self.has_sent, self.has_stopped_reading) = (true, false);
    }

    pub(crate) const fn is_silent(&self) -> bool {
        !self.active
    }

    /// Whether the client has been silent for a second while it was its turn to send.
    pub(crate) const fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Whether replies wait, and the client has read nothing between the last two checks.
    pub(crate) const fn has_stopped_reading(&self) -> bool {
        self.has_stopped_reading
    }

    /// Finds out whether the client reads, once per second. A large send completes only at its end,
    /// so this also goes by the bytes that the socket has not transmitted.
    pub(crate) fn check_reading(&mut self, is_sending: bool, unsent: impl FnOnce() -> usize) {
        if is_sending || self.has_sent || self.unsent_bytes > 0 {
            let bytes = unsent();
            let is_waiting = is_sending || bytes > 0;
            self.has_stopped_reading = is_waiting && !self.has_sent && bytes == self.unsent_bytes;
            (self.has_sent, self.unsent_bytes) = (false, bytes);
        }
    }

    /// Advances the timers by a second, and returns the timeout that has expired, if any.
    /// `idle_max` is the idle timeout in seconds, 0 for none.
    fn check(&mut self, state: State, idle_max: u32) -> Option<Overdue> {
        let active = std::mem::take(&mut self.active);
        let progressed = std::mem::take(&mut self.progressed);
        let count = |clock: &mut u32, runs: bool, max: u32| {
            *clock = if runs { clock.saturating_add(1) } else { 0 };
            *clock > max
        };
        let overdue = [
            (count(&mut self.auth_seconds, !state.authenticated, AUTH_SECONDS), Overdue::Auth),
            (
                count(&mut self.command_seconds, state.in_command && !progressed, COMMAND_SECONDS),
                Overdue::Command,
            ),
            (
                count(&mut self.output_seconds, state.over_output_limit, OUTPUT_SECONDS),
                Overdue::Output,
            ),
            (count(&mut self.draining_seconds, state.draining, REFUSED_SECONDS), Overdue::Refused),
            (
                count(&mut self.idle_seconds, !active && !state.busy, idle_max) && idle_max > 0,
                Overdue::Idle,
            ),
            (count(&mut self.turn_seconds, state.holds_up_others, TURN_SECONDS), Overdue::Turn),
        ];
        overdue.into_iter().find_map(|(is_overdue, why)| is_overdue.then_some(why))
    }
}

/// Records a second without activity, which may mark the client as stalled.
pub(crate) fn note_silence(connection: &mut Connection) {
    let Connection { transport, replies, output, timeouts, .. } = connection;
    let may_send = transport.receive() != Receive::Nothing && replies.is_empty();
    timeouts.is_stalled |= may_send && !output.is_sending() && timeouts.unsent_bytes == 0;
}

/// Checks the deadlines, once per second. Returns the one that has expired, if any.
pub(crate) fn check(connection: &mut Connection, idle_max: u32, is_short: bool) -> Option<Overdue> {
    let Connection { input, large, output, state, life, timeouts, limits, .. } = &*connection;
    let is_owed = !connection.is_drained() || timeouts.unsent_bytes > 0;
    let is_stuck = timeouts.has_stopped_reading && !timeouts.active;
    let is_subscriber = state.is_monitor || state.subscriptions.any();
    // One that costs little may stay, unless idle clients are to be closed.
    let must_read = life.is_closing()
        || input.is_paused()
        || output.unread_bytes() >= if is_short { limits.long } else { limits.unread }
        || (idle_max > 0 && !is_subscriber);
    let is_waiting = input.is_paused() || connection.account.is_paused() || large.is_waiting();
    let state = State {
        authenticated: state.user.is_authenticated(),
        busy: is_owed || is_subscriber || large.is_waiting(),
        in_command: connection.has_input() && !is_waiting && !is_owed,
        holds_up_others: timeouts.is_stalled && !is_waiting && !is_owed && large.holds_up_others(),
        over_output_limit: (is_stuck && must_read) || output.message_bytes() >= MESSAGES_SOFT_MAX,
        draining: life.is_draining() && (!is_owed || timeouts.has_stopped_reading),
    };
    connection.timeouts.check(state, idle_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: State = State {
        authenticated: true,
        busy: false,
        in_command: false,
        over_output_limit: false,
        draining: false,
        holds_up_others: false,
    };

    /// Checks `count` times. Returns the first check that finds something, counted from 1.
    fn checks(
        timeouts: &mut Timeouts,
        state: State,
        idle_max: u32,
        count: u32,
    ) -> Option<(u32, Overdue)> {
        (1..=count).find_map(|n| Some((n, timeouts.check(state, idle_max)?)))
    }

    /// Each deadline at its last good second and at the next.
    #[test]
    fn deadlines_hold_to_the_second() {
        let cases = [
            (State { authenticated: false, ..IDLE }, AUTH_SECONDS, Overdue::Auth),
            (State { in_command: true, ..IDLE }, COMMAND_SECONDS, Overdue::Command),
            (State { over_output_limit: true, ..IDLE }, OUTPUT_SECONDS, Overdue::Output),
            (State { draining: true, ..IDLE }, REFUSED_SECONDS, Overdue::Refused),
            (State { holds_up_others: true, ..IDLE }, TURN_SECONDS, Overdue::Turn),
        ];
        for (state, max, why) in cases {
            let (before, at) = (max - 1, max);
            assert_eq!(checks(&mut Timeouts::default(), state, 0, before), None, "{why}");
            assert_eq!(checks(&mut Timeouts::default(), state, 0, at), None, "{why}");
            assert_eq!(checks(&mut Timeouts::default(), state, 0, 2 * max), Some((max + 1, why)));
            let mut timeouts = Timeouts::default();
            checks(&mut timeouts, state, 0, max);
            assert_eq!(timeouts.check(IDLE, 0), None, "{why}: over in time");
            assert_eq!(
                checks(&mut timeouts, state, 0, max),
                None,
                "{why}: counts from the start again"
            );
        }
        assert_eq!(checks(&mut Timeouts::default(), IDLE, 7, 20), Some((8, Overdue::Idle)));
        assert_eq!(checks(&mut Timeouts::default(), IDLE, 0, 100_000), None, "no idle timeout");
    }

    /// Bytes that trickle in keep a connection from being idle, but do not extend the deadline of a
    /// command; whole commands do both.
    #[test]
    fn only_whole_commands_count_as_progress() {
        let half = State { in_command: true, ..IDLE };
        let trickle = |progressed: bool| {
            let mut timeouts = Timeouts::default();
            (1..=2 * COMMAND_SECONDS).find_map(|n| {
                (timeouts.active, timeouts.progressed) = (true, progressed);
                Some((n, timeouts.check(half, 5)?))
            })
        };
        assert_eq!(trickle(false), Some((COMMAND_SECONDS + 1, Overdue::Command)));
        assert_eq!(trickle(true), None);
        let busy = State { busy: true, ..IDLE };
        assert_eq!(
            checks(&mut Timeouts::default(), busy, 5, 100),
            None,
            "the client waits for the node"
        );
    }
}
