//! The session tag, by which retries of a write are deduplicated. It follows the last argument.
//!
//! Little-endian: client, number and acknowledged as u64; then as u32 the fingerprint, and the
//! limits in the order of their fields.

/// Bytes of an encoded tag.
pub(crate) const TAG_BYTES: usize = 40;

/// Low bits of a client id that show which cluster has issued it.
pub const CLIENT_CHECK_BITS: u32 = 20;

/// Limits of a bucket's session table. They travel with each command, so that all replicas and all
/// later versions apply the same ones to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Milliseconds of log time for which a session outlives its last write.
    pub idle_ms: u32,
    /// Sessions. One may have half as many replies, and all together four times as many.
    pub sessions: u32,
    /// Bytes of all sessions.
    pub bytes: u32,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self { idle_ms: 600_000, sessions: 4096, bytes: 64 << 20 }
    }
}

/// Identifies one command of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionTag {
    /// The id from `KV.SESSION`.
    pub client: u64,
    /// The sequence number of the command.
    pub number: u64,
    /// The client sends no command up to this number again.
    pub acknowledged: u64,
    /// The limits that it is applied with.
    pub limits: SessionLimits,
}

impl SessionTag {
    pub(super) fn encode(&self, fingerprint: u32) -> [u8; TAG_BYTES] {
        let mut bytes = [0; TAG_BYTES];
        let SessionLimits { idle_ms, sessions, bytes: bytes_max } = self.limits;
        let longs = [self.client, self.number, self.acknowledged].map(u64::to_le_bytes);
        let shorts = [fingerprint, idle_ms, sessions, bytes_max].map(u32::to_le_bytes);
        bytes[..24].copy_from_slice(longs.as_flattened());
        bytes[24..].copy_from_slice(shorts.as_flattened());
        bytes
    }

    /// The tag, and the fingerprint of its command.
    pub(super) fn decode(bytes: &[u8; TAG_BYTES]) -> (Self, u32) {
        let long = |n: usize| u64::from_le_bytes(bytes.as_chunks().0[n]);
        let short = |n: usize| u32::from_le_bytes(bytes[24..].as_chunks().0[n]);
        let limits = SessionLimits { idle_ms: short(1), sessions: short(2), bytes: short(3) };
        (Self { client: long(0), number: long(1), acknowledged: long(2), limits }, short(0))
    }
}

/// The id of the `count`th client of a cluster. Ids ascend with the count.
///
/// A bucket cannot ask the counter. If it took an invented id, evicting that would lock out all
/// lower ones; and an id of another cluster would get the replies of another client.
pub(crate) fn client_id(cluster: u32, count: u64) -> u64 {
    let check = coracle_crc::crc32c_append(cluster, &count.to_le_bytes());
    count << CLIENT_CHECK_BITS | u64::from(check >> (u32::BITS - CLIENT_CHECK_BITS))
}

/// Whether `KV.SESSION` can return this id. It catches mistakes, and is no secret.
pub fn is_client_id(cluster: u32, id: u64) -> bool {
    id >> CLIENT_CHECK_BITS > 0 && client_id(cluster, id >> CLIENT_CHECK_BITS) == id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_ascend_and_belong_to_their_cluster() {
        for count in 1..1000 {
            let id = client_id(7, count);
            assert!(id > client_id(7, count - 1) && is_client_id(7, id));
            assert!(!is_client_id(8, id) && !is_client_id(7, id + 1) && !is_client_id(7, count));
        }
    }

    #[test]
    fn the_bytes_of_a_tag_stay() {
        let limits = SessionLimits { idle_ms: 5, sessions: 6, bytes: 7 };
        let tag = SessionTag { client: 1, number: 2, acknowledged: 3, limits };
        let words = [1, 0, 2, 0, 3, 0, 4, 5, 6, 7].map(u32::to_le_bytes);
        assert_eq!(tag.encode(4), words.as_flattened());
        assert_eq!(SessionTag::decode(&tag.encode(4)), (tag, 4));
    }
}
