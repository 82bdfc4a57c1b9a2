//! The tracking of one connection.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use coracle_engine::command::Command;
use coracle_engine::{Reply, Request};
use coracle_net::resp::{self, Protocol};
use coracle_raft::GroupId;

use super::options::{Mode, Options};
use crate::clients::key_events::feeds::Wait;

/// More invalidations than this that wait for replies become one of all keys.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// The memory of a queued invalidation beside its keys.
const EACH_BYTES: usize = 64;
/// An invalidation that has waited so long, as behind a blocked read, is sent ahead as well.
const QUEUED_MS_MAX: u64 = 1000;

#[derive(Clone, Debug)]
pub(crate) struct Tracker {
    pub(crate) options: Options,
    /// Tells it from all other trackers of the cluster, also earlier ones of its connection.
    pub(super) id: u64,
    pub(crate) is_redirect_broken: bool,
    /// The number of the command to which the last `CLIENT CACHING` applies.
    pub(super) caching_for: u64,
    /// Invalidations follow the replies to the commands before this sequence number.
    pub(super) until: u64,
    /// A tracked read that waits for its feeds to begin.
    pub(super) parked: Option<(Request, Wait)>,
    /// Tracked commands with scripts, by sequence number, until they are answered.
    pub(super) scripts: VecDeque<(u64, Command)>,
    pub(super) writes: VecDeque<OwnWrite>,
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    /// So many of the queue were sent ahead.
    sent_ahead: usize,
}

/// A write on keys that its connection tracks. Its reply waits for its events, so that the client
/// does not read its old value from the cache afterwards.
#[derive(Clone, Debug)]
pub(super) struct OwnWrite {
    pub(super) sequence: u64,
    pub(super) shards: Vec<GroupId>,
    /// It begins when the write is answered.
    pub(super) wait: Option<Wait>,
}

#[derive(Clone, Debug)]
struct Queued {
    /// An encoded list; empty for all keys.
    keys: Vec<u8>,
    after: u64,
    since_ms: u64,
}

