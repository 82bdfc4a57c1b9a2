//! The sessions that have written to one bucket, with their saved replies (thesis §6.3).
//!
//! Like keys, they are a function of the log. The one exception are old values in replies, which a
//! replica with a damaged disk may lack: neither limits nor digests depend on those bytes.

mod format;
mod saved;

use std::collections::VecDeque;
use std::hint::black_box;

use self::saved::SavedReply;
use crate::Reply;
use crate::command::{SessionLimits, SessionTag, already_acknowledged};
use crate::planted::{Bug, planted};
use crate::store::digest::stable_hash;

/// What a session costs beside its replies.
const SESSION_BYTES: usize = 128;
/// Expiries are rounded up to this part of the idle time, so that one clock entry ends many.
const EXPIRY_STEPS: u64 = 16;

/// One executed command.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Saved {
    number: u64,
    fingerprint: u32,
    /// What it counts as: at least the length of the reply.
    bytes: u32,
    reply: SavedReply,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Session {
    acknowledged: u64,
    /// In log time.
    expires_at: u64,
    /// By ascending number.
    replies: VecDeque<Saved>,
}

impl Session {
    /// How many replies there are up to a number.
    fn count_up_to(&self, number: u64) -> usize {
        self.replies.partition_point(|saved| saved.number <= number)
    }

    fn bytes(&self) -> usize {
        SESSION_BYTES + self.replies.iter().map(|saved| saved.bytes as usize).sum::<usize>()
    }
}

/// A command of a session, before it is executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) tag: SessionTag,
    /// The same for all attempts at one command.
    pub(crate) fingerprint: u32,
    /// How long its reply can be.
    pub(crate) reply_bytes: u32,
}

