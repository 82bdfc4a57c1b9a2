//! Request encoding: RESP templates that are prepared once and patched per request.
//!
//! A large value is never copied: its constant part is one shared allocation that every request
//! refers to, and only its stamp (which key, which write) is made for each.

use std::sync::Arc;

use coracle_engine::SlotId;
use coracle_net::resp;
use coracle_ring::Chunk;

use crate::collections::CollectionEncoder;
use crate::options::{Command, Options};
use crate::session::Once;
use crate::stamp::{STAMP_BYTES, stamp};

/// Values from this size on are sent from the shared allocation; below it a copy costs less than
/// one more part of a gathered send.
const SHARE_BYTES_MIN: usize = 1024;

/// Digits of the largest key number, 10^12.
const DIGITS_MAX: usize = 13;

/// Whether a request reads or writes its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Read,
    Write,
}

/// One request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) key: u64,
    /// For a write, its sequence number. For a read, the lowest sequence number that it may find.
    pub(crate) sequence: u64,
    pub(crate) intended_ns: u64,
    /// When it was sent; before that, when it was made or began to wait for a free key.
    pub(crate) sent_ns: u64,
    pub(crate) op: Op,
    /// In the preload, which of its key's requests this is.
    pub(crate) fill: Option<u32>,
    /// Number of redirections and retries so far.
    pub(crate) redirects: u8,
    /// The connection it was sent on; before that, 0.
    pub(crate) conn: u32,
}

/// Encodes requests from templates.
#[derive(Debug)]
pub(crate) struct Encoder {
    read: Template,
    write: Template,
    /// The start of `KV.ONCE`, up to its key.
    once: Template,
    /// A whole key with room for the digits.
    key: Vec<u8>,
    digits: std::ops::Range<usize>,
    /// What follows the stamp of a write, including the final line end.
    filler: Arc<[u8]>,
    stamped: bool,
    /// Takes the place of the templates in a load on collections.
    collections: Option<CollectionEncoder>,
}

#[derive(Debug)]
struct Template {
    bytes: Vec<u8>,
    key_at: usize,
}

/// The bytes that wait for one connection's next send, and buffers to build them in.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    chunks: Vec<Chunk>,
    open: Vec<u8>,
    bytes: usize,
}

/// Buffer pool: empty buffers from finished sends. Bounded by what was in flight at once.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    buffers: Vec<Vec<u8>>,
    lists: Vec<Vec<Chunk>>,
}

impl Encoder {
    pub(crate) fn new(options: &Options) -> Self {
        let digits = DIGITS_MAX.min(decimal_digits(options.keys.saturating_sub(1)));
        let mut key = options.key_prefix.clone().into_bytes();
        let digits = key.len()..key.len() + digits;
        key.resize(digits.end, b'0');
        key.extend_from_slice(options.command.key_suffix().as_bytes());

        let value = filler(options.value_size);
        let args: &[&[u8]] = match options.command {
            Command::Append => &[b"APPEND", &key, &value],
            Command::Incr => &[b"INCR", &key],
            Command::Eval => &[b"EVAL", b"return redis.call('INCR', KEYS[1])", b"1", &key],
            // The only writes of a run of reads are those of its preload.
            _ => &[b"SET", &key, &value],
        };
        let read = Template::new(&[b"GET", &key]);
        let mut write = Template::new(args);
        let mut tail = Vec::new();
        let mut stamped = false;
        if args.len() == 3 {
            stamped = value.len() >= STAMP_BYTES;
            let value_at = write.bytes.len() - 2 - value.len();
            tail = write.bytes.split_off(value_at + if stamped { STAMP_BYTES } else { 0 });
            write.bytes.truncate(value_at);
        }
        let mut once = Template::new(&[b"KV.ONCE", &key]);
        if options.sessions {
            // Both are one request, which begins with the count of all its arguments.
            once.replace_count(format!("*{}\r\n", args.len() + 5).as_bytes());
            write.replace_count(b"");
        }
        let filler = Arc::from(tail);
        let collections = CollectionEncoder::new(options);
        Self { read, write, once, key, digits, filler, stamped, collections }
    }

