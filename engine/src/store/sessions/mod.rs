//! Deduplication of retries: the sessions that have written to one bucket, with their saved replies
//! (thesis §6.3).
//!
//! Like keys, they are a function of the log. The one exception are old values in replies, which a
//! replica with a damaged disk may lack: neither limits nor digests depend on those bytes.

mod format;
pub(super) mod receipts;
mod saved;

use std::cmp::Reverse;

use hashbrown::HashTable;
use smallvec::SmallVec;

use self::saved::SavedReply;
pub(crate) use self::saved::{append_reply, decode_reply, encode_reply, take_reply};
use crate::Reply;
use crate::command::{SessionLimits, SessionTag, already_acknowledged};
use crate::planted::{Bug, planted};
use crate::store::hash::stable_hash;

/// What a session costs beside its replies.
const SESSION_BYTES: usize = 128;
/// Expiries are rounded up to this part of the idle time, so that one clock entry ends many.
const EXPIRY_STEPS: u64 = 16;

/// One executed command.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Saved {
    number: u64,
    fingerprint: u32,
    /// The bytes accounted to it: at least the length of the reply.
    bytes: u32,
    reply: SavedReply,
}

/// Most sessions have one reply in a bucket. That takes one line of the cache.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Session {
    client: u64,
    acknowledged: u64,
    /// In log time.
    expires_at: u64,
    /// By ascending number.
    replies: SmallVec<[Saved; 1]>,
}

impl Session {
    /// How many replies there are up to a number.
    fn count_up_to(&self, number: u64) -> usize {
        self.replies.partition_point(|saved| saved.number <= number)
    }

    fn digest(&self) -> u64 {
        let mix =
            |seed, words: [u64; 3]| stable_hash(words.map(u64::to_le_bytes).as_flattened(), seed);
        let own = mix(0, [self.client, self.acknowledged, self.expires_at]);
        self.replies.iter().fold(own, |digest, saved| {
            let reply = match saved.reply {
                // It was read from a value, whose bytes a replica may have lacked then.
                SavedReply::Integer(_) if saved.bytes as usize > REPLY_BYTES => saved.bytes.into(),
                SavedReply::Integer(number) => number.cast_unsigned(),
                SavedReply::Ok => u64::MAX,
                SavedReply::Null => u64::MAX - 1,
                SavedReply::Encoded(_) => saved.bytes.into(),
            };
            mix(digest, [saved.number, saved.fingerprint.into(), reply])
        })
    }

    fn bytes(&self) -> usize {
        SESSION_BYTES + self.replies.iter().map(|saved| saved.bytes as usize).sum::<usize>()
    }
}

/// The bytes accounted to a reply, beside the values in it. Limits depend on it, so it is a part of
/// the format of the log.
pub(crate) const REPLY_BYTES: usize = 128;

/// A command of a session, before it is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) tag: SessionTag,
    /// The same for all attempts at one command.
    pub(crate) fingerprint: u32,
    /// An upper bound on the length of its reply.
    pub(crate) reply_bytes: u32,
}

/// The session table of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// Nothing may depend on their order, which differs between replicas.
    sessions: HashTable<Session>,
    /// The highest id that was evicted.
    evicted: u64,
    replies: usize,
    bytes: usize,
    /// No session expires before this. It may differ between replicas.
    next_expiry: Option<u64>,
}

impl Sessions {
    /// The saved reply or a refusal; `None` if the command is to be executed.
    pub(crate) fn answer(&self, attempt: &Attempt) -> Option<Reply> {
        let full = || self.must_acknowledge(self.get(attempt.tag.client)?, attempt);
        self.recall(attempt.tag, attempt.fingerprint).or_else(full)
    }

    /// The saved reply, or a refusal that no later entry of the log takes back.
    pub(crate) fn recall(&self, tag: SessionTag, fingerprint: u32) -> Option<Reply> {
        let SessionTag { client, number, .. } = tag;
        let Some(session) = self.get(client) else {
            return (client <= self.evicted).then(|| {
                Reply::Error(format!(
                    "SESSIONEXPIRED session {client} has ended for this key, and this attempt was \
                     not executed; open a new session for new commands"
                ))
            });
        };
        if number <= session.acknowledged {
            return Some(already_acknowledged(number, session.acknowledged));
        }
        let newest = session.count_up_to(number).checked_sub(1).map(|at| &session.replies[at]);
        let saved = newest.filter(|saved| saved.number == number)?;
        Some(match saved.fingerprint == fingerprint {
            true => saved.reply.to_reply(),
            false => Reply::Error(format!(
                "SESSIONREUSED number {number} belongs to another command; use a new one"
            )),
        })
    }

