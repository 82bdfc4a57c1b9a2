//! A session table as bytes, for checkpoints and snapshots (`docs/internals/checkpoint-format.md`).

use crate::store::sessions::saved::{SavedReply, take};
use crate::store::sessions::{Saved, Session, Sessions};

impl Sessions {
    /// No bytes for a bucket that never had a session.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.sessions.is_empty() && self.evicted == 0 {
            return Vec::new();
        }
        let mut out = Vec::with_capacity(8 + 32 * (self.len() + self.replies));
        out.extend(self.evicted.to_le_bytes());
        for Session { client, acknowledged, expires_at, replies } in &self.sessions {
            let words = [*client, *acknowledged, *expires_at, replies.len() as u64];
            out.extend(words.map(u64::to_le_bytes).as_flattened());
            for saved in replies {
                out.extend(saved.number.to_le_bytes());
                out.extend([saved.fingerprint, saved.bytes].map(u32::to_le_bytes).as_flattened());
                saved.reply.encode(&mut out);
            }
        }
        out
    }

    /// Decodes untrusted bytes in the format of [`Self::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (mut table, bytes) = (Self::default(), &mut bytes);
        if !bytes.is_empty() {
            table.evicted = long(bytes)?;
        }
        while !bytes.is_empty() {
            let (client, acknowledged, expires_at) = (long(bytes)?, long(bytes)?, long(bytes)?);
            let replies = (0..long(bytes)?).map(|_| saved(bytes)).collect::<Option<_>>()?;
            let session = Session { client, acknowledged, expires_at, replies };
            let is_sorted = session.replies.iter().is_sorted_by(|a, b| a.number < b.number);
            if !is_sorted || table.get(client).is_some() {
                return None;
            }
            table.insert(session);
        }
        Some(table)
    }
}

fn saved(bytes: &mut &[u8]) -> Option<Saved> {
    Some(Saved {
        number: long(bytes)?,
        fingerprint: u32::from_le_bytes(take(bytes)?),
        bytes: u32::from_le_bytes(take(bytes)?),
        reply: SavedReply::decode(bytes)?,
    })
}

fn long(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}
