//! The peer protocol: the frames that a core of one node sends to a core of another.
//!
//! A frame consists of a fixed little-endian header of 32 bytes; a header serialized by rkyv,
//! padded with zeros to a multiple of 16; and a tail of raw bytes. The fixed header:
//!
//! | offset | bytes | what |
//! |---|---|---|
//! | 0 | 4 | magic `c7 43 52 43` |
//! | 4 | 2 | format version |
//! | 6 | 2 | kind, see below |
//! | 8 | 4 | bytes of the rkyv header, without padding |
//! | 12 | 4 | bytes of the tail |
//! | 16 | 8 | messages: the LSN up to which the sender's log is durable, or 0 |
//! | 24 | 2 | messages: 1 + the core that they are passed on to, or 0 |
//! | 26 | 2 | zeros |
//! | 28 | 4 | CRC32C of bytes 0..28 and of the padded rkyv header |
//!
//! Kinds are 1 hello, 2 refusal, 3 messages, 4 challenge, 5 proof, 6 greeting, 7 layout,
//! 8 admission, 9 provenance, 10 handover, 11 evidence and 12 timeline. In place of the rkyv header
//! a challenge has 16 bytes, a proof 32, an admission and a handover none, and the last two have
//! the bytes of [`crate::rollback`].
//!
//! The dialling side sends, and the dialled side only answers. The handshake:
//!
//! | dials | is dialled |
//! |---|---|
//! | hello | |
//! | | evidence |
//! | | greeting: identifies the dialled core |
//! | | challenge |
//! | proof | |
//! | provenance | |
//! | timeline, if the two can share a group | |
//! | handover, if the link replaces another | |
//! | layout | |
//! | messages, without waiting | |
//! | | admission: messages are accepted |
//!
//! A refusal may replace any answer. Hello and greeting state the versions of the [`PROTOCOL`].
//!
//! A link that replaces another carries no messages until it is admitted. The old link then ends
//! with a handover, and the dialled side reads the new one only after that. So no message is lost
//! or overtaken.
//!
//! The tail is the payloads of all messages, one after the other; the rkyv header has the length
//! and the CRC32C of each. A payload's checksum is the one its creator computed: sending does not
//! compute it again, receiving verifies it. Payload bytes are never inside rkyv, so they are sent
//! in place and copied once at the receiver.
//!
//! A new version gets new structs beside the old ones (see `wire`); version 1 stays readable.

mod buf;
mod decode;
mod encode;
mod error;
mod fixed;
mod hello;
mod messages;
mod outcome;
mod read;
mod tail;
mod wire;

use coracle_control::FeatureLevel;

pub use buf::{FrameBuf, Part};
pub use decode::{Decoder, Incoming};
pub use encode::{encode, encode_for};
pub use error::{FrameError, TooLong};
pub use hello::{
    Challenge, Greeting, Hello, Proof, Refusal, RefusalKind, encode_admission, encode_challenge,
    encode_evidence, encode_greeting, encode_handover, encode_hello, encode_layout, encode_proof,
    encode_provenance, encode_refusal, encode_timeline,
};

/// The format version that this build writes, and the newest it reads.
pub const VERSION: u16 = 1;

/// The newest version of the peer protocol that this build speaks, which determines the kinds of
/// frames and messages. The frame format is the same in all versions.
pub const PROTOCOL: u16 = 10;

/// The feature level that a node reports with its version of the protocol.
pub const fn feature_level(protocol: u16) -> FeatureLevel {
    FeatureLevel::new(protocol.saturating_sub(2))
}

const _: () = assert!(
    feature_level(PROTOCOL).get() == FeatureLevel::NEWEST.get(),
    "nodes report their feature level by their version of the protocol"
);

/// Maximum length of a frame that is sent or accepted, including headers.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;
const _: () = assert!(
    coracle_engine::command::ENTRY_BYTES_MAX + HEADER_BYTES_MAX < FRAME_BYTES_MAX,
    "an entry that no frame holds would stop its shard"
);

/// Longest rkyv header: 1 MiB is about 30,000 log entries, or 16,000 messages without entries.
pub const HEADER_BYTES_MAX: usize = 1024 * 1024;

/// Longest text of a refusal; a longer one is truncated when it is sent.
pub const REFUSAL_BYTES_MAX: usize = 1024;

/// Payloads of at least this many bytes are sent without a copy.
pub const SHARED_BYTES_MIN: usize = 1024;
