//! The message in which a follower lists the buckets that it holds of an interrupted snapshot.

use coracle_raft::{GroupId, LogIndex, LogPosition, Payload, Term};

use crate::BucketId;
use crate::values::bytes::checksummed;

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
    pub(super) fn encode(&self) -> Payload {
        let mut bytes = self.group.get().to_le_bytes().to_vec();
        for (bucket, at) in &self.buckets {
            bytes.extend_from_slice(&bucket.0.to_le_bytes());
            bytes.extend_from_slice(&at.term.get().to_le_bytes());
            bytes.extend_from_slice(&at.index.get().to_le_bytes());
        }
        checksummed(&bytes)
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
