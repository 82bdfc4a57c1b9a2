//! `CLIENT REPLY OFF` and `SKIP`: commands are executed as usual, and their replies are dropped.

use coracle_engine::Reply;
use coracle_setup::error_kind::ErrorKind;

use crate::clients::connection::Connection;
use crate::clients::lifecycle::Closing;
use crate::clients::state::ReplyMode;

/// Whether a reply reports a failure of the cluster, which one Redis server would not have had.
pub(crate) fn is_outage(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    let kind = ErrorKind::of(text);
    kind.is_retryable() || kind == ErrorKind::Uncertain
}

impl Connection {
    /// Closes the connection without any further reply. That is the only way to tell the client of
    /// a lost write, and a later reply would suggest that all before it were executed.
    #[cold]
    pub(crate) fn fail_muted(&mut self) {
        self.replies.mute();
        self.state.replies = ReplyMode::Off;
        self.drop_waiting(Closing::MutedFailure);
    }
}
