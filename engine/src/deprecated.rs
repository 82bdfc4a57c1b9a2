//! Names of earlier releases, so that programs written for them compile.

use coracle_raft::Payload;

use crate::ClusterMap;
use crate::api::peer::PeerMessage;
use crate::command::Command;
use crate::ids::{BucketId, SlotId};

/// The former name of [`BucketId`]. A type alias could not be used as a constructor or a pattern.
#[deprecated(note = "use `BucketId`")]
pub use crate::ids::BucketId as ShardId;

/// The former name of [`inspect`](crate::inspect).
#[deprecated(note = "use `inspect`")]
pub mod offline {
    pub use crate::recovery::inspect::*;
}

impl SlotId {
    /// The former name of [`SlotId::bucket`].
    #[deprecated(note = "use `bucket`")]
    pub const fn shard(self, bucket_count: u16) -> BucketId {
        self.bucket(bucket_count)
    }
}

impl ClusterMap {
    /// The former name of [`ClusterMap::bucket_count`]: not the number of groups.
    #[deprecated(note = "use `bucket_count`")]
    pub const fn shard_count(&self) -> u16 {
        self.bucket_count()
    }

    /// The former name of [`ClusterMap::bucket_of`].
    #[deprecated(note = "use `bucket_of`")]
    pub const fn shard_of(&self, slot: SlotId) -> BucketId {
        self.bucket_of(slot)
    }
}

impl Command {
    /// The former name of [`Command::is_keyspace_wide`].
    #[deprecated(note = "use `is_keyspace_wide`")]
    pub const fn spans_groups(&self) -> bool {
        self.is_keyspace_wide()
    }
}

impl PeerMessage {
    /// The former name of [`PeerMessage::BucketsHeld`], as a constructor.
    #[deprecated(note = "use `PeerMessage::BucketsHeld`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    pub const fn ShardsHeld(payload: Payload) -> Self {
        Self::BucketsHeld(payload)
    }
}
