//! The frame decoder: turns received bytes into handshake frames and messages.

use std::collections::VecDeque;

use coracle_engine::{CoreId, PeerMessage};
use rkyv::rancor::Failure;
use rkyv::util::AlignedVec;

use super::fixed::{FIXED_BYTES, Fixed, Kind, check_len, check_magic, read_fixed};
use super::hello::{read_greeting, read_hello, read_layout, read_provenance, read_refusal_kind};
use super::read::read_messages;
use super::tail::{KEPT_BYTES_MAX, Tail, expect_checksum, take};
use super::wire::{
    ArchivedGreetingV2, ArchivedHelloV1, ArchivedLayoutV2, ArchivedMessagesV1,
    ArchivedProvenanceV4, ArchivedRefusalV1,
};
use super::{Challenge, FrameError, Greeting, Hello, Proof, REFUSAL_BYTES_MAX, Refusal};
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
    /// The bytes received so far of a fixed header that comes in pieces.
    start: Vec<u8>,
    /// The rkyv header of the frame that is arriving; aligned as rkyv wants it.
    header: AlignedVec,
    tail: Tail,
    // These only add to other frames, and most readers of a link have no use for them.
    evidence: Option<Evidence>,
    timeline: Option<Timeline>,
    durable_lsn: u64,
}

/// Which part of a frame comes next.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Fixed,
    Header(Fixed),
    Tail(Fixed),
}

const WRONG_LENGTH: FrameError = FrameError::BadHeader("wrong length of a frame of the handshake");

impl Decoder {
    /// A decoder at the beginning of a link.
    pub fn new() -> Self {
        Self {
            stage: Stage::Fixed,
            ready: VecDeque::new(),
            sibling: None,
            failed: None,
            start: Vec::new(),
            header: AlignedVec::new(),
            tail: Tail::default(),
            evidence: None,
            timeline: None,
            durable_lsn: 0,
        }
    }

    /// Feeds received bytes to the decoder. Complete frames are queued for [`Decoder::next`]; call
    /// that until it returns `None` before pushing more, to keep the queue bounded.
    pub fn push(&mut self, mut input: &[u8]) {
        while self.failed.is_none() && !input.is_empty() {
            if let Err(error) = self.advance(&mut input) {
                self.failed = Some(error);
            }
        }
    }

    /// The next frame; `None` if more bytes are needed. An error is returned after all frames
    /// before it, and then on every call.
    #[expect(clippy::should_implement_trait, reason = "an iterator would promise to end")]
    #[inline]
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

    /// Takes bytes from the front of `input`, until the frame or the input ends.
    fn advance(&mut self, input: &mut &[u8]) -> Result<(), FrameError> {
        let is_complete = match self.stage {
            Stage::Fixed => match self.take_fixed(input)? {
                Some(fixed) => self.take_header(fixed, input)?,
                None => false,
            },
            Stage::Header(fixed) => self.take_header(fixed, input)?,
            // The header is read again only once, however many pieces the tail has.
            Stage::Tail(fixed) => self.tail.fill(input)? && self.read_frame(fixed, None)?,
        };
        if is_complete {
            self.stage = Stage::Fixed;
            self.header.clear();
            if self.header.capacity() > KEPT_BYTES_MAX {
                self.header = AlignedVec::new();
            }
        }
        Ok(())
    }

    /// Returns the fixed header once it is complete.
    fn take_fixed(&mut self, input: &mut &[u8]) -> Result<Option<Fixed>, FrameError> {
        let mut bytes = take(input, FIXED_BYTES - self.start.len());
        if bytes.len() < FIXED_BYTES {
            self.start.extend_from_slice(bytes);
            bytes = &self.start;
        }
        let Some(bytes) = bytes.first_chunk() else { return check_magic(bytes).map(|()| None) };
        let fixed = read_fixed(bytes)?;
        self.start.clear();
        Ok(Some(fixed))
    }