    /// Appends a request. `once` is its place in the connection's session, if that has one.
    pub(crate) fn encode(
        &mut self,
        request: &Request,
        once: Option<Once>,
        out: &mut Outgoing,
        pool: &mut Pool,
    ) {
        self.set_key(request.key);
        match (&mut self.collections, request.op) {
            (Some(collections), _) => collections.encode(&self.key, request, once, out, pool),
            (None, Op::Read) => self.read(out),
            (None, Op::Write) => {
                once.into_iter().for_each(|once| self.once(once, out));
                self.write(request.key, request.sequence, out, pool);
            }
        }
    }

    /// Chooses the key of the following calls.
    pub(crate) fn set_key(&mut self, number: u64) {
        fill_digits(&mut self.key[self.digits.clone()], number);
    }

    /// The chosen key.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// The slot of the chosen key.
    pub(crate) fn slot(&self) -> SlotId {
        SlotId::of_key(&self.key)
    }

    /// Appends a read of the chosen key.
    fn read(&self, out: &mut Outgoing) {
        out.copy(&self.read, &self.key);
    }

    /// The value of a write: what [`Self::write`] sends, with the stamp.
    pub(crate) fn value(&self, number: u64, sequence: u64) -> Vec<u8> {
        // The line end belongs to the protocol.
        let filler = self.filler.strip_suffix(b"\r\n").unwrap_or_default();
        let mut value = Vec::with_capacity(STAMP_BYTES + filler.len());
        if self.stamped {
            value.extend_from_slice(&stamp(number, sequence));
        }
        value.extend_from_slice(filler);
        value
    }

    /// Appends the `KV.ONCE` prefix of a write under `--sessions`.
    fn once(&self, once: Once, out: &mut Outgoing) {
        out.copy(&self.once, &self.key);
        for number in [once.client, once.number, once.acknowledged] {
            out.append_number(number);
        }
    }

    /// Appends a write of the chosen key, whose number is repeated in the value.
    fn write(&self, number: u64, sequence: u64, out: &mut Outgoing, pool: &mut Pool) {
        out.copy(&self.write, &self.key);
        if self.stamped {
            out.open.extend_from_slice(&stamp(number, sequence));
            out.bytes += STAMP_BYTES;
        }
        out.append_filler(&self.filler, pool);
    }
}

impl Template {
    /// The key is the last of `args`, unless there are three: then a value follows it.
    fn new(args: &[&[u8]]) -> Self {
        let mut bytes = Vec::new();
        resp::encode_request(args, &mut bytes);
        let (key, value) = match *args {
            [_, key, value] => (key, Some(value)),
            _ => (args[args.len() - 1], None),
        };
        // From the end, because the key's bytes may also occur in what precedes it.
        let after_key = value.map_or(0, |v| v.len() + 2 + bulk_header_bytes(v.len()));
        let key_at = bytes.len() - after_key - 2 - key.len();
        assert_eq!(&bytes[key_at..key_at + key.len()], key, "the key is where it was computed");
        Self { bytes, key_at }
    }

    fn replace_count(&mut self, line: &[u8]) {
        let old_bytes = b"*2\r\n".len();
        self.bytes.splice(..old_bytes, line.iter().copied());
        self.key_at = self.key_at + line.len() - old_bytes;
    }
}

impl Outgoing {
    /// Number of bytes waiting.
    pub(crate) const fn len(&self) -> usize {
        self.bytes
    }

    /// Takes all waiting chunks, in order.
    pub(crate) fn take(&mut self, pool: &mut Pool) -> Vec<Chunk> {
        self.seal(pool);
        self.bytes = 0;
        std::mem::replace(&mut self.chunks, pool.lists.pop().unwrap_or_default())
    }

    /// Discards all waiting bytes.
    pub(crate) fn clear(&mut self, pool: &mut Pool) {
        let chunks = self.take(pool);
        pool.give_back(chunks);
    }

