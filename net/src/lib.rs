//! An internal crate of the `coracle` binary and `coracle-replica`: wire protocols, without I/O.
//!
//! It has codecs for the Redis protocol ([`resp`]) and for peer frames ([`frame`]), and the checks
//! that decide which peers are refused ([`admission`], [`peers`], [`layout`], [`provenance`],
//! [`rollback`]). [`relay`] has the paths between cores without a link.
//!
//! ```
//! use coracle_net::frame::{Decoder, FrameBuf, Incoming, encode_challenge};
//! use coracle_net::resp::encode_request;
//!
//! let mut request = Vec::new();
//! encode_request(&[b"GET", b"key"], &mut request);
//! assert_eq!(request, b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n");
//!
//! let (mut frame, mut decoder) = (FrameBuf::new(), Decoder::new());
//! encode_challenge(&[7; 16], &mut frame);
//! frame.parts().iter().for_each(|part| decoder.push(part.bytes()));
//! assert_eq!(decoder.next(), Ok(Some(Incoming::Challenge([7; 16]))));
//! ```
//!
//! In: bytes in pieces of any size, values to send. Out: values, bytes to send.
//! No input panics, and no declared length allocates memory ahead of the bytes it announces.
//!
//! Contract: an error of a parser or decoder ends its connection; there is no resynchronizing.
//!
//! Not here: sockets (`ring`, `node`), what commands mean and how long keys and values may be
//! (`engine`), whether terms and indexes are plausible (`raft`).

#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)
)]

pub mod admission;
pub mod frame;
pub mod layout;
pub mod peers;
pub mod planted;
pub mod provenance;
pub mod relay;
pub mod resp;
pub mod rollback;
