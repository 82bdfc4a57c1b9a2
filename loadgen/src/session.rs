//! The session of one connection, for `--sessions`.
//!
//! No number is sent twice: a refused write gets a new one, and one with an unknown outcome
//! counts as failed, as it does without sessions. Replies come in order, so everything before the
//! oldest unanswered request can be acknowledged.

/// Asks for a client id.
pub(crate) const REQUEST: &[u8] = b"*1\r\n$10\r\nKV.SESSION\r\n";

/// A client session. It outlives its socket, so that reconnecting does not need the controller.
#[derive(Debug)]
pub(crate) struct Session {
    client: u64,
    /// Reads are counted too: then the number of unanswered requests tells which is the oldest.
    request_count: u64,
}

/// The arguments that `KV.ONCE` adds to a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Once {
    pub(crate) client: u64,
    pub(crate) number: u64,
    pub(crate) acknowledged: u64,
}

impl Session {
    /// Parses the reply line of [`REQUEST`]; `None` if it is no client id.
    pub(crate) fn from_reply(line: &str) -> Option<Self> {
        Some(Self { client: line.strip_prefix(':')?.parse().ok()?, request_count: 0 })
    }

    /// Assigns the next sequence number, and acknowledges all but the last `unanswered_count`.
    pub(crate) const fn next(&mut self, unanswered_count: usize) -> Once {
        let acknowledged = self.request_count - unanswered_count as u64;
        self.request_count += 1;
        Once { client: self.client, number: self.request_count, acknowledged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answered_requests_are_acknowledged() {
        let mut session = Session::from_reply(":7").expect("an id");
        let sent = [0, 1, 2, 1, 0].map(|unanswered| session.next(unanswered));
        let want = [(1, 0), (2, 0), (3, 0), (4, 2), (5, 4)];
        assert_eq!(sent.map(|once| (once.number, once.acknowledged)), want);
    }
}
