//! `KV.LOAD ABANDON`. Each node refuses clients by its own configuration, so the reply waits until
//! all reachable nodes follow the one without the load.

use std::time::{Duration, Instant};

use coracle_engine::{Reply, Token};

/// How long the nodes may take to follow.
const SPREAD_MAX: Duration = Duration::from_secs(5);

/// A command that is not answered yet. A core has at most one.
pub(crate) struct Abandon {
    token: Token,
    /// That of the configuration without the load.
    number: u64,
    /// The engine's reply, and when it came.
    stored: Option<(Reply, Instant)>,
}

impl Abandon {
    /// For the command with `token`, which stores the configuration with this number.
    pub(crate) const fn new(token: Token, number: u64) -> Self {
        Self { token, number, stored: None }
    }

    /// Takes the engine's reply.
    pub(crate) fn answered(&mut self, reply: Reply) {
        self.stored = Some((reply, Instant::now()));
    }

    /// The reply if it is due, given the configuration that all nodes follow.
    pub(crate) fn reply(&self, followed: u64) -> Option<(Token, Reply)> {
        let reply = match self.stored.as_ref()? {
            (Reply::Null, _) => Reply::error("TRYAGAIN another configuration was stored first"),
            (refusal @ Reply::Error(_), _) => refusal.clone(),
            _ if followed >= self.number => Reply::OK,
            (_, at) if at.elapsed() < SPREAD_MAX => return None,
            _ => Reply::error(
                "ERR the load is abandoned, but a node still refuses clients; see \
                 'coracle ctl status'",
            ),
        };
        Some((self.token, reply))
    }
}
