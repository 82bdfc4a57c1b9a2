//! The frame decoder: turns received bytes into handshake frames and messages.

use std::collections::VecDeque;
use std::sync::Arc;

use coracle_engine::{CoreId, PeerMessage};
use coracle_raft::Payload;
use rkyv::rancor::Failure;
use rkyv::util::AlignedVec;

use super::fixed::{FIXED_BYTES, Fixed, Kind, check_len, check_magic, read_fixed};
use super::hello::{read_greeting, read_hello, read_layout, read_provenance, read_refusal_kind};
use super::read::read_messages;
use super::wire::{ArchivedHelloV1, ArchivedMessagesV1, ArchivedRefusalV1, BlobV1, MessagesV1};
use super::wire_handshake::{ArchivedGreetingV2, ArchivedLayoutV2, ArchivedProvenanceV4};
use super::{
    Challenge, FrameError, Greeting, Hello, Proof, REFUSAL_BYTES_MAX, Refusal, RefusalKind,
};
use crate::layout::Layout;
use crate::provenance::Provenance;
use crate::rollback::{Evidence, Timeline};

/// A received frame.
#[derive(Clone, Debug, PartialEq)]
pub enum Incoming {
    /// The dialling core identifies itself.
    Hello(Hello),
    /// The dialled core identifies itself.
    Greeting(Greeting),
    /// The peer's authentication challenge.
    Challenge(Challenge),
    /// The peer's response to our challenge.
    Proof(Proof),
    /// The peer's view of the cluster layout.
    Layout(Layout),
    /// The peer's cluster id, and the start that its configuration lists for us.
    Provenance(Provenance),
    /// The peer accepts our messages.
    Admission,
    /// In a handshake: this link replaces one that is open. After messages: the other link has the
    /// next ones.
    Handover,
    /// The peer refuses the link, with a reason.
    Refusal(Refusal),
    /// Messages in the order they were sent.
    Messages(Vec<PeerMessage>),
}

/// Incremental frame decoder for one link. Accepts bytes in pieces of any size.
///
/// A payload that lies within one received piece is copied once. One that spans pieces is first
/// collected in a buffer that grows as bytes arrive, whatever length was declared. A frame is
/// validated completely (checksums, rkyv's checks, then its structure) before any of it is
/// returned.
#[derive(Debug)]
pub struct Decoder {
    stage: Stage,
    /// Each with its [`Decoder::sibling`].
    ready: VecDeque<(Incoming, Option<CoreId>)>,
    sibling: Option<CoreId>,
    failed: Option<FrameError>,
    /// The rkyv header that is arriving; aligned as rkyv wants it.
    header: AlignedVec,
    /// The tables of the frame whose tail is arriving.
    wire: MessagesV1,
    /// Pieces of the tail that are complete.
    blobs: Vec<Arc<[u8]>>,
    /// The bytes received so far of the next blob.
    open: Vec<u8>,
    // `Incoming` is exhaustive, so later kinds of frames are kept beside it.
    evidence: Option<Evidence>,
    timeline: Option<Timeline>,
    durable_lsn: u64,
}

/// Which part of a frame comes next.
#[derive(Debug)]
enum Stage {
    Fixed { bytes: [u8; FIXED_BYTES], filled: usize },
    Header(Fixed),
    Tail { kind: TailKind, checksum: u32 },
}

#[derive(Clone, Copy, Debug)]
enum TailKind {
    Refusal(RefusalKind),
    Messages(Option<CoreId>),
}

/// Buffers larger than this are not reused.
const KEPT_BYTES_MAX: usize = 64 * 1024;

const WRONG_LENGTH: FrameError = FrameError::BadHeader("wrong length of a frame of the handshake");

impl Decoder {
    /// A decoder at the beginning of a link.
    pub fn new() -> Self {
        Self {
            stage: Stage::START,
            ready: VecDeque::new(),
            sibling: None,
            failed: None,
            header: AlignedVec::new(),
            wire: MessagesV1::default(),
            blobs: Vec::new(),
            open: Vec::new(),
            evidence: None,
            timeline: None,
            durable_lsn: 0,
        }
    }

