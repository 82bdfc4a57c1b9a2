//! Internal to Coracle's binaries: TLS, on `rustls` with the cryptography of `ring`.
//!
//! In: PEM files, and the bytes of a connection. Out: what a client ([`Connector`]) and a node
//! ([`Acceptor`]) need for handshakes, and the record layer of a connection, either as a codec
//! ([`Session`]) or over a blocking socket ([`Stream`]). Errors name their cause and the fix.
//!
//! Not here: which connections must use TLS (`crates/setup`), and the handshakes of a running node
//! (`crates/server`).

#![forbid(unsafe_code)]

mod acceptor;
mod connector;
mod explain;
mod files;
pub mod issue;
mod peers;
mod provider;
mod session;
mod stream;
mod trust;

pub use acceptor::{Acceptor, ClientCertificates};
pub use connector::Connector;
pub use explain::{explain, explain_io, lacks_names};
pub use files::{Authorities, FileError, Identity};
pub use peers::{PEER_NAME, Peers};
pub use session::{Session, is_handshake};
pub use stream::Stream;
