//! TLS in a running node: handshakes on threads of their own, and the records of established
//! connections on the cores.
//!
//! Not here: certificates and their reloading (`setup::security`), and cryptography (`tls`).

mod channel;
mod handshakes;
mod stats;

pub(crate) use self::channel::{Channel, STEP_BYTES, Sent, send_at_once};
pub(crate) use self::handshakes::{
    Arrival, Handshaker, Handshakes, NO_TLS, Port, accept, accept_for_admin,
};
pub(crate) use self::stats::TlsCounts;
