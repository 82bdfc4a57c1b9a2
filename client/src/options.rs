//! Client options and their validation.

use std::time::Duration;

use crate::error::Error;

/// Maximum number of unacknowledged replies that a bucket keeps for one session.
const CALLS_MAX: usize = 2048;

/// Settings of a [`Client`](crate::Client). No duration may be zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// How long a call may take with all its retries. Default: 30 s.
    pub timeout: Duration,
    /// Timeout of one attempt, after which another node is tried. Within a call it doubles each
    /// time, so that large values get through slow links. Default: 2 s.
    pub attempt_timeout: Duration,
    /// Maximum number of calls in flight; further calls wait. The same limit applies to open
    /// watches. Default: 256. Range: 1..=2048.
    pub call_count_max: usize,
    /// Interval at which the session for new commands is replaced. The cluster may refuse a session
    /// that is older than 10 minutes. Default: 5 minutes.
    pub session_renewal: Duration,
    /// Whether to learn the nodes from the cluster, and send commands straight to leaders. Turn it
    /// off behind a proxy; the given addresses must then lead to plain ports. Default: on.
    pub discover: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(2),
            call_count_max: 256,
            session_renewal: Duration::from_secs(5 * 60),
            discover: true,
        }
    }
}

impl Options {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let durations = [
            ("timeout", self.timeout),
            ("attempt_timeout", self.attempt_timeout),
            ("session_renewal", self.session_renewal),
        ];
        if let Some((name, _)) = durations.iter().find(|(_, duration)| duration.is_zero()) {
            return Err(Error::Invalid(format!("{name} is zero, but must be longer")));
        }
        match self.call_count_max {
            1..=CALLS_MAX => Ok(()),
            count => Err(Error::Invalid(format!(
                "call_count_max is {count}, but must be from 1 to {CALLS_MAX}"
            ))),
        }
    }
}
