//! How clients use sessions. Only the profiles with sessions draw it.

use std::fmt;

use coracle_engine::command::SessionLimits;

use super::{Plan, Profile};
use crate::rng::Rng;

/// What clients with a session do.
#[derive(Clone, Copy, Debug)]
pub struct SessionPlan {
    /// What each bucket keeps.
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

impl Plan {
    /// Gives sessions to most clients, if the profile has them.
    #[must_use]
    pub fn with_sessions(mut self, profile: Profile) -> Self {
        if !profile.has_sessions() {
            return self;
        }
        let mut rng = Rng::new(self.seed, "sessions");
        let mut limits = SessionLimits::default();
        if rng.chance(0.5) {
            limits.idle_ms = *rng.pick(&[200, 1500, 3000, limits.idle_ms]);
            limits.sessions = *rng.pick(&[2, 8, limits.sessions, limits.sessions]);
            limits.bytes = *rng.pick(&[2 << 10, 16 << 10, limits.bytes, limits.bytes]);
        }
        self.sessions = Some(SessionPlan {
            limits,
            kept: *rng.pick(&[0, 8, 64]),
            impatience: *rng.pick(&[0.05, 0.3, 0.8]),
            renewal: *rng.pick(&[0.0, 0.01, 0.05]),
            is_steady: profile == Profile::Sessions && rng.chance(0.5),
        });
        self
    }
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
