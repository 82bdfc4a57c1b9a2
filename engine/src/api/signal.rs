//! Signals: the short, frequent messages of all groups, coalesced into one for each pair of cores.
//!
//! [`PeerMessage::Signals`](crate::PeerMessage::Signals) holds them one after the other: a byte for
//! the kind, and then the fields in their order, little-endian. A group is a u32, the rest u64.

use coracle_raft::{AppendOutcome, Body, GroupId, LogIndex, Message, NodeId, Term};

/// One of the messages in [`PeerMessage::Signals`](crate::PeerMessage::Signals).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// [`Body::Heartbeat`] with its commit index and round.
    Heartbeat(GroupId, Term, LogIndex, u64),
    /// [`Body::HeartbeatResponse`] with its round.
    Echo(GroupId, Term, u64),
    /// [`AppendOutcome::Accepted`] with its index and round.
    Accepted(GroupId, Term, LogIndex, u64),
    /// The sender leads the group, which is quiescent. A heartbeat that needs no answer.
    Quiescent(GroupId, Term),
    /// The answer to `Quiescent` from a replica that needs its leader awake.
    Wake(GroupId),
    /// Asks for a `Pong`, on behalf of all quiescent groups.
    Ping,
    /// The link works in both directions.
    Pong,
    /// A read round of all leaders of a core, with its number and the receiver's last known epoch.
    /// An epoch is a time in which no replica of a core changes its term or its leader.
    Round(u64, u64),
    /// The answer to a `Round`: its number, and the sender's epoch.
    Epoch(u64, u64),
    /// After an `Epoch` that the receiver does not know: the sender follows it in this group and
    /// term, throughout this epoch.
    Follows(GroupId, Term, u64),
    /// After a `Round`: asks for a `Promise`. Has the round's number and the sender's boot clock.
    Lease(u64, u64),
    /// The answer to a `Lease`, with its two fields and the sender's epoch: where it follows the
    /// receiver in that epoch, it elects nobody for [`PROMISE_MS`](crate::PROMISE_MS).
    Promise(u64, u64, u64),
    /// Asks for a read index: the sender follows the receiver in this group and term. Has the
    /// number of its read round.
    Ask(GroupId, Term, u64),
    /// The answer to an `Ask`, with its fields, the commit index, and log time (0 without one).
    /// An index of 0 is a refusal.
    Index(GroupId, Term, u64, LogIndex, u64),
}

impl Signal {
    /// The signals in `bytes`, up to the first that is malformed.
    pub fn all(mut bytes: &[u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Self::read(&mut bytes))
    }

    /// The Raft message that the signal stands for, if any.
    pub const fn to_message(self, from: NodeId, to: NodeId) -> Option<(GroupId, Message)> {
        let (group, term, body) = match self {
            Self::Heartbeat(group, term, commit, round) => {
                (group, term, Body::Heartbeat { commit, round })
            }
            Self::Echo(group, term, round) => (group, term, Body::HeartbeatResponse { round }),
            Self::Accepted(group, term, matched, round) => {
                let outcome = AppendOutcome::Accepted { matched };
                (group, term, Body::AppendResponse { outcome, round })
            }
            _ => return None,
        };
        Some((group, Message { from, to, term, body }))
    }

    /// The group whose Raft state machine takes the signal, if any.
    pub(crate) const fn stepped_group(self) -> Option<GroupId> {
        match self {
            Self::Heartbeat(group, ..) | Self::Echo(group, ..) | Self::Accepted(group, ..) => {
                Some(group)
            }
            _ => None,
        }
    }

