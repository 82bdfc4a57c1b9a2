//! The commands and logins that this node has denied: their counts for `INFO`, and the newest ones
//! for `ACL LOG`.

use std::collections::VecDeque;
use std::sync::Mutex;

use coracle_engine::WallMillis;

use crate::mutex::lock;

/// Entries of the log, as by default in Redis.
const ENTRIES_MAX: usize = 128;
/// Bytes that are kept of a key or channel.
const OBJECT_BYTES_MAX: usize = 256;
/// A denial is added to an equal one that is at most this old.
const MERGE_MS: u64 = 60_000;

/// What was missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Auth,
    Command,
    Key,
    Channel,
}

/// Where a command was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Connection,
    Transaction,
    Script,
}

/// One denial.
pub(crate) struct Denied<'a> {
    pub(crate) reason: Reason,
    pub(crate) place: Place,
    /// The command, key or channel.
    pub(crate) object: &'a [u8],
    pub(crate) user: &'a str,
    /// The line of `CLIENT LIST`; empty for a script.
    pub(crate) client: String,
}

/// Equal denials.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    pub(crate) count: u64,
    pub(crate) reason: Reason,
    pub(crate) place: Place,
    pub(crate) object: Vec<u8>,
    pub(crate) user: String,
    /// Of the last one.
    pub(crate) client: String,
    pub(crate) first: WallMillis,
    pub(crate) last: WallMillis,
}

#[derive(Default)]
struct State {
    /// The newest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// By [`Reason`].
    counts: [u64; 4],
}

/// The denials of a node.
#[derive(Default)]
pub(crate) struct Denials(Mutex<State>);

impl Denials {
    pub(crate) fn record(&self, denied: Denied<'_>, now: WallMillis) {
        let Denied { reason, place, object, user, client } = denied;
        let object = &object[..object.len().min(OBJECT_BYTES_MAX)];
        let State { entries, next_id, counts } = &mut *lock(&self.0);
        counts[reason as usize] += 1;
        let equal = entries.iter().position(|it| {
            (it.reason, it.place, &*it.object, &*it.user) == (reason, place, object, user)
                && now.0.abs_diff(it.last.0) <= MERGE_MS
        });
        let entry = match equal.and_then(|position| entries.remove(position)) {
            Some(old) => Entry { count: old.count + 1, client, last: now, ..old },
            None => {
                let (id, object, user) = (*next_id, object.to_vec(), user.to_owned());
                *next_id += 1;
                Entry { id, count: 1, reason, place, object, user, client, first: now, last: now }
            }
        };
        entries.truncate(ENTRIES_MAX - 1);
        entries.push_front(entry);
    }

    pub(crate) fn count(&self, reason: Reason) -> u64 {
        lock(&self.0).counts[reason as usize]
    }

    pub(crate) fn reset_counts(&self) {
        lock(&self.0).counts = Default::default();
    }

    pub(crate) fn newest(&self, count: usize) -> Vec<Entry> {
        lock(&self.0).entries.iter().take(count).cloned().collect()
    }

    pub(crate) fn clear_log(&self) {
        lock(&self.0).entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_denials_merge_and_the_log_is_bounded() {
        let denials = Denials::default();
        let deny = |object: &[u8], now| {
            let (reason, place, client) = (Reason::Key, Place::Connection, String::new());
            denials.record(Denied { reason, place, object, user: "u", client }, WallMillis(now));
        };
        for (key, now) in [(b"a", 0), (b"b", 1), (b"a", MERGE_MS), (b"b", MERGE_MS + 2)] {
            deny(key, now);
        }
        let seen: Vec<_> = denials.newest(9).iter().map(|it| (it.id, it.count)).collect();
        assert_eq!(seen, [(2, 1), (0, 2), (1, 1)]);
        (0..=u8::MAX).for_each(|byte| deny(&[byte; 1000], 0));
        let all = denials.newest(usize::MAX);
        assert_eq!((all.len(), all[0].object.len()), (ENTRIES_MAX, OBJECT_BYTES_MAX));
        assert_eq!([Reason::Key, Reason::Auth].map(|it| denials.count(it)), [260, 0]);
    }
}
