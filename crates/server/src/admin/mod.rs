//! Commands that concern the node rather than the data: `INFO`, `CLUSTER`, `CONFIG`, `CLIENT` and
//! the handshake of clients. What they show comes from a [`NodeView`] of the node and from
//! [`CoreQueries`] of its cores.

mod acl;
mod client;
mod cluster;
mod cluster_mode;
mod cluster_view;
mod commands;
mod config;
mod control;
mod core_queries;
mod digests;
mod info;
mod kill;
mod load;
mod login;
mod login_delays;
mod node_view;
mod replies;
mod settings;
mod stats;
#[cfg(test)]
mod tests;
mod timings;
mod user_changes;

pub(crate) use self::client::{PauseChange, list_filter};
pub(crate) use self::commands::{Outcome, execute, time};
pub(crate) use self::config::{SettingsChange, config_refusal};
pub(crate) use self::core_queries::{CoreAnswer, CoreQueries, CoreQuery, Filter};
pub(crate) use self::digests::{digest_rows, log_divergence};
pub(crate) use self::kill::{Kill, KillAction};
pub(crate) use self::login::Logins;
pub(crate) use self::login_delays::LoginDelays;
pub(crate) use self::node_view::{NodeView, REDIS_VERSION};
pub(crate) use self::replies::{
    bulk, help, misuse, number, printable, unknown_sub, waits_for_cores,
};
pub(crate) use self::settings::Settings;
pub(crate) use self::stats::{ClientUse, NodeStats, ProcessUse, PubSubUse};
pub(crate) use self::timings::{Event, QueuedNames, Timings, Verdict};
pub(crate) use self::user_changes::{Changed, UserChange};
