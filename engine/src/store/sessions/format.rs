//! A session table as bytes, for checkpoints and snapshots (`docs/internals/checkpoint-format.md`).

use crate::store::sessions::saved::SavedReply;
use crate::store::sessions::{Saved, Session, Sessions};
use crate::values::bytes::{take_u32, take_u64};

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
            table.evicted = take_u64(bytes)?;
        }
        while !bytes.is_empty() {
            let (client, acknowledged, expires_at) =
                (take_u64(bytes)?, take_u64(bytes)?, take_u64(bytes)?);
            let replies = (0..take_u64(bytes)?).map(|_| saved(bytes)).collect::<Option<_>>()?;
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
        number: take_u64(bytes)?,
        fingerprint: take_u32(bytes)?,
        bytes: take_u32(bytes)?,
        reply: SavedReply::decode(bytes)?,
    })
}
