//! The slots that belong to a bucket.

use crate::{BucketId, SLOT_COUNT, SlotId};

pub(super) fn slots_of(bucket: BucketId, bucket_count: u16) -> std::ops::Range<u16> {
    if bucket == SlotId::CONTROLLER.bucket(bucket_count) {
        let slot = SlotId::CONTROLLER.of_keys().get();
        return slot..slot + 1;
    }
    let start = |bucket: u32| {
        let slot = (bucket * u32::from(SLOT_COUNT)).div_ceil(u32::from(bucket_count));
        u16::try_from(slot).expect("at most 16384")
    };
    start(u32::from(bucket.0))..start(u32::from(bucket.0) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slots of all buckets cover 0..16384 once, for even and odd bucket counts.
    #[test]
    fn slots_of_buckets_partition_the_slots() {
        for bucket_count in [1u16, 3, 10, 1000, 1024, 16384] {
            for bucket in 0..bucket_count {
                for slot in slots_of(BucketId(bucket), bucket_count) {
                    let slot = SlotId::new(slot).unwrap();
                    assert_eq!(slot.bucket(bucket_count).0, bucket, "{bucket_count} buckets");
                }
            }
            let total: usize =
                (0..bucket_count).map(|s| slots_of(BucketId(s), bucket_count).len()).sum();
            assert_eq!(total, 16384, "{bucket_count} buckets");
        }
    }
}