/// The session table of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    /// Ascending. Apart from `sessions`, so that a search touches little memory.
    clients: VecDeque<u64>,
    sessions: VecDeque<Session>,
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
        let SessionTag { client, number, .. } = attempt.tag;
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
        match newest.filter(|saved| saved.number == number) {
            Some(saved) if saved.fingerprint == attempt.fingerprint => Some(saved.reply.to_reply()),
            Some(_) => Some(Reply::Error(format!(
                "SESSIONREUSED number {number} belongs to another command; use a new one"
            ))),
            None => self.must_acknowledge(session, attempt).then(|| {
                Reply::error(
                    "SESSIONFULL too many replies are unacknowledged, and this attempt was not \
                     executed; acknowledge earlier commands, and retry",
                )
            }),
        }
    }

    /// Only a client that can free replies is refused, and never the command that holds up its
    /// acknowledgements. Half of the room is left for the others.
    fn must_acknowledge(&self, session: &Session, attempt: &Attempt) -> bool {
        let SessionTag { number, acknowledged, limits, .. } = attempt.tag;
        let kept = session.replies.len() - session.count_up_to(acknowledged);
        let is_crowded = kept >= limits.sessions as usize / 2
            || self.replies >= replies_max(limits) / 2
            || self.bytes + attempt.reply_bytes as usize > limits.bytes as usize / 2;
        is_crowded && kept > 0 && number.saturating_sub(acknowledged) > 1
    }

    /// Keeps the reply of a command that was executed at log time `now`.
    pub(crate) fn save(&mut self, attempt: &Attempt, reply: &Reply, now: u64) {
        let Attempt { tag, fingerprint, reply_bytes: bytes } = *attempt;
        let SessionTag { client, number, acknowledged, limits } = tag;
        let at = self.clients.binary_search(&client).unwrap_or_else(|at| {
            let replies = VecDeque::with_capacity(1);
            self.insert(at, client, Session { replies, ..Session::default() });
            at
        });
        let (session, idle) = (&mut self.sessions[at], u64::from(limits.idle_ms));
        session.acknowledged = session.acknowledged.max(acknowledged);
        session.expires_at = (now + idle).next_multiple_of((idle / EXPIRY_STEPS).max(1));
        self.next_expiry = Some(self.next_expiry.unwrap_or(u64::MAX).min(session.expires_at));
        let trimmed = if planted(Bug::RepliesTrimmedEarly) { number } else { acknowledged };
        while let Some(old) = session.replies.pop_front_if(|saved| saved.number <= trimmed) {
            self.replies -= 1;
            self.bytes -= old.bytes as usize;
        }
        let saved = Saved { number, fingerprint, bytes, reply: SavedReply::new(reply) };
        session.replies.insert(session.count_up_to(number), saved);
        if session.replies.capacity() > 4 * session.replies.len() {
            session.replies.shrink_to_fit();
        }
        self.replies += 1;
        self.bytes += bytes as usize;
        while let Some(at) = self.victim(client, limits) {
            self.evict(at);
        }
    }

    /// The session to evict if a limit is exceeded. The oldest locks out the fewest others.
    fn victim(&self, spared: u64, limits: SessionLimits) -> Option<usize> {
        let mut others = (0..self.len()).filter(|&at| self.clients[at] != spared);
        if self.len() > limits.sessions as usize {
            others.next()
        } else if self.bytes > limits.bytes as usize {
            others.rev().max_by_key(|&at| self.sessions[at].bytes())
        } else if self.replies > replies_max(limits) {
            others.rev().max_by_key(|&at| self.sessions[at].replies.len())
        } else {
            None
        }
    }

    fn insert(&mut self, at: usize, client: u64, session: Session) {
        self.replies += session.replies.len();
        self.bytes += session.bytes();
        self.clients.insert(at, client);
        self.sessions.insert(at, session);
    }

    fn evict(&mut self, at: usize) {
        let removed = self.clients.remove(at).zip(self.sessions.remove(at));
        let (client, session) = removed.expect("the session is there");
        self.replies -= session.replies.len();
        self.bytes -= session.bytes();
        self.note_evicted(client);
    }

    fn note_evicted(&mut self, client: u64) {
        if !planted(Bug::EvictionForgotten) {
            self.evicted = self.evicted.max(client);
        }
    }

    /// Whether [`Self::expire`] may have something to do.
    pub(crate) fn are_due(&self, now: u64) -> bool {
        self.next_expiry.is_some_and(|at| at < now)
    }

    /// Evicts all sessions whose time is over.
    pub(crate) fn expire(&mut self, now: u64) {
        if !self.are_due(now) {
            return;
        }
        let Self { clients, sessions, evicted, .. } = std::mem::take(self);
        self.evicted = evicted;
        for (client, session) in clients.into_iter().zip(sessions) {
            if session.expires_at < now {
                self.note_evicted(client);
            } else {
                self.push(client, session);
            }
        }
    }

    /// Adds a session with a higher id than all others.
    fn push(&mut self, client: u64, session: Session) {
        self.next_expiry = Some(self.next_expiry.unwrap_or(u64::MAX).min(session.expires_at));
        self.insert(self.len(), client, session);
    }

    fn get(&self, client: u64) -> Option<&Session> {
        self.sessions.get(self.clients.binary_search(&client).ok()?)
    }

    /// Reads what a command of a client will touch, one step further with each `depth` up to 2.
    pub(super) fn touch(&self, client: u64, depth: u8) {
        black_box(match depth {
            0 => self.clients.front().zip(self.clients.back()).map(|(low, high)| low ^ high),
            1 => self.get(client).map(|it| it.acknowledged ^ it.replies.len() as u64),
            _ => self.get(client).and_then(|it| Some(it.replies.front()?.number)),
        });
    }

    pub(crate) fn len(&self) -> usize {
        self.clients.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// 0 for a bucket that never had a session, as on nodes that know none.
    pub(crate) fn digest(&self) -> u64 {
        let hash =
            |seed, words: [u64; 3]| stable_hash(words.map(u64::to_le_bytes).as_flattened(), seed);
        let mut digest = self.evicted;
        for (&client, session) in self.clients.iter().zip(&self.sessions) {
            digest = hash(digest, [client, session.acknowledged, session.expires_at]);
            for saved in &session.replies {
                let reply = match saved.reply {
                    SavedReply::Integer(number) => number.cast_unsigned(),
                    SavedReply::Ok => u64::MAX,
                    SavedReply::Null => u64::MAX - 1,
                    SavedReply::Encoded(_) => saved.bytes.into(),
                };
                digest = hash(digest, [saved.number, saved.fingerprint.into(), reply]);
            }
        }
        digest
    }
}

const fn replies_max(limits: SessionLimits) -> usize {
    4 * limits.sessions as usize
}

#[cfg(test)]
mod tests;