    fn copy(&mut self, template: &Template, key: &[u8]) {
        let at = self.open.len() + template.key_at;
        self.open.extend_from_slice(&template.bytes);
        self.open[at..at + key.len()].copy_from_slice(key);
        self.bytes += template.bytes.len();
    }

    /// Appends the header of an array (`*`) or of a string (`$`).
    pub(crate) fn append_line(&mut self, kind: u8, count: u64) {
        self.open.push(kind);
        self.bytes += 1;
        self.append_digits(count);
    }

    /// Appends an argument.
    pub(crate) fn append_bulk(&mut self, bytes: &[u8]) {
        self.append_line(b'$', bytes.len() as u64);
        self.open.extend_from_slice(bytes);
        self.open.extend_from_slice(b"\r\n");
        self.bytes += bytes.len() + 2;
    }

    /// Appends a number as an argument.
    pub(crate) fn append_number(&mut self, number: u64) {
        self.append_line(b'$', decimal_digits(number) as u64);
        self.append_digits(number);
    }

    fn append_digits(&mut self, number: u64) {
        let at = self.open.len();
        self.open.resize(at + decimal_digits(number), 0);
        fill_digits(&mut self.open[at..], number);
        self.open.extend_from_slice(b"\r\n");
        self.bytes += self.open.len() - at;
    }

    /// Appends the rest of a value, which includes its line end.
    pub(crate) fn append_filler(&mut self, filler: &Arc<[u8]>, pool: &mut Pool) {
        self.bytes += filler.len();
        if filler.len() < SHARE_BYTES_MIN {
            self.open.extend_from_slice(filler);
            return;
        }
        self.seal(pool);
        self.chunks.push(Chunk::Shared { bytes: Arc::clone(filler), start: 0, end: filler.len() });
    }

    fn seal(&mut self, pool: &mut Pool) {
        if !self.open.is_empty() {
            self.chunks.push(Chunk::Owned(std::mem::replace(&mut self.open, pool.buffer())));
        }
    }
}

impl Pool {
    /// An empty buffer.
    pub(crate) fn buffer(&mut self) -> Vec<u8> {
        self.buffers.pop().unwrap_or_default()
    }

    /// Takes the buffers of a finished send.
    pub(crate) fn give_back(&mut self, mut chunks: Vec<Chunk>) {
        self.empty(&mut chunks);
        self.lists.push(chunks);
    }

    /// Takes the buffers out of a list.
    pub(crate) fn empty(&mut self, chunks: &mut Vec<Chunk>) {
        for chunk in chunks.drain(..) {
            if let Chunk::Owned(mut buffer) = chunk {
                buffer.clear();
                self.buffers.push(buffer);
            }
        }
    }
}

/// The content of every value of this size; a stamp replaces its start. Printable, and not
/// compressible to nothing.
///
/// `--check-acked` compares it with what an earlier release has stored. So it comes from SplitMix64
/// and not from `fastrand`, whose numbers may change with its version.
pub(crate) fn filler(size: usize) -> Vec<u8> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut state: u64 = 0x636f_7261_636c_6521;
    let letters = (0..size).map(|_| {
        state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (state ^ state >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        LETTERS[(mixed >> 58) as usize]
    });
    letters.collect()
}

pub(crate) fn fill_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

pub(crate) fn decimal_digits(number: u64) -> usize {
    number.checked_ilog10().map_or(1, |log| log as usize + 1)
}

