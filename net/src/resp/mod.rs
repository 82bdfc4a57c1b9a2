//! RESP2 and RESP3 (Redis serialization protocol), the server's side and the client's.

mod chunks;
mod element;
mod encode;
mod error;
mod inline;
mod number;
mod reader;
mod reply;
mod request;
mod skip;
mod stream;

pub use chunks::encode_in_chunks;
pub use encode::{
    encode_bulk, encode_no_list, encode_push_head, encode_pushes, encode_reply, encode_request,
    encode_shaped,
};
pub use error::ProtocolError;
pub use inline::split_quoted;
pub use reader::ReplyReader;
pub use reply::{ReplyParser, parse_reply};
pub use request::{Limits, Parsed, RequestParser};
pub use skip::{ReplyKind, Skipped, skip_reply};
pub use stream::{RequestPart, RequestStream};

/// Which version of the protocol a connection speaks; chosen by `HELLO`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, which every client understands.
    #[default]
    Resp2,
    /// Adds maps, sets, doubles, booleans, verbatim text and a null of its own.
    Resp3,
}

/// Maximum nesting depth of arrays, sets and maps in a parsed reply.
pub const REPLY_DEPTH_MAX: usize = 12;