    /// Feeds received bytes to the decoder. Complete frames are queued for [`Decoder::next`]; call
    /// that until it returns `None` before pushing more, to keep the queue bounded.
    pub fn push(&mut self, mut input: &[u8]) {
        while self.failed.is_none() {
            match self.advance(&mut input) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => self.failed = Some(error),
            }
        }
    }

    /// The next frame; `None` if more bytes are needed. An error is returned after all frames
    /// before it, and then on every call.
    #[expect(clippy::should_implement_trait, reason = "an iterator would promise to end")]
    pub fn next(&mut self) -> Result<Option<Incoming>, FrameError> {
        match (self.ready.pop_front(), &self.failed) {
            (Some((frame, sibling)), _) => {
                self.sibling = sibling;
                Ok(Some(frame))
            }
            (None, Some(error)) => Err(error.clone()),
            (None, None) => Ok(None),
        }
    }

    /// The core that the messages which [`Decoder::next`] has returned are to be passed on to.
    pub const fn sibling(&self) -> Option<CoreId> {
        self.sibling
    }

    /// The evidence that has come ahead of a greeting.
    pub const fn take_evidence(&mut self) -> Option<Evidence> {
        self.evidence.take()
    }

    /// The timeline that has come ahead of a layout.
    pub const fn take_timeline(&mut self) -> Option<Timeline> {
        self.timeline.take()
    }

    /// How far the sender has said that its log is durable; 0 if it has not.
    pub const fn durable_lsn(&self) -> u64 {
        self.durable_lsn
    }

    /// Takes what the current stage can use from the front of `input`; whether it got to the next
    /// stage.
    fn advance(&mut self, input: &mut &[u8]) -> Result<bool, FrameError> {
        match &mut self.stage {
            Stage::Fixed { bytes, filled } => {
                let piece = take(input, FIXED_BYTES - *filled);
                for (target, byte) in bytes.iter_mut().skip(*filled).zip(piece) {
                    *target = *byte;
                }
                *filled += piece.len();
                if *filled < FIXED_BYTES {
                    check_magic(bytes.get(..*filled).unwrap_or_default())?;
                    return Ok(false);
                }
                self.stage = Stage::Header(read_fixed(bytes)?);
                self.header.clear();
                Ok(true)
            }
            Stage::Header(fixed) => {
                let fixed = *fixed;
                let missing = fixed.padded_bytes().saturating_sub(self.header.len());
                self.header.extend_from_slice(take(input, missing));
                if self.header.len() < fixed.padded_bytes() {
                    return Ok(false);
                }
                self.stage = self.read_header(fixed)?;
                if self.header.capacity() > KEPT_BYTES_MAX {
                    self.header = AlignedVec::new();
                }
                Ok(true)
            }
            Stage::Tail { kind, checksum } => {
                while let Some(&blob) = self.wire.blobs.get(self.blobs.len()) {
                    let len = blob.len_bytes as usize;
                    let piece = take(input, len.saturating_sub(self.open.len()));
                    *checksum = coracle_crc::crc32c_append(*checksum, piece);
                    if piece.len() < len {
                        self.open.extend_from_slice(piece);
                        if self.open.len() < len {
                            return Ok(false);
                        }
                    }
                    expect_checksum("payload", *checksum, blob.checksum)?;
                    *checksum = 0;
                    if piece.len() == len {
                        self.blobs.push(piece.into());
                        continue;
                    }
                    self.blobs.push(self.open.as_slice().into());
                    self.open.clear();
                    if self.open.capacity() > KEPT_BYTES_MAX {
                        self.open = Vec::new();
                    }
                }
                let kind = *kind;
                self.stage = Stage::START;
                let frame = self.read_tail(kind)?;
                let sibling = if let TailKind::Messages(sibling) = kind { sibling } else { None };
                self.ready.push_back((frame, sibling));
                Ok(true)
            }
        }
    }

    /// Validates a complete header. Returns the next stage.
    fn read_header(&mut self, fixed: Fixed) -> Result<Stage, FrameError> {
        let checksum = coracle_crc::crc32c_append(fixed.own_checksum, &self.header);
        expect_checksum("frame header", checksum, fixed.checksum)?;
        let (header, padding) =
            self.header.split_at_checked(fixed.header_bytes).unwrap_or_default();
        if padding.iter().any(|&b| b != 0) {
            return Err(FrameError::BadHeader("padding is not zero"));
        }
        self.blobs.clear();
        let kind = match fixed.kind {
            Kind::Refusal => {
                let wire = rkyv::access::<ArchivedRefusalV1, _>(header).map_err(invalid)?;
                let text = BlobV1 {
                    len_bytes: wire.text.len_bytes.to_native(),
                    checksum: wire.text.checksum.to_native(),
                };
                check_len("refusal", text.len_bytes as usize, REFUSAL_BYTES_MAX)?;
                self.wire.clear();
                self.wire.blobs.push(text);
                TailKind::Refusal(read_refusal_kind(wire.kind.to_native()))
            }
            Kind::Messages => {
                let wire = rkyv::access::<ArchivedMessagesV1, _>(header).map_err(invalid)?;
                self.wire.copy_from(wire);
                self.durable_lsn = self.durable_lsn.max(fixed.lsn);
                TailKind::Messages(fixed.sibling)
            }
            kind => {
                expect_tail(0, fixed.tail_bytes)?;
                match kind {
                    Kind::Evidence => {
                        self.evidence = Some(Evidence::decode(header).ok_or(WRONG_LENGTH)?);
                    }
                    Kind::Timeline => {
                        self.timeline = Some(Timeline::decode(header).ok_or(WRONG_LENGTH)?);
                    }
                    _ => self.ready.push_back((read_greetings(kind, header)?, None)),
                }
                return Ok(Stage::START);
            }
        };
        let total = self.wire.blobs.iter().map(|blob| u64::from(blob.len_bytes)).sum();
        expect_tail(total, fixed.tail_bytes)?;
        Ok(Stage::Tail { kind, checksum: 0 })
    }

    /// Makes a frame of the header's tables and the complete tail.
    fn read_tail(&mut self, kind: TailKind) -> Result<Incoming, FrameError> {
        let mut blobs = self.blobs.drain(..);
        match kind {
            TailKind::Refusal(kind) => {
                let text = blobs.next().unwrap_or_default();
                let text = String::from_utf8_lossy(&text).into_owned();
                Ok(Incoming::Refusal(Refusal { kind, text }))
            }
            TailKind::Messages(_) => {
                let payloads = blobs
                    .zip(&self.wire.blobs)
                    .map(|(bytes, blob)| Payload::new(bytes, blob.checksum));
                read_messages(&self.wire, payloads).map(Incoming::Messages)
            }
        }
    }
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new()
    }
}

