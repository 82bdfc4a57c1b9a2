//! The Redis protocol. Each input is read as requests, as one large request, and as a reply.

use coracle_engine::Reply;
use coracle_engine::command::ReplyShape;
use coracle_net::resp::{
    Limits, Parsed, Protocol, ProtocolError, ReplyParser, RequestParser, RequestPart,
    RequestStream, Skipped, encode_in_chunks, encode_reply, encode_request, parse_reply,
    skip_reply,
};

use crate::seeds::{self, Call};
use crate::{arguments, pieces, slices, with_bounded_memory};

/// Limits that short inputs reach.
const TIGHT: Limits = Limits {
    args_max: 6,
    bulk_bytes_max: 20,
    inline_bytes_max: 60,
    command_bytes_max: 80,
    before_auth: true,
};

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let replies = [
        "*5\r\n+OK\r\n-ERR no\r\n:-7\r\n$-1\r\n*-1\r\n",
        "%2\r\n_\r\n,1.5\r\n#t\r\n~1\r\n=6\r\ntxt:ab\r\n",
        "|1\r\n(12345678901234567890\r\n!2\r\nno\r\n>1\r\n$0\r\n\r\n",
    ];
    let calls = seeds::episodes().flatten().map(|call| [call]);
    calls.flat_map(|it| [encoded(&it), seeds::inline(&it)]).chain(replies.map(Vec::from)).collect()
}

pub(crate) fn check(input: &[u8]) {
    let pieces = pieces(input);
    assert_eq!(requests(&[input], TIGHT), requests(&pieces, TIGHT));
    let whole = with_bounded_memory(input, 100, || requests(&[input], Limits::DEFAULT));
    assert_eq!(whole, requests(&pieces, Limits::DEFAULT));
    let calls = whole.0;
    let again = encoded(&calls);
    assert_eq!(requests(&[&again], Limits::DEFAULT), (calls.clone(), None));

    let large = large_request(&pieces);
    assert_eq!(large, large_request(&[input]));
    if let Ok(Some(call)) = &large {
        assert_eq!(Some(call), calls.first());
    }
    assert_eq!(large_request(&[&again]), Ok(calls.first().cloned()));

    for call in &calls {
        with_bounded_memory(input, 200, || arguments::check_decoding(&slices(call)));
    }
    check_reply(input, &pieces);
}

/// The commands of a connection, and the error that ends it.
pub(crate) fn requests(pieces: &[&[u8]], limits: Limits) -> (Vec<Call>, Option<ProtocolError>) {
    let mut parser = RequestParser::new(limits);
    let (mut input, mut ranges, mut calls) = (Vec::new(), Vec::new(), Vec::new());
    for piece in pieces {
        input.extend_from_slice(piece);
        loop {
            let consumed = match parser.parse(&input, &mut ranges) {
                Ok(Parsed::Complete { consumed }) => {
                    calls.push(ranges.drain(..).map(|range| input[range].to_vec()).collect());
                    consumed
                }
                Ok(Parsed::Quoted { consumed, args }) => {
                    calls.push(args);
                    consumed
                }
                Ok(Parsed::Empty { consumed }) => consumed,
                Ok(Parsed::Incomplete { .. }) => break,
                Err(error) => return (calls, Some(error)),
            };
            input.drain(..consumed);
        }
    }
    (calls, None)
}

fn large_request(pieces: &[&[u8]]) -> Result<Option<Call>, ProtocolError> {
    let (mut stream, mut input, mut call) = (RequestStream::default(), Vec::new(), Call::new());
    for piece in pieces {
        input.extend_from_slice(piece);
        while let Some((part, consumed)) = stream.parse(&input)? {
            match part {
                RequestPart::Length(_) => call.push(Vec::new()),
                RequestPart::Bytes(bytes) => call.last_mut().expect("it has begun").extend(bytes),
                RequestPart::End { is_last: true } => return Ok(Some(call)),
                _ => {}
            }
            input.drain(..consumed);
        }
    }
    Ok(None)
}

fn encoded(calls: &[Call]) -> Vec<u8> {
    let mut bytes = Vec::new();
    calls.iter().for_each(|call| encode_request(&slices(call), &mut bytes));
    bytes
}

fn check_reply(input: &[u8], pieces: &[&[u8]]) {
    let whole = with_bounded_memory(input, 100, || parse_reply(input));
    let (mut parser, mut end) = (ReplyParser::new(), 0);
    let in_pieces = pieces.iter().find_map(|piece| {
        end += piece.len();
        parser.parse_reply(&input[..end]).transpose()
    });
    let in_pieces = in_pieces.transpose();
    // A NaN is only equal to itself as text.
    assert!(whole == in_pieces || format!("{whole:?}") == format!("{in_pieces:?}"));
    let skipped = skip_reply(input);
    let Ok(Some((reply, len))) = whole else { return };
    assert!(matches!(skipped, Ok(Skipped::Complete { consumed, .. }) if consumed == len));
    check_encoding(&reply);
}

/// Whatever a reply holds, a client reads exactly one.
pub(crate) fn check_encoding(reply: &Reply) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut bytes = Vec::new();
        encode_reply(reply, protocol, &mut bytes);
        assert_eq!(encode_in_chunks(reply.clone(), &ReplyShape::Plain, protocol).concat(), bytes);
        assert_eq!(parse_reply(&bytes).map(|it| it.map(|it| it.1)), Ok(Some(bytes.len())));
    }
}