    /// Takes the rkyv header and what follows it. Returns whether the frame is complete.
    fn take_header(&mut self, fixed: Fixed, input: &mut &[u8]) -> Result<bool, FrameError> {
        let missing = fixed.padded_bytes().saturating_sub(self.header.len());
        self.header.extend_from_slice(take(input, missing));
        if self.header.len() < fixed.padded_bytes() {
            self.stage = Stage::Header(fixed);
            return Ok(false);
        }
        let checksum = coracle_crc::crc32c_append(fixed.own_checksum, &self.header);
        expect_checksum("frame header", checksum, fixed.checksum)?;
        let padding = self.header.get(fixed.header_bytes..).unwrap_or_default();
        if padding.iter().any(|&b| b != 0) {
            return Err(FrameError::BadHeader("padding is not zero"));
        }
        let is_complete = self.read_frame(fixed, Some(input))?;
        if !is_complete {
            self.stage = Stage::Tail(fixed);
        }
        Ok(is_complete)
    }

    /// Validates the header, whose checksum is right, and queues the frame if its tail is complete.
    /// Returns whether it is. The tail begins in `input`; without that, it has been taken.
    fn read_frame(&mut self, fixed: Fixed, input: Option<&mut &[u8]>) -> Result<bool, FrameError> {
        let header = self.header.get(..fixed.header_bytes).unwrap_or_default();
        let take_tail = |tail: &mut Tail, blobs| match input {
            Some(input) => tail.begin(blobs, fixed.tail_bytes).and_then(|()| tail.fill(input)),
            None => Ok(true),
        };
        match fixed.kind {
            Kind::Messages => {
                // `low` makes the same checks, and keeps no table for shared pointers.
                let wire =
                    rkyv::api::low::access::<ArchivedMessagesV1, _>(header).map_err(invalid)?;
                self.durable_lsn = self.durable_lsn.max(fixed.lsn);
                if !take_tail(&mut self.tail, &wire.blobs)? {
                    return Ok(false);
                }
                let messages = read_messages(wire, self.tail.payloads.drain(..))?;
                self.ready.push_back((Incoming::Messages(messages), fixed.sibling));
            }
            Kind::Refusal => {
                let wire = rkyv::access::<ArchivedRefusalV1, _>(header).map_err(invalid)?;
                check_len("refusal", wire.text.len_bytes.to_native() as usize, REFUSAL_BYTES_MAX)?;
                if !take_tail(&mut self.tail, std::slice::from_ref(&wire.text))? {
                    return Ok(false);
                }
                let text = self.tail.payloads.pop();
                let text = String::from_utf8_lossy(text.as_ref().map_or(&[], |it| it.bytes()));
                let kind = read_refusal_kind(wire.kind.to_native());
                let refusal = Refusal { kind, text: text.into_owned() };
                self.ready.push_back((Incoming::Refusal(refusal), None));
            }
            kind => {
                take_tail(&mut self.tail, &[])?;
                match kind {
                    Kind::Evidence => {
                        self.evidence = Some(Evidence::decode(header).ok_or(WRONG_LENGTH)?);
                    }
                    Kind::Timeline => {
                        self.timeline = Some(Timeline::decode(header).ok_or(WRONG_LENGTH)?);
                    }
                    _ => self.ready.push_back((read_greetings(kind, header)?, None)),
                }
            }
        }
        Ok(true)
    }
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new()
    }
}

/// Makes a frame of a header that no tail follows.
#[cold]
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

#[cfg(test)]
mod tests {
    use coracle_engine::command::Access;
    use coracle_engine::{Forward, SlotId, WallMillis};
    use coracle_raft::Payload;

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
            let forward =
                Forward { id: 1, at, slot, access: Access::Write, is_whole: false, payload };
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
                let capacity = decoder.tail.open.capacity();
                assert!(capacity <= 2 * pushed, "{capacity} for {pushed} of {len}");
            }
            assert_eq!(decoder.next(), Ok(Some(Incoming::Messages(vec![message]))));
            assert!(decoder.tail.open.capacity() <= KEPT_BYTES_MAX, "{len}");
        }
    }
}
