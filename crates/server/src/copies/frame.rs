//! The two messages of the lease. A frame is [`PREFIX`], its kind, and little-endian numbers.

use coracle_engine::PeerMessage;
use coracle_raft::Payload;

use super::lease::{Answer, Ask, Report, Versions};
use super::pause::WIRE_BYTES;

/// Like the frames of `MONITOR`, these take the way of the broadcast, but belong to no stream.
const PREFIX: &[u8] = &[0xFF, 0x83];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    Ask(Ask),
    /// With the sender's pause.
    Answer(Answer, [u8; WIRE_BYTES]),
}

impl Frame {
    pub(super) fn encode(&self) -> PeerMessage {
        let (kind, head, Report { used, settled }, tail) = match self {
            Self::Ask(it) => (0, [it.asked_ms, it.lease_ms], it.report, &[][..]),
            Self::Answer(it, pause) => {
                (1, [it.asked_ms, it.is_grant.into()], it.report, &pause[..])
            }
        };
        let numbers = head.into_iter().chain(used.0).chain(settled.0);
        let numbers: Vec<_> = numbers.flat_map(u64::to_le_bytes).collect();
        let bytes = [PREFIX, &[kind], &numbers, tail].concat();
        let checksum = coracle_crc::crc32c(&bytes);
        PeerMessage::Control(Payload::new(bytes, checksum))
    }

    /// `None` for any other message.
    pub(super) fn decode(message: &PeerMessage) -> Option<Self> {
        let PeerMessage::Control(payload) = message else { return None };
        let (kind, mut rest) = payload.bytes().strip_prefix(PREFIX)?.split_first()?;
        let [asked_ms, second] = take_numbers(&mut rest)?;
        let (used, settled) = (take_numbers(&mut rest)?, take_numbers(&mut rest)?);
        let report = Report { used: Versions(used), settled: Versions(settled) };
        match kind {
            0 => Some(Self::Ask(Ask { asked_ms, lease_ms: second, report })),
            1 => {
                let answer = Answer { asked_ms, is_grant: second != 0, report };
                Some(Self::Answer(answer, *rest.first_chunk()?))
            }
            _ => None,
        }
    }
}

fn take_numbers<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let numbers = bytes.split_off(..8 * N)?;
    Some(numbers.as_chunks().0.first_chunk()?.map(u64::from_le_bytes))
}