impl Tracker {
    pub(super) fn new() -> Self {
        Self {
            options: Options::default(),
            id: RandomState::new().hash_one(0).max(1),
            is_redirect_broken: false,
            caching_for: 0,
            until: 0,
            parked: None,
            scripts: VecDeque::new(),
            writes: VecDeque::new(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            sent_ahead: 0,
        }
    }

    /// Whether its connection may take no further command.
    pub(in crate::clients) const fn is_parked(&self) -> bool {
        self.parked.is_some()
    }

    /// Whether the reply with this sequence number has to wait.
    pub(in crate::clients) fn holds_reply(&self, sequence: u64) -> bool {
        self.writes.front().is_some_and(|write| write.sequence == sequence)
    }

    pub(in crate::clients) fn bytes(&self) -> usize {
        self.queued_bytes + self.parked.as_ref().map_or(0, |it| it.0.command.payload().len())
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_parked()
            || !(self.writes.is_empty() && self.scripts.is_empty() && self.queue.is_empty())
    }

    /// Whether the keys that the command of this number reads are tracked.
    pub(super) const fn tracks(&self, command: u64) -> bool {
        match self.options.mode {
            Mode::Reads => true,
            Mode::OptIn => self.caching_for == command,
            Mode::OptOut => self.caching_for != command,
            Mode::Broadcast => false,
        }
    }

    pub(super) const fn ignores(&self, writer: u64) -> bool {
        self.options.is_no_loop && self.id == writer
    }

    /// Queues the invalidation of some keys, or of all if there are none.
    pub(super) fn invalidate(&mut self, names: &[&[u8]], now_ms: u64) {
        let (mut keys, mut since_ms) = (Vec::new(), now_ms);
        if self.queued_bytes > QUEUED_BYTES_MAX {
            since_ms = self.queue[0].since_ms;
            (self.queue, self.queued_bytes, self.sent_ahead) = Default::default();
        } else if !names.is_empty() {
            resp::encode_push_head(names.len(), Protocol::Resp2, &mut keys);
            names.iter().for_each(|name| resp::encode_bulk(name, &mut keys));
        }
        self.queued_bytes += keys.len() + EACH_BYTES;
        let after = if is_planted!("invalidation-overtakes-read") { 0 } else { self.until };
        self.queue.push_back(Queued { keys, after, since_ms });
    }

    /// The next invalidation to send, once the commands before `answered` have their replies.
    pub(super) fn next_due(&mut self, answered: u64, now_ms: u64) -> Option<Vec<u8>> {
        if let Some(Queued { keys, .. }) = self.queue.pop_front_if(|it| it.after <= answered) {
            self.queued_bytes -= keys.len() + EACH_BYTES;
            self.sent_ahead = self.sent_ahead.saturating_sub(1);
            if self.queue.is_empty() {
                self.queue.shrink_to(4);
            }
            return Some(keys);
        }
        let old =
            self.queue.get(self.sent_ahead).filter(|it| it.since_ms + QUEUED_MS_MAX <= now_ms)?;
        self.sent_ahead += 1;
        Some(old.keys.clone())
    }
}

/// `CLIENT CACHING`, as the command of this number.
pub(crate) fn caching(tracker: Option<&mut Tracker>, word: &[u8], command: u64) -> Reply {
    let Some(tracker) = tracker else {
        return Reply::error(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        );
    };
    let (mode, word, name) = match &word.to_ascii_lowercase()[..] {
        b"yes" => (Mode::OptIn, "YES", "OPTIN"),
        b"no" => (Mode::OptOut, "NO", "OPTOUT"),
        _ => return Reply::error("ERR syntax error"),
    };
    if tracker.options.mode != mode {
        return Reply::Error(format!(
            "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
        ));
    }
    tracker.caching_for = command + 1;
    Reply::OK
}

/// The reply to `CLIENT GETREDIR`.
pub(crate) fn redirection(tracker: Option<&Tracker>) -> i64 {
    tracker.map_or(-1, |it| it.options.redirect.unwrap_or(0).cast_signed())
}

/// `CLIENT TRACKINGINFO`, as the command of this number.
pub(crate) fn info(tracker: Option<&Tracker>, command: u64) -> Reply {
    let bulk = |text: &str| Reply::Bulk(text.into());
    let flags = tracker.map_or(vec![bulk("off")], |it| {
        let (mode, is_caching) = (it.options.mode, it.caching_for >= command);
        let all = [
            ("on", true),
            ("bcast", mode == Mode::Broadcast),
            ("optin", mode == Mode::OptIn),
            ("caching-yes", mode == Mode::OptIn && is_caching),
            ("optout", mode == Mode::OptOut),
            ("caching-no", mode == Mode::OptOut && is_caching),
            ("noloop", it.options.is_no_loop),
            ("broken_redirect", it.is_redirect_broken),
        ];
        all.iter().filter(|flag| flag.1).map(|flag| bulk(flag.0)).collect()
    });
    let prefixes = tracker.iter().flat_map(|it| &it.options.prefixes);
    Reply::Map(vec![
        (bulk("flags"), Reply::Set(flags)),
        (bulk("redirect"), Reply::Integer(redirection(tracker))),
        (bulk("prefixes"), Reply::Array(prefixes.map(|it| Reply::Bulk(it.to_vec())).collect())),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalidation_follows_its_read_even_if_it_was_sent_ahead() {
        let mut tracker = Tracker { until: 5, ..Tracker::new() };
        tracker.invalidate(&[b"k"], 0);
        let moments = [(4, 999), (4, 1000), (4, 9000), (5, 9000), (5, 9000)];
        let sent = moments.map(|(answered, now_ms)| tracker.next_due(answered, now_ms).is_some());
        assert_eq!((sent, tracker.bytes()), ([false, true, false, true, false], 0));
    }

    #[test]
    fn too_many_invalidations_become_one_of_all_keys() {
        let mut tracker = Tracker { until: 5, ..Tracker::new() };
        (0..100).for_each(|_| tracker.invalidate(&[&[0; 60_000]], 0));
        assert!(tracker.bytes() < QUEUED_BYTES_MAX);
        assert_eq!(tracker.next_due(5, 0), Some(Vec::new()));
    }
}
