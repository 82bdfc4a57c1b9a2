//! The plan for client sessions. Only the profiles with sessions draw it.

use std::fmt;

use coracle_engine::command::SessionLimits;

/// Parameters of the clients with a session.
#[derive(Clone, Copy, Debug)]
pub struct SessionPlan {
    /// Limits of each bucket's session table.
    pub limits: SessionLimits,
    /// Answered commands that a client leaves unacknowledged, to repeat them later.
    pub kept: usize,
    /// Share of attempts that their client may give up before the reply comes.
    pub impatience: f64,
    /// Share of a client's turns in which it asks for a new id.
    pub renewal: f64,
    /// Operators register spares and remove lost nodes, but change nothing else.
    pub is_steady: bool,
}

impl SessionPlan {
    /// Whether clients can fill a bucket's table.
    pub(crate) fn is_tight(&self) -> bool {
        self.limits != SessionLimits { idle_ms: self.limits.idle_ms, ..SessionLimits::default() }
    }
}

impl fmt::Display for SessionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SessionLimits { idle_ms, sessions, bytes } = self.limits;
        let steady = if self.is_steady { ", no moves" } else { "" };
        write!(f, "{sessions} sessions in {bytes} bytes for {idle_ms} ms{steady}")
    }
}
