//! The way of a command from its arrival to its handler, and the handlers that need a connection.

pub(super) mod client_ids;
mod core_queries;
pub(super) mod dispatch;
pub(super) mod functions;
pub(super) mod keyless;
pub(super) mod multi;
pub(super) mod on_keys;
pub(super) mod refusals;
pub(super) mod scripts;
pub(super) mod waiting;