/// Bytes of `$<len>\r\n`.
fn bulk_header_bytes(len: usize) -> usize {
    3 + decimal_digits(len as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::read_stamp;

    fn flat(out: &mut Outgoing, pool: &mut Pool) -> Vec<u8> {
        let len = out.len();
        let chunks = out.take(pool);
        let mut bytes = Vec::new();
        for chunk in &chunks {
            match chunk {
                Chunk::Owned(owned) => bytes.extend_from_slice(owned),
                Chunk::Shared { bytes: shared, start, end } => {
                    bytes.extend_from_slice(&shared[*start..*end]);
                }
            }
        }
        pool.give_back(chunks);
        assert_eq!(bytes.len(), len, "the byte count is what is sent");
        bytes
    }

    fn encoded(args: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        resp::encode_request(args, &mut bytes);
        bytes
    }

    /// Patched templates are what encoding each request from scratch gives, for values that are
    /// unstamped, stamped, copied and shared.
    #[test]
    fn templates_equal_full_encoding() {
        for value_size in [0, 31, 32, 33, 100, SHARE_BYTES_MIN + 100] {
            for (command, name) in [(Command::Set, &b"SET"[..]), (Command::Append, b"APPEND")] {
                let options = Options {
                    value_size,
                    command,
                    keys: 1000,
                    key_prefix: "$3\r\nSET".to_owned(),
                    ..Options::default()
                };
                let mut encoder = Encoder::new(&options);
                let (mut out, mut pool) = (Outgoing::default(), Pool::default());
                let mut want = Vec::new();
                for (number, sequence) in [(7, 1), (999, u64::MAX), (0, 0xabc)] {
                    encoder.set_key(number);
                    encoder.write(number, sequence, &mut out, &mut pool);
                    encoder.read(&mut out);
                    let key = format!("$3\r\nSET{number:03}");
                    let mut value = filler(value_size);
                    if value_size >= STAMP_BYTES {
                        value[..STAMP_BYTES].copy_from_slice(&stamp(number, sequence));
                        assert_eq!(read_stamp(&value), Some((number, sequence)));
                    }
                    assert_eq!(encoder.value(number, sequence), value);
                    want.extend(encoded(&[name, key.as_bytes(), &value]));
                    want.extend(encoded(&[b"GET", key.as_bytes()]));
                }
                assert_eq!(flat(&mut out, &mut pool), want, "{value_size} {command:?}");
                assert_eq!(out.len(), 0);
            }
        }
    }

    #[test]
    fn large_values_are_shared_and_buffers_come_back() {
        let options = Options { value_size: 4096, ..Options::default() };
        let mut encoder = Encoder::new(&options);
        let (mut out, mut pool) = (Outgoing::default(), Pool::default());
        encoder.set_key(5);
        encoder.write(5, 1, &mut out, &mut pool);
        encoder.write(5, 2, &mut out, &mut pool);
        let chunks = out.take(&mut pool);
        let shared: Vec<_> = chunks
            .iter()
            .filter_map(|c| match c {
                Chunk::Shared { bytes, .. } => Some(Arc::as_ptr(bytes)),
                Chunk::Owned(_) => None,
            })
            .collect();
        assert_eq!((chunks.len(), shared.len()), (4, 2));
        assert_eq!(shared[0], shared[1], "both requests refer to one allocation");
        pool.give_back(chunks);
        assert_eq!((pool.buffers.len(), pool.lists.len()), (2, 1));
    }

    #[test]
    fn incr_has_its_own_keys() {
        let options = Options { command: Command::Incr, keys: 10, ..Options::default() };
        let mut encoder = Encoder::new(&options);
        encoder.set_key(3);
        let (mut out, mut pool) = (Outgoing::default(), Pool::default());
        encoder.write(3, 1, &mut out, &mut pool);
        assert_eq!(flat(&mut out, &mut pool), encoded(&[b"INCR", b"coracle-load:3:n"]));
        assert_eq!(encoder.slot(), SlotId::of_key(b"coracle-load:3:n"));
    }

    #[test]
    fn foreign_values_have_no_stamp() {
        assert_eq!(read_stamp(b""), None);
        assert_eq!(read_stamp(&filler(31)), None);
        assert_eq!(read_stamp(&filler(64)), None);
        assert_eq!(read_stamp(&[0xff; 40]), None);
    }

    /// A ledger of an earlier release is checked against the values that it wrote.
    #[test]
    fn the_filler_stays_as_it_is() {
        assert_eq!(filler(24), b"gG21pAQ3tCHfCEPOz_g_6sHG");
    }
}
