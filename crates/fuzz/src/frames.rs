//! The frames between nodes. Each input is decoded as it is, and with its checksums repaired.

use coracle_engine::testing::{addr, map_of};
use coracle_engine::{Core, CoreConfig, Input, PeerMessage, Recovery};
use coracle_net::frame::{self, Decoder, FrameBuf, FrameError, Incoming};

use crate::node::{self, FIRST};
use crate::{pieces, with_bounded_memory};

// The layout that `coracle_net::frame` describes.
const KIND_AT: usize = 6;
const HEADER_LEN_AT: usize = 8;
const TAIL_LEN_AT: usize = 12;
const CHECKSUM_AT: usize = 28;
const FIXED_BYTES: usize = 32;
const REFUSAL: u8 = 2;
const MESSAGES: u8 = 3;

const GOLDEN: [&str; 2] = [
    include_str!("../../../net/tests/testdata/frames_v1.hex"),
    include_str!("../../../net/tests/testdata/handshake_v2.hex"),
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let digits = GOLDEN.iter().flat_map(|text| text.split_whitespace());
    let golden: Vec<_> = digits.map(|it| u8::from_str_radix(it, 16).expect("it is hex")).collect();
    let (mut frames, mut messages) = (decode(&[&golden]).0, node::messages());
    for frame in &frames {
        if let Incoming::Messages(more) = frame {
            messages.extend_from_slice(more);
        }
    }
    frames.extend(messages.into_iter().map(|message| Incoming::Messages(vec![message])));
    frames.push(Incoming::Messages(Vec::new()));
    frames.iter().map(encode).collect()
}

pub(crate) fn check(input: &[u8]) {
    check_stream(input);
    let mut repaired = input.to_vec();
    if repair(&mut repaired).is_none() {
        return;
    }
    // Twice, because a decoder uses its buffers again.
    let frames = check_stream(&repaired.repeat(2));
    let Some(frame) = frames.first() else { return };
    let encoded = encode(frame);
    assert_eq!(frames.get(1).map(encode).as_ref(), Some(&encoded));
    // A round trip turns the line ends in an error into spaces, and the next one can then read it
    // as a redirection. From then on nothing changes.
    let normal = round_trip(&encoded);
    assert_eq!(round_trip(&normal), normal);
    if let Incoming::Messages(messages) = frame {
        messages.iter().for_each(parse_payload);
    }
}

fn round_trip(encoded: &[u8]) -> Vec<u8> {
    let (frames, error) = decode(&[encoded]);
    assert_eq!((frames.len(), error), (1, None));
    encode(&frames[0])
}

fn check_stream(input: &[u8]) -> Vec<Incoming> {
    let whole = with_bounded_memory(input, 100, || decode(&[input]));
    let in_pieces = decode(&pieces(input));
    // A NaN in a reply is only equal to itself as bytes.
    assert!(
        whole.0 == in_pieces.0 || whole.0.iter().map(encode).eq(in_pieces.0.iter().map(encode))
    );
    // The error for a wrong magic shows as much of it as has arrived.
    let kind = |error: &Option<FrameError>| error.as_ref().map(std::mem::discriminant);
    assert_eq!(kind(&whole.1), kind(&in_pieces.1));
    whole.0
}

/// Some messages have a payload that only a core can parse.
fn parse_payload(message: &PeerMessage) {
    use PeerMessage::{BucketsHeld, Control, Digests, Signals, Times};
    if matches!(message, BucketsHeld(_) | Control(_) | Digests(_) | Signals(_) | Times(_)) {
        let map = map_of(3, 1, 4, 2);
        let mut core = Core::new(CoreConfig::new(FIRST, map.clone()), Recovery::new(map, FIRST));
        core.handle(Input::Peer { from: addr(2, 0), message: message.clone() });
    }
}

fn decode(pieces: &[&[u8]]) -> (Vec<Incoming>, Option<FrameError>) {
    let mut decoder = Decoder::new();
    pieces.iter().for_each(|piece| decoder.push(piece));
    (std::iter::from_fn(|| decoder.next().ok()?).collect(), decoder.next().err())
}

fn encode(incoming: &Incoming) -> Vec<u8> {
    let out = &mut FrameBuf::new();
    match incoming {
        Incoming::Hello(it) => frame::encode_hello(it, out),
        Incoming::Greeting(it) => frame::encode_greeting(it, out),
        Incoming::Challenge(it) => frame::encode_challenge(it, out),
        Incoming::Proof(it) => frame::encode_proof(it, out),
        Incoming::Layout(it) => frame::encode_layout(it, out),
        Incoming::Provenance(it) => frame::encode_provenance(it, out),
        Incoming::Admission => frame::encode_admission(out),
        Incoming::Handover => frame::encode_handover(out),
        Incoming::Refusal(it) => frame::encode_refusal(it.kind, &it.text, out),
        // A frame without messages exists only to carry a position of the log.
        Incoming::Messages(it) => {
            frame::encode_for(None, it.is_empty().into(), it, out).expect("a frame has held them");
        }
    }
    out.parts().iter().map(|part| part.bytes()).collect::<Vec<_>>().concat()
}

/// Makes one frame of the bytes. Its last payload takes the rest of them.
fn repair(frame: &mut [u8]) -> Option<()> {
    let (fixed, rest) = frame.split_at_mut_checked(FIXED_BYTES)?;
    let len = word(fixed, HEADER_LEN_AT)? as usize;
    let (header, tail) = rest.split_at_mut_checked(len.next_multiple_of(16))?;
    header[len..].fill(0);
    set_word(fixed, TAIL_LEN_AT, tail.len() as u32);
    let table = payload_table(fixed[KIND_AT], &mut header[..len]).unwrap_or_default();
    let (count, mut tail) = (table.len() / 8, &*tail);
    for (row, number) in table.chunks_mut(8).zip(1..) {
        let len = if number == count { tail.len() } else { word(row, 0)? as usize };
        let payload = tail.split_off(..len).unwrap_or_default();
        set_word(row, 0, len as u32);
        set_word(row, 4, coracle_crc::crc32c(payload));
    }
    let checksum = coracle_crc::crc32c_append(coracle_crc::crc32c(&fixed[..CHECKSUM_AT]), header);
    set_word(fixed, CHECKSUM_AT, checksum);
    Some(())
}

/// The length and checksum of each payload. A header ends with them, or with rkyv's relative
/// pointer to them and their count.
fn payload_table(kind: u8, header: &mut [u8]) -> Option<&mut [u8]> {
    let last = header.len().checked_sub(8)?;
    let (offset, count) = match kind {
        REFUSAL => (0, 1),
        MESSAGES => (word(header, last)?.cast_signed(), word(header, last + 4)?),
        _ => return None,
    };
    header.get_mut(last.checked_add_signed(offset as isize)?..)?.get_mut(..8 * count as usize)
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn set_word(bytes: &mut [u8], at: usize, word: u32) {
    bytes[at..at + 4].copy_from_slice(&word.to_le_bytes());
}
