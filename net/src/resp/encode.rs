//! RESP encoding of replies and requests.

use coracle_engine::Reply;
use coracle_engine::command::{ReplyShape, format_double};

use super::Protocol;
use super::number::{push_head, push_integer};

/// Appends `reply` to `out`.
#[inline]
pub fn encode_reply(reply: &Reply, protocol: Protocol, out: &mut Vec<u8>) {
    // The replies of most commands do not pay for the registers and the stack of all others.
    match reply {
        Reply::Status("OK") => out.extend_from_slice(b"+OK\r\n"),
        Reply::Value(slice) => encode_bulk(slice.bytes(), out),
        _ => encode_any(reply, protocol, out),
    }
}

fn encode_any(reply: &Reply, protocol: Protocol, out: &mut Vec<u8>) {
    let resp3 = protocol == Protocol::Resp3;
    match reply {
        Reply::Status("QUEUED") => out.extend_from_slice(b"+QUEUED\r\n"),
        Reply::Status(text) => push_line(b'+', text, out),
        Reply::OwnedStatus(text) => push_line(b'+', text, out),
        Reply::Error(text) => push_line(b'-', text, out),
        Reply::Integer(value) => {
            out.push(b':');
            push_integer(*value, out);
            out.extend_from_slice(b"\r\n");
        }
        Reply::Bulk(bytes) => encode_bulk(bytes, out),
        Reply::Value(slice) => encode_bulk(slice.bytes(), out),
        Reply::Null => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
        Reply::Array(items) => {
            push_head(b'*', items.len(), out);
            push_all(items, protocol, out);
        }
        Reply::Set(items) => {
            push_head(if resp3 { b'~' } else { b'*' }, items.len(), out);
            push_all(items, protocol, out);
        }
        Reply::Map(pairs) => {
            if resp3 {
                push_head(b'%', pairs.len(), out);
            } else {
                push_head(b'*', 2 * pairs.len(), out);
            }
            for (key, value) in pairs {
                encode_reply(key, protocol, out);
                encode_reply(value, protocol, out);
            }
        }
        Reply::Double(value) => {
            let text = format_double(*value);
            if resp3 {
                push_line(b',', &text, out);
            } else {
                encode_bulk(text.as_bytes(), out);
            }
        }
        Reply::Boolean(value) => out.extend_from_slice(match (resp3, value) {
            (true, true) => b"#t\r\n",
            (true, false) => b"#f\r\n",
            (false, true) => b":1\r\n",
            (false, false) => b":0\r\n",
        }),
        Reply::Verbatim(text) => {
            if resp3 {
                push_head(b'=', text.len() + 4, out);
                out.extend_from_slice(b"txt:");
                out.extend_from_slice(text.as_bytes());
                out.extend_from_slice(b"\r\n");
            } else {
                encode_bulk(text.as_bytes(), out);
            }
        }
    }
}

/// Appends the reply of a command with this shape. For RESP2 it must have passed
/// [`ReplyShape::flatten`].
#[inline]
pub fn encode_shaped(reply: &Reply, shape: &ReplyShape, protocol: Protocol, out: &mut Vec<u8>) {
    match reply {
        Reply::Null if shape.has_null_list() => encode_no_list(protocol, out),
        Reply::Array(items) if *shape != ReplyShape::Plain => {
            push_shaped(items, shape, protocol, out);
        }
        _ => encode_reply(reply, protocol, out),
    }
}

#[inline(never)]
fn push_shaped(items: &[Reply], shape: &ReplyShape, protocol: Protocol, out: &mut Vec<u8>) {
    push_head(b'*', items.len(), out);
    for (position, item) in items.iter().enumerate() {
        encode_shaped(item, shape.of_element(position, items.len()), protocol, out);
    }
}

/// Appends a null array. In RESP2 [`Reply::Null`] is a null bulk string, which some clients refuse
/// as the reply to `EXEC`.
pub fn encode_no_list(protocol: Protocol, out: &mut Vec<u8>) {
    out.extend_from_slice(match protocol {
        Protocol::Resp2 => b"*-1\r\n",
        Protocol::Resp3 => b"_\r\n",
    });
}

/// Appends a command as an array of bulk strings, the form every server understands.
pub fn encode_request(args: &[&[u8]], out: &mut Vec<u8>) {
    push_head(b'*', args.len(), out);
    for arg in args {
        encode_bulk(arg, out);
    }
}

/// Appends the beginning of a message that no command has asked for; `len` elements must follow.
pub fn encode_push_head(len: usize, protocol: Protocol, out: &mut Vec<u8>) {
    push_head(if protocol == Protocol::Resp3 { b'>' } else { b'*' }, len, out);
}

/// Appends each of `messages`, which are arrays, in the same way.
pub fn encode_pushes(messages: &[Reply], protocol: Protocol, out: &mut Vec<u8>) {
    for message in messages {
        if let Reply::Array(items) = message {
            encode_push_head(items.len(), protocol, out);
            push_all(items, protocol, out);
        }
    }
}

fn push_all(items: &[Reply], protocol: Protocol, out: &mut Vec<u8>) {
    for item in items {
        encode_reply(item, protocol, out);
    }
}

/// Appends a bulk string.
pub fn encode_bulk(bytes: &[u8], out: &mut Vec<u8>) {
    const FRAMING_BYTES: usize = 1 + 20 + 2 + 2;
    out.reserve(bytes.len() + FRAMING_BYTES);
    push_head(b'$', bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// A line end inside the text would let it forge replies; it becomes spaces, as in Redis.
fn push_line(prefix: u8, text: &str, out: &mut Vec<u8>) {
    out.push(prefix);
    let from = out.len();
    out.extend_from_slice(text.as_bytes());
    for byte in out.iter_mut().skip(from).filter(|b| matches!(b, b'\r' | b'\n')) {
        *byte = b' ';
    }
    out.extend_from_slice(b"\r\n");
}