impl Stage {
    const START: Self = Self::Fixed { bytes: [0; FIXED_BYTES], filled: 0 };
}

/// Makes a frame of a header that no tail follows.
fn read_greetings(kind: Kind, header: &[u8]) -> Result<Incoming, FrameError> {
    let wrong_length = |_| WRONG_LENGTH;
    Ok(match kind {
        Kind::Hello => {
            let wire = rkyv::access::<ArchivedHelloV1, _>(header).map_err(invalid)?;
            Incoming::Hello(read_hello(wire)?)
        }
        Kind::Greeting => {
            let wire = rkyv::access::<ArchivedGreetingV2, _>(header).map_err(invalid)?;
            Incoming::Greeting(read_greeting(wire)?)
        }
        Kind::Layout => {
            let wire = rkyv::access::<ArchivedLayoutV2, _>(header).map_err(invalid)?;
            Incoming::Layout(read_layout(wire)?)
        }
        Kind::Provenance => {
            let wire = rkyv::access::<ArchivedProvenanceV4, _>(header).map_err(invalid)?;
            Incoming::Provenance(read_provenance(wire))
        }
        Kind::Challenge => Incoming::Challenge(header.try_into().map_err(wrong_length)?),
        Kind::Proof => Incoming::Proof(header.try_into().map_err(wrong_length)?),
        Kind::Admission => {
            let [] = <[u8; 0]>::try_from(header).map_err(wrong_length)?;
            Incoming::Admission
        }
        Kind::Handover => {
            let [] = <[u8; 0]>::try_from(header).map_err(wrong_length)?;
            Incoming::Handover
        }
        Kind::Refusal | Kind::Messages | Kind::Evidence | Kind::Timeline => {
            return Err(FrameError::BadHeader("a frame that does not stand alone"));
        }
    })
}

const fn invalid(_: Failure) -> FrameError {
    FrameError::BadHeader("refused by rkyv")
}

/// Splits off at most `len` bytes from the front.
fn take<'a>(input: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (piece, rest) = input.split_at_checked(len).unwrap_or((input, &[]));
    *input = rest;
    piece
}

fn expect_tail(declared: u64, tail_bytes: usize) -> Result<(), FrameError> {
    if declared == tail_bytes as u64 {
        Ok(())
    } else {
        Err(FrameError::BadHeader("lengths of the payloads are not the length of the tail"))
    }
}

fn expect_checksum(what: &'static str, got: u32, expected: u32) -> Result<(), FrameError> {
    if got == expected { Ok(()) } else { Err(FrameError::BadChecksum { what, got, expected }) }
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::Access;
    use coracle_engine::{Forward, SlotId, WallMillis};

    use super::*;
    use crate::frame::{FrameBuf, encode};

    /// The buffer of a payload that arrives in pieces grows with them, whatever length was
    /// declared, and is not kept when it was large.
    #[test]
    fn payloads_grow_with_their_bytes() {
        for len in [40_000, 100_001, 8 << 20] {
            let bytes = vec![7; len];
            let payload = Payload::new(bytes.as_slice(), coracle_crc::crc32c(&bytes));
            let (at, slot) = (WallMillis(1), SlotId::of_key(b"key"));
            let forward = Forward { id: 1, at, slot, access: Access::Write, payload };
            let message = PeerMessage::Forward(forward);
            let mut frame = FrameBuf::new();
            encode(std::slice::from_ref(&message), &mut frame).expect("it is not too long");
            let wire = frame.take_parts().map(|part| part.bytes().to_vec()).collect::<Vec<_>>();
            let wire = wire.concat();
            let mut decoder = Decoder::new();
            let mut pushed = 0;
            for piece in wire.chunks(16 * 1024) {
                decoder.push(piece);
                pushed += piece.len();
                let capacity = decoder.open.capacity();
                assert!(capacity <= 2 * pushed, "{capacity} for {pushed} of {len}");
            }
            assert_eq!(decoder.next(), Ok(Some(Incoming::Messages(vec![message]))));
            assert!(decoder.open.capacity() <= KEPT_BYTES_MAX, "{len}");
        }
    }
}