    /// Only a client that can free replies is refused, and never the command that holds up its
    /// acknowledgements. Half of the room is left for the others.
    fn must_acknowledge(&self, session: &Session, attempt: &Attempt) -> Option<Reply> {
        let SessionTag { number, acknowledged, limits, .. } = attempt.tag;
        let kept = session.replies.len() - session.count_up_to(acknowledged);
        if kept == 0 || number.saturating_sub(acknowledged) <= 1 {
            return None;
        }
        let (own_max, all_max) = (limits.sessions as usize / 2, replies_max(limits) / 2);
        let bytes_max = limits.bytes as usize / 2;
        let (limit, what) = match () {
            () if kept >= own_max => (own_max, "replies of this session"),
            () if self.replies >= all_max => (all_max, "replies of all sessions"),
            () if self.bytes + attempt.reply_bytes as usize > bytes_max => {
                (bytes_max, "bytes of replies")
            }
            () => return None,
        };
        Some(Reply::Error(format!(
            "SESSIONFULL the key's bucket keeps {limit} unacknowledged {what}, and this attempt \
             was not executed; acknowledge earlier commands, and retry"
        )))
    }

    /// Keeps the reply of a command that was executed at log time `now`.
    pub(crate) fn save(&mut self, attempt: &Attempt, reply: &Reply, now: u64) {
        let Attempt { tag, fingerprint, reply_bytes: bytes } = *attempt;
        let SessionTag { client, number, acknowledged, limits } = tag;
        let entry =
            self.sessions.entry(hash(client), |it| it.client == client, |it| hash(it.client));
        let new = || {
            self.bytes += SESSION_BYTES;
            Session { client, ..Session::default() }
        };
        let (session, idle) = (entry.or_insert_with(new).into_mut(), u64::from(limits.idle_ms));
        session.acknowledged = session.acknowledged.max(acknowledged);
        session.expires_at = (now + idle).next_multiple_of((idle / EXPIRY_STEPS).max(1));
        self.next_expiry = Some(self.next_expiry.unwrap_or(u64::MAX).min(session.expires_at));
        let trimmed = if planted(Bug::RepliesTrimmedEarly) { number } else { acknowledged };
        for old in session.replies.drain(..session.count_up_to(trimmed)) {
            self.replies -= 1;
            self.bytes -= old.bytes as usize;
        }
        let saved = Saved { number, fingerprint, bytes, reply: SavedReply::new(reply) };
        session.replies.insert(session.count_up_to(number), saved);
        if session.replies.len() <= session.replies.capacity().div_ceil(4) {
            session.replies.shrink_to_fit();
        }
        self.replies += 1;
        self.bytes += bytes as usize;
        while let Some(victim) = self.victim(client, limits) {
            self.evict(victim);
        }
    }

    /// The session to evict if a limit is exceeded. The oldest locks out the fewest others.
    fn victim(&self, spared: u64, limits: SessionLimits) -> Option<u64> {
        let size: fn(&Session) -> usize = match () {
            () if self.len() > limits.sessions as usize => |_| 0,
            () if self.bytes > limits.bytes as usize => Session::bytes,
            () if self.replies > replies_max(limits) => |session| session.replies.len(),
            () => return None,
        };
        let others = self.sessions.iter().filter(|it| it.client != spared);
        Some(others.min_by_key(|it| (Reverse(size(it)), it.client))?.client)
    }

    fn insert(&mut self, session: Session) {
        self.replies += session.replies.len();
        self.bytes += session.bytes();
        self.next_expiry = Some(self.next_expiry.unwrap_or(u64::MAX).min(session.expires_at));
        self.sessions.insert_unique(hash(session.client), session, |it| hash(it.client));
    }

    fn evict(&mut self, client: u64) {
        let entry = self.sessions.find_entry(hash(client), |it| it.client == client);
        let (session, _) = entry.expect("the session is there").remove();
        self.replies -= session.replies.len();
        self.bytes -= session.bytes();
        self.note_evicted(client);
    }

    fn note_evicted(&mut self, client: u64) {
        if !planted(Bug::EvictionForgotten) {
            self.evicted = self.evicted.max(client);
        }
    }

    /// Whether [`Self::expire`] may have sessions to evict.
    pub(crate) fn are_due(&self, now: u64) -> bool {
        self.next_expiry.is_some_and(|at| at < now)
    }

    /// Evicts all expired sessions.
    pub(crate) fn expire(&mut self, now: u64) {
        if !self.are_due(now) {
            return;
        }
        let Self { sessions, evicted, .. } = std::mem::take(self);
        self.evicted = evicted;
        for session in sessions {
            if session.expires_at < now {
                self.note_evicted(session.client);
            } else {
                self.insert(session);
            }
        }
    }

    fn get(&self, client: u64) -> Option<&Session> {
        self.sessions.find(hash(client), |it| it.client == client)
    }

    /// A part of what is probably the session of a client, found without reading it.
    pub(super) fn probe(&self, client: u64) -> Option<&u64> {
        Some(&self.sessions.iter_hash(hash(client)).next()?.client)
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The digest of the table; 0 if the bucket never had a session, as on nodes that know none.
    pub(crate) fn digest(&self) -> u64 {
        self.sessions.iter().map(Session::digest).fold(self.evicted, u64::wrapping_add)
    }
}

/// Ids come from a counter, not from attackers.
const fn hash(client: u64) -> u64 {
    client.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(26)
}

const fn replies_max(limits: SessionLimits) -> usize {
    4 * limits.sessions as usize
}

#[cfg(test)]
mod tests;
