//! Drawing the session parameters of a plan.

use coracle_engine::command::SessionLimits;

use super::{Plan, Profile, SessionPlan};
use crate::rng::Rng;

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
