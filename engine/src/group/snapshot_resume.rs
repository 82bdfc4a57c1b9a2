//! Resumption of an interrupted snapshot transfer: the leader skips the buckets that the follower
//! already holds.
//!
//! A bucket of a snapshot counts as soon as it is whole, and stands in the follower's log. If the
//! follower or the leader ends before the last one has come, the next leader can go on from there,
//! as long as its log reaches back to the oldest of them.

use coracle_raft::{GroupId, LogIndex, LogPosition, NodeId, Payload, Term};

use crate::api::peer::PeerMessage;
use crate::group::Group;
use crate::group::turn::Turn;
use crate::sorted::SortedSet;
use crate::{BucketId, CoreAddr};

/// Bytes of a bucket's row: number u16, term u64, index u64.
const ROW_BYTES: usize = 18;

/// Buckets of a group and the last entry whose effect is in each.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) group: GroupId,
    pub(crate) buckets: Vec<(BucketId, LogPosition)>,
}

impl Held {
    /// Little-endian: group u32, then a row for each bucket.
    fn encode(&self) -> Payload {
        let mut bytes = self.group.get().to_le_bytes().to_vec();
        for (bucket, at) in &self.buckets {
            bytes.extend_from_slice(&bucket.0.to_le_bytes());
            bytes.extend_from_slice(&at.term.get().to_le_bytes());
            bytes.extend_from_slice(&at.index.get().to_le_bytes());
        }
        let checksum = crc32c::crc32c(&bytes);
        Payload::new(bytes, checksum)
    }

    /// Decodes untrusted bytes in the format of [`Held::encode`].
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (group, rest) = bytes.split_first_chunk()?;
        let (rows, []) = rest.as_chunks::<ROW_BYTES>() else { return None };
        let row = |row: &[u8; ROW_BYTES]| {
            let (bucket, at) = row.split_first_chunk()?;
            let (term, index) = at.split_first_chunk()?;
            let term = Term::new(u64::from_le_bytes(*term));
            let index = LogIndex::new(u64::from_le_bytes(index.try_into().ok()?));
            Some((BucketId(u16::from_le_bytes(*bucket)), LogPosition { term, index }))
        };
        let buckets = rows.iter().map(row).collect::<Option<_>>()?;
        Some(Self { group: GroupId::new(u32::from_le_bytes(*group)), buckets })
    }
}

impl Group {
    /// As a follower to which a leader sends a snapshot that it does not know, from its beginning
    /// or not: tells the leader what is here already, if there is a point in that. The leader then
    /// begins again. Once for each snapshot that has brought something, or it would never end.
    pub(crate) fn tell_held(
        &mut self,
        leader: NodeId,
        begins: bool,
        turn: &mut Turn<'_, '_>,
    ) -> bool {
        if self.has_told_held {
            return false;
        }
        let ahead = self.store.buckets().iter().filter(|bucket| bucket.base.index > self.applied);
        let buckets: Vec<_> = ahead.map(|bucket| (bucket.id, bucket.base)).collect();
        if begins && buckets.is_empty() {
            return false;
        }
        self.has_told_held = true;
        let message = PeerMessage::BucketsHeld(Held { group: self.id, buckets }.encode());
        turn.effects.sends.push((CoreAddr { node: leader, core: self.core }, message));
        true
    }

    /// As the leader: which of these buckets a follower need not be sent, by index, and what
    /// its log will start after. `None` if it must get them all: what came after the oldest of them
    /// must be in the log here.
    pub(crate) fn usable(
        &self,
        held: Vec<(BucketId, LogPosition)>,
    ) -> Option<(LogPosition, SortedSet<usize>)> {
        let first = self.raft.base().index;
        let mut usable: Vec<(LogPosition, usize)> = held
            .into_iter()
            .filter(|(_, at)| (first..=self.applied).contains(&at.index))
            .filter(|(_, at)| self.raft.term_of(at.index) == Some(at.term))
            .filter_map(|(bucket, at)| Some((at, self.store.index_of(bucket)?)))
            .collect();
        usable.sort_unstable();
        usable.dedup_by_key(|(_, id)| *id);
        // The last piece says that it is the last one, so there must be one.
        usable.truncate(self.store.buckets().len() - 1);
        let (base, _) = *usable.first()?;
        Some((base, usable.into_iter().map(|(_, id)| id).collect()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_held_round_trips(
            group: u32, rows: Vec<(u16, u64, u64)>, cut in 1..ROW_BYTES, any: Vec<u8>
        ) {
            let row = |(bucket, term, index)| {
                let (term, index) = (Term::new(term), LogIndex::new(index));
                (BucketId(bucket), LogPosition { term, index })
            };
            let buckets: Vec<_> = rows.into_iter().map(row).collect();
            let held = Held { group: GroupId::new(group), buckets };
            let encoded = held.encode();
            prop_assert_eq!(Held::parse(encoded.bytes()), Some(held));
            let _ = Held::parse(&any);
            if encoded.len() > 4 {
                prop_assert_eq!(Held::parse(&encoded.bytes()[..encoded.len() - cut]), None);
            }
        }
    }
}
