//! A connection whose client has sent more than can be buffered, without reading.
//!
//! To stop receiving would hang that client, and to close it would lose the replies to executed
//! commands. So its remaining commands are only counted, and each is answered with `OOM`. None is
//! executed again: it could belong to a refused `MULTI`, or depend on a refused `SELECT`.
//!
//! The unread rest of a stopped pipeline is treated alike, with the refusal of `stopping`.

use coracle_engine::Reply;
use coracle_net::resp::{self, Protocol};

const REFUSAL: &str = "OOM not executed: this connection sent too much without reading its \
                       replies, and will be closed; use shorter pipelines";
/// Refusals in one send.
const SEND_COUNT: usize = 256;

/// The refused commands of such a connection.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    /// Those that are not answered yet.
    pub(super) owed: usize,
    /// An earlier check has found all of them answered.
    was_answered: bool,
}

impl Overflow {
    /// Encodes the next refusals. All earlier commands must have their replies in `output`.
    pub(super) fn answer(&mut self, output: &mut Vec<u8>, is_stopped: bool) {
        let count = self.owed.min(SEND_COUNT);
        let refusal = if is_stopped { Reply::stopped() } else { Reply::error(REFUSAL) };
        (0..count).for_each(|_| resp::encode_reply(&refusal, Protocol::Resp2, output));
        self.owed -= count;
    }

    /// Records that a check has found everything answered, and returns whether to close. The first
    /// time, the end of the pipeline may still be on its way.
    pub(super) const fn ends(&mut self) -> bool {
        std::mem::replace(&mut self.was_answered, true)
    }
}
