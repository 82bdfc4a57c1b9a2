//! What a member remembers of committed entries beyond restarts and compaction. Raft needs none of
//! it, but without it a leader of another history would overwrite committed entries unnoticed.

use coracle_raft::{Body, LogIndex, LogPosition, Message, Raft, Term};

const TERMS_MAX: usize = 8;

/// The committed positions that the trailer of the log keeps.
#[derive(Default)]
pub(super) struct Commits {
    /// The first entry that was seen committed in each of the last terms.
    firsts: Vec<LogPosition>,
    bytes: Vec<u8>,
}

impl Commits {
    /// Reads what [`Self::trailer`] has returned before this start, and tells Raft.
    pub(super) fn restore(trailer: &[u8], raft: &mut Raft) -> Self {
        let words: Vec<_> =
            trailer.as_chunks().0.iter().map(|&it| u64::from_le_bytes(it)).collect();
        let Some((&known_in, pairs)) = words.split_first() else { return Self::default() };
        let position = |&[term, index]: &[u64; 2]| LogPosition {
            term: Term::new(term),
            index: LogIndex::new(index),
        };
        let mut firsts: Vec<_> = pairs.as_chunks().0.iter().map(position).collect();
        if let Some(last) = firsts.pop() {
            raft.learn_commit(last, Term::new(known_in));
        }
        Self { firsts, bytes: Vec::new() }
    }

    /// Follows the commit index, and returns the bytes to keep.
    pub(super) fn trailer(&mut self, raft: &Raft) -> &[u8] {
        let index = raft.commit();
        let last = LogPosition { term: raft.term_of(index).unwrap_or_default(), index };
        if self.firsts.last().map_or(Term::default(), |first| first.term) < last.term {
            self.firsts.push(last);
            self.firsts.drain(..self.firsts.len().saturating_sub(TERMS_MAX));
        }
        let pairs =
            self.firsts.iter().chain([&last]).flat_map(|it| [it.term.get(), it.index.get()]);
        self.bytes.clear();
        for word in [raft.term().get()].into_iter().chain(pairs) {
            self.bytes.extend_from_slice(&word.to_le_bytes());
        }
        &self.bytes
    }

    /// The messages to send ahead of this one. A snapshot does not show its history, so empty
    /// appends let its receiver compare that with its own.
    pub(super) fn probes(&self, message: &Message) -> impl Iterator<Item = Message> {
        let is_first_piece = matches!(message.body, Body::Snapshot { piece: 0, .. });
        self.firsts.iter().take_while(move |_| is_first_piece).map(|&prev| {
            let body = Body::Append { prev, entries: Vec::new(), commit: LogIndex::ZERO, round: 0 };
            Message { body, ..*message }
        })
    }
}
