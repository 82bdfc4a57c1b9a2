//! Stopped pipelines. A write that ends in `TRYAGAIN`, `CLUSTERDOWN` or `UNCERTAIN` must not be
//! passed, so its connection refuses all that it receives until that reply is sent. Any other
//! refusal that Redis would not give lets reads go on, and stops the pipeline at its next write.
//!
//! Commands that change only the connection, such as `SELECT` and `MULTI`, are still executed:
//! commands that arrive after the stop depend on them. If the client is still sending, the end of
//! its pipeline is unknown. Then the rest is refused as after an `overflow`, and it is closed.

use coracle_engine::{PipelineOrder, Reply, Token};
use coracle_ring::Ring;
use coracle_setup::error_kind::ErrorKind;

use super::{Closing, StopsAt};
use crate::clients::connection::Connection;

/// Whether a reply reports a failure of the cluster, which one Redis server would not have had.
pub(crate) fn is_outage(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    let kind = ErrorKind::of(text);
    kind.is_retryable() || kind == ErrorKind::Uncertain
}

/// Stops the pipeline if the node itself is about to give such a reply: to the last command, which
/// has `token`, or else to the one that is being taken.
pub(crate) fn stop_if_failed(connection: &mut Connection, token: Option<Token>, reply: &Reply) {
    if is_outage(reply) {
        stop(connection, token, StopsAt::NextCommand);
    }
}

/// As [`stop_if_failed`], whatever the reply is.
pub(crate) fn stop(connection: &mut Connection, token: Option<Token>, from: StopsAt) {
    let replies = &connection.replies;
    // The stop lasts until the last failure is sent. Its own refusals do not prolong it.
    let token = match (connection.life.stop(), token) {
        _ if connection.state.order != PipelineOrder::Connection
            && connection.life.stop().is_none() =>
        {
            return;
        }
        (Some(earlier), None) if earlier.from == StopsAt::NextCommand => return,
        (Some(earlier), Some(token)) => {
            std::cmp::max_by_key(earlier.token, token, |&it| replies.position(it))
        }
        (_, token) => token.unwrap_or_else(|| replies.next_token()),
    };
    connection.life.stop_behind(token, from);
}

/// Decides how a stop goes on. To be called just before the connection's output is taken.
#[inline]
pub(crate) fn review(connection: &mut Connection, ring: &Ring) {
    end_if_over(connection);
    let Some(stop) = connection.life.stop() else { return };
    let transport = &connection.transport;
    let is_in_command = !connection.input.is_paused() && connection.has_input();
    if connection.life.has_overflow() {
        // A client that sends before it reads gets a reply to each command. One that keeps up with
        // its replies is closed at once, since it gets only refusals until it reconnects.
        let is_quiet =
            !connection.has_input() || (is_in_command && connection.timeouts.is_stalled());
        if is_quiet
            && !connection.life.is_closing()
            && connection.is_drained()
            && transport.unread_bytes(ring) + transport.unsent_bytes(ring) == 0
        {
            connection.life.close_draining(Closing::Overflow, usize::MAX);
        }
    } else if is_in_command || (!stop.is_reported && transport.unread_bytes(ring) > 0) {
        // Otherwise the stop lasts until a write comes, or the input ends.
        if stop.from == StopsAt::NextCommand {
            connection.life.overflow(0);
        }
    } else if !connection.output.is_sending() && connection.replies.position(stop.token).is_none() {
        connection.life.report_stop();
    }
}

/// Lets further commands count as new, if the failure is sent and all input is refused.
#[inline]
pub(crate) fn end_if_over(connection: &mut Connection) {
    if let Some(stop) = connection.life.stop()
        && !connection.output.is_sending()
        && !connection.holds_command()
        && !connection.has_input()
        && !connection.state.tracker.as_ref().is_some_and(|it| it.is_parked())
        && connection.life.end_stop()
        && (stop.from == StopsAt::NextCommand || connection.state.transaction.may_write())
    {
        connection.state.transaction.stop();
    }
}
