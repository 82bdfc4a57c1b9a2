//! Clients in connection order, which send deep pipelines.
//!
//! The guarantee depends on what a node has received when a write fails. So these clients have no
//! network: a command enters the history when its core takes it, and leaves with the core's reply.

pub(crate) mod client;
mod replies;
mod traffic;
mod workload;
