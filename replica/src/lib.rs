//! Replicates a state machine of your own with Raft: log, snapshots and network included.
//!
//! ```
//! use std::io::{self, Read, Write};
//!
//! use coracle_replica::{Options, Replica, StateMachine, parse_members};
//!
//! struct Text(Vec<u8>);
//!
//! impl StateMachine for Text {
//!     type Output = usize;
//!
//!     fn apply(&mut self, command: &[u8]) -> usize {
//!         self.0.extend(command);
//!         self.0.len()
//!     }
//!
//!     fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
//!         to.write_all(&self.0)
//!     }
//!
//!     fn read_snapshot(&mut self, from: &mut dyn Read) -> io::Result<()> {
//!         self.0.clear();
//!         from.read_to_end(&mut self.0).map(drop)
//!     }
//! }
//!
//! # let scratch = tempfile::tempdir()?;
//! # let dir = scratch.path();
//! // With three members: "1=alpha:7000,2=beta:7000,3=gamma:7000".
//! let members = parse_members("1=127.0.0.1:7000")?;
//! # let free = std::net::TcpListener::bind("127.0.0.2:0")?.local_addr()?;
//! # let members = parse_members(&format!("1={free}"))?;
//! let replica = Replica::start(Options::new("text", 1, dir, members), Text(Vec::new()))?;
//! assert_eq!(replica.replicate("hello")?, 5);
//! assert!(replica.read(|text| text.0 == b"hello")?);
//! replica.shutdown()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Every call works on any member. A command is applied at most once, and has been made durable by
//! a majority when [`Replica::replicate`] returns its result. Only [`Error::Unknown`] leaves open
//! whether a call takes effect.
//!
//! A member runs on threads of its own, logs with `tracing`, and needs Linux.
//! `docs/replica.md` in the repository describes operation, limits and file formats.
//!
//! Not here: consensus (`raft`), the log (`wal`, `driver`), frames (`net`), io_uring (`ring`).

#![forbid(unsafe_code)]

mod codec;
mod error;
mod handle;
mod machine;
mod member;
mod network;
mod options;
mod protocol;
mod request;
mod status;
mod store;
mod worker;

pub use error::{ChangeError, Error, Failure};
pub use handle::Replica;
pub use machine::StateMachine;
pub use options::{Members, Options, Secret, parse_members};
pub use status::{MemberStatus, Role, Status};
