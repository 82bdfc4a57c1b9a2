//! Replies that are too large for a turn: a thread encodes and frees them, and the core sends the
//! chunks a few at a time.

use std::collections::VecDeque;

use coracle_engine::Reply;
use coracle_ring::Chunk;

use crate::clients::limits::SizeLimits;

/// Bytes from which a send is full.
const SEND_BYTES: usize = 1 << 20;
/// Elements of a large reply that are looked at to estimate its memory.
const SAMPLES: usize = 256;
/// Memory of an element beside [`Reply::bytes`], until it is encoded.
const ELEMENT_BYTES: usize = 32;

/// [`Reply::bytes`], unless the reply is large. This looks at a bounded number of elements.
#[inline]
pub(crate) fn small_bytes(reply: &Reply, limits: &SizeLimits) -> Option<usize> {
    let bytes = match reply {
        Reply::Array(_) | Reply::Set(_) | Reply::Map(_) => {
            bytes_within(reply, &mut { limits.large_count })?
        }
        _ => reply.bytes(),
    };
    (bytes <= limits.large_bytes).then_some(bytes)
}

fn bytes_within(reply: &Reply, count: &mut usize) -> Option<usize> {
    let own = Reply::Null.bytes();
    match reply {
        Reply::Array(items) | Reply::Set(items) => {
            *count = count.checked_sub(items.len())?;
            items.iter().try_fold(own, |sum, item| Some(sum + bytes_within(item, count)?))
        }
        Reply::Map(pairs) => {
            *count = count.checked_sub(2 * pairs.len())?;
            let mut items = pairs.iter().flat_map(|(key, value)| [key, value]);
            items.try_fold(own, |sum, item| Some(sum + bytes_within(item, count)?))
        }
        _ => Some(reply.bytes()),
    }
}

/// Estimates the memory of a reply from a sample of its elements.
pub(crate) fn estimate_bytes(reply: &Reply) -> usize {
    estimate(reply, SAMPLES)
}

fn estimate(reply: &Reply, samples: usize) -> usize {
    let sum = |count: usize, bytes_at: &dyn Fn(usize, usize) -> usize| {
        let taken = count.min(samples).max(1);
        let positions = (0..taken.min(count)).map(|number| number * count / taken);
        positions.map(|it| bytes_at(it, samples / taken)).sum::<usize>() / taken * count
    };
    ELEMENT_BYTES
        + match reply {
            Reply::Array(items) | Reply::Set(items) => {
                sum(items.len(), &|at, samples| estimate(&items[at], samples))
            }
            Reply::Map(pairs) => sum(pairs.len(), &|at, samples| {
                estimate(&pairs[at].0, 0) + estimate(&pairs[at].1, samples)
            }),
            _ => reply.bytes(),
        }
}

/// The replies to a transaction's commands on keys, while those to the others are made.
pub(crate) struct OnKeys {
    pub(crate) replies: Vec<Reply>,
    /// The positions of the others among all replies.
    pub(crate) gaps: Vec<usize>,
}

impl OnKeys {
    /// The replies to all commands.
    pub(crate) fn merge(self, keyless: Vec<Reply>) -> Reply {
        let mut replies = Vec::with_capacity(self.replies.len() + keyless.len());
        let mut on_keys = self.replies.into_iter();
        for (position, reply) in self.gaps.into_iter().zip(keyless) {
            replies.extend(on_keys.by_ref().take(position - replies.len()));
            replies.push(reply);
        }
        replies.extend(on_keys);
        Reply::Array(replies)
    }
}

/// What is not sent yet of an encoded reply.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    chunks: VecDeque<Vec<u8>>,
    /// Bytes of the first one that are sent.
    offset: usize,
    bytes: usize,
}

impl Chunks {
    pub(crate) fn new(chunks: Vec<Vec<u8>>) -> Self {
        Self { bytes: chunks.iter().map(Vec::len).sum(), chunks: chunks.into(), offset: 0 }
    }

    /// The bytes in memory.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Takes the chunks of one send. The kernel could spend a long time on a longer one.
    pub(crate) fn take(&mut self) -> Vec<Chunk> {
        let (mut taken, mut taken_bytes) = (Vec::new(), 0);
        while taken_bytes < SEND_BYTES
            && let Some(first) = self.chunks.front_mut()
        {
            let (length, end) = (first.len(), first.len().min(self.offset + SEND_BYTES));
            let is_whole = self.offset == 0 && end == length;
            let bytes =
                if is_whole { std::mem::take(first) } else { first[self.offset..end].to_vec() };
            (self.offset, taken_bytes) = (end, taken_bytes + bytes.len());
            taken.push(Chunk::Owned(bytes));
            if end == length {
                self.chunks.pop_front();
                (self.offset, self.bytes) = (0, self.bytes - length);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(count: usize) -> Reply {
        Reply::Array(vec![Reply::Bulk(vec![0; 16]); count])
    }

    #[test]
    fn a_reply_is_large_by_all_its_elements_or_by_its_bytes() {
        let limits = SizeLimits { large_count: 10, large_bytes: 1000, ..SizeLimits::USUAL };
        let cases = [
            (list(10), true),
            (list(11), false),
            (Reply::Set(vec![list(4), list(4)]), true),
            (Reply::Map(vec![(list(4), list(5))]), false),
            (Reply::Bulk(vec![0; 984]), true),
            (Reply::Bulk(vec![0; 985]), false),
        ];
        for (reply, is_small) in cases {
            assert_eq!(small_bytes(&reply, &limits), is_small.then(|| reply.bytes()), "{reply:?}");
        }
    }

    #[test]
    fn the_estimate_covers_nested_lists() {
        let reply = Reply::Array(vec![Reply::Null, list(100_000), list(0)]);
        assert!((6_400_000..6_401_000).contains(&estimate_bytes(&reply)));
    }

    #[test]
    fn a_long_chunk_takes_several_sends() {
        let long: Vec<u8> = (0..=250).cycle().take(3 * SEND_BYTES + 1).collect();
        let parts = vec![b"head".to_vec(), long, b"tail".to_vec()];
        let (mut chunks, mut sent) = (Chunks::new(parts.clone()), Vec::new());
        while !chunks.is_empty() {
            let before = sent.len();
            chunks.take().iter().for_each(|chunk| sent.extend_from_slice(chunk.bytes()));
            assert!(sent.len() - before < 2 * SEND_BYTES);
        }
        assert!(sent == parts.concat());
    }
}