    /// The signal for a Raft message, if it has one.
    pub(crate) const fn of(group: GroupId, message: &Message) -> Option<Self> {
        let term = message.term;
        Some(match message.body {
            Body::Heartbeat { commit, round } => Self::Heartbeat(group, term, commit, round),
            Body::HeartbeatResponse { round } => Self::Echo(group, term, round),
            Body::AppendResponse { outcome: AppendOutcome::Accepted { matched }, round } => {
                Self::Accepted(group, term, matched, round)
            }
            _ => return None,
        })
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        let mut put = |kind, group, words: &[u64]| put_group(out, kind, group, words);
        match self {
            Self::Heartbeat(group, term, index, round) => {
                put(1, group, &[term.get(), index.get(), round]);
            }
            Self::Echo(group, term, round) => put(2, group, &[term.get(), round]),
            Self::Accepted(group, term, index, round) => {
                put(3, group, &[term.get(), index.get(), round]);
            }
            Self::Quiescent(group, term) => put(4, group, &[term.get()]),
            Self::Wake(group) => put(5, group, &[]),
            Self::Ping => out.push(6),
            Self::Pong => out.push(7),
            Self::Round(round, epoch) => put_words(out, 8, &[round, epoch]),
            Self::Epoch(round, epoch) => put_words(out, 9, &[round, epoch]),
            Self::Follows(group, term, epoch) => put(10, group, &[term.get(), epoch]),
            Self::Lease(round, at) => put_words(out, 11, &[round, at]),
            Self::Promise(round, at, epoch) => put_words(out, 12, &[round, at, epoch]),
            Self::Ask(group, term, round) => put(13, group, &[term.get(), round]),
            Self::Index(group, term, round, index, time) => {
                put(14, group, &[term.get(), round, index.get(), time]);
            }
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let kind = match take(bytes)? {
            [6] => return Some(Self::Ping),
            [7] => return Some(Self::Pong),
            [8] => return Some(Self::Round(word(bytes)?, word(bytes)?)),
            [9] => return Some(Self::Epoch(word(bytes)?, word(bytes)?)),
            [11] => return Some(Self::Lease(word(bytes)?, word(bytes)?)),
            [12] => return Some(Self::Promise(word(bytes)?, word(bytes)?, word(bytes)?)),
            [kind] => kind,
        };
        let group = GroupId::new(u32::from_le_bytes(take(bytes)?));
        let mut word = || word(bytes);
        Some(match kind {
            1 => Self::Heartbeat(group, Term::new(word()?), LogIndex::new(word()?), word()?),
            2 => Self::Echo(group, Term::new(word()?), word()?),
            3 => Self::Accepted(group, Term::new(word()?), LogIndex::new(word()?), word()?),
            4 => Self::Quiescent(group, Term::new(word()?)),
            5 => Self::Wake(group),
            10 => Self::Follows(group, Term::new(word()?), word()?),
            13 => Self::Ask(group, Term::new(word()?), word()?),
            14 => Self::Index(group, Term::new(word()?), word()?, LogIndex::new(word()?), word()?),
            _ => return None,
        })
    }
}

fn put_group(out: &mut Vec<u8>, kind: u8, group: GroupId, words: &[u64]) {
    out.push(kind);
    out.extend_from_slice(&group.get().to_le_bytes());
    words.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
}

fn put_words(out: &mut Vec<u8>, kind: u8, words: &[u64]) {
    out.push(kind);
    words.iter().for_each(|word| out.extend_from_slice(&word.to_le_bytes()));
}

fn word(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_read_back_up_to_a_cut() {
        let (group, term, index) = (GroupId::new(9), Term::new(8), LogIndex::new(7));
        let signals = [
            Signal::Quiescent(group, term),
            Signal::Ping,
            Signal::Heartbeat(group, term, index, 6),
            Signal::Echo(group, term, 5),
            Signal::Accepted(group, term, index, 4),
            Signal::Pong,
            Signal::Wake(group),
            Signal::Round(3, 2),
            Signal::Epoch(3, 1),
            Signal::Follows(group, term, 1),
            Signal::Lease(3, 500),
            Signal::Promise(3, 500, 1),
            Signal::Ask(group, term, 3),
            Signal::Index(group, term, 3, index, 2),
        ];
        let mut bytes = Vec::new();
        signals.iter().for_each(|signal| signal.write(&mut bytes));
        assert_eq!(bytes[..14], [4, 9, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 6]);
        assert!(Signal::all(&bytes).eq(signals));
        for cut in 0..bytes.len() {
            let read: Vec<_> = Signal::all(&bytes[..cut]).collect();
            assert!(read.len() < signals.len() && signals.starts_with(&read), "{cut}");
        }
    }
}
