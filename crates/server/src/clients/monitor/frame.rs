//! The two frames between a core with monitors and another core.
//!
//! A frame is [`DIRECT`], its kind, three little-endian numbers, and perhaps lines.

use coracle_engine::PeerMessage;
use coracle_raft::Payload;

use crate::broadcast::DIRECT;

pub(super) enum Frame<'a> {
    /// Asks for the lines since the last poll, and to go on recording.
    Poll { round: u64 },
    /// The lines between the polls `previous` and `round`; the former is 0 if there was none.
    Lines { round: u64, previous: u64, dropped: u64, lines: &'a [u8] },
}

impl<'a> Frame<'a> {
    pub(super) fn encode(&self) -> PeerMessage {
        let (kind, numbers, lines) = match *self {
            Self::Poll { round } => (0, [round, 0, 0], &[][..]),
            Self::Lines { round, previous, dropped, lines } => {
                (1, [round, previous, dropped], lines)
            }
        };
        let bytes = [DIRECT, &[kind], numbers.map(u64::to_le_bytes).as_flattened(), lines].concat();
        let checksum = coracle_crc::crc32c(&bytes);
        PeerMessage::Control(Payload::new(bytes, checksum))
    }

    /// `None` for any other message.
    pub(super) fn decode(message: &'a PeerMessage) -> Option<Self> {
        let PeerMessage::Control(payload) = message else { return None };
        let (kind, rest) = payload.bytes().strip_prefix(DIRECT)?.split_first()?;
        let (numbers, lines) = rest.split_at_checked(24)?;
        let [round, previous, dropped] =
            numbers.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        match kind {
            0 => Some(Self::Poll { round }),
            1 => Some(Self::Lines { round, previous, dropped, lines }),
            _ => None,
        }
    }
}
