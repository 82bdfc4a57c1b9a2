//! Requests as records of TLS.

use coracle_ring::Chunk;
use coracle_tls::Session;

use crate::request::Pool;

/// Plain text that is gathered before it is encrypted: whole records, few enough to stay cached.
const PIECE_BYTES: usize = 64 << 10;

/// Replaces `chunks` by one with their records, behind what `session` itself has to send.
///
/// Chunks are gathered first, because a record for each would cost both sides more than the copy.
pub(crate) fn encrypt(session: &mut Session, chunks: &mut Vec<Chunk>, pool: &mut Pool) {
    let (mut records, mut piece) = (pool.buffer(), pool.buffer());
    session.take_records(&mut records);
    if let [only] = &chunks[..] {
        session.encrypt(only.bytes(), &mut records);
    } else {
        for mut rest in chunks.iter().map(Chunk::bytes) {
            while let Some((head, tail)) = rest.split_at_checked(PIECE_BYTES - piece.len()) {
                piece.extend_from_slice(head);
                session.encrypt(&piece, &mut records);
                piece.clear();
                rest = tail;
            }
            piece.extend_from_slice(rest);
        }
        session.encrypt(&piece, &mut records);
    }
    chunks.push(Chunk::Owned(piece));
    pool.empty(chunks);
    chunks.push(Chunk::Owned(records));
}
