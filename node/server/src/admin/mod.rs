//! Commands that concern the node rather than the data: `INFO`, `CLUSTER`, `CONFIG`, `CLIENT` and
//! the handshake of clients. What they show comes from a [`View`] of the node and from [`Surveys`]
//! of its cores.

mod auth_backoff;
mod client;
mod cluster;
mod cluster_view;
mod commands;
mod config;
mod control;
mod digests;
mod info;
mod replies;
mod stats;
mod surveys;
#[cfg(test)]
mod tests;
mod timings;
mod view;

pub(crate) use self::auth_backoff::AuthBackoff;
pub(crate) use self::commands::{Outcome, allowed_before_auth, execute};
pub(crate) use self::digests::{digest_rows, log_divergence};
pub(crate) use self::stats::{ClientUse, NodeStats, ProcessUse};
pub(crate) use self::surveys::{Answer, Filter, Question, Surveys};
pub(crate) use self::timings::{Event, SlowCommand, Timings, Verdict};
pub(crate) use self::view::View;
