//! A minimal `ZooKeeper` client for `create` and `setData`.
//!
//! Numbers are big-endian; packets, strings and buffers follow their length. Answers come in the
//! order of the requests. There are no pings, because the load itself keeps the session alive.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};

use crate::codec::{ANSWER_BYTES_MAX, Codec, Done, connect, exchange, key};

const CREATE: i32 = 1;
const SET_DATA: i32 = 5;

const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
const PERSISTENT: i32 = 0;

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

/// The longest session timeout that a server with ticks of 2 s grants.
const SESSION_MILLIS: i32 = 40_000;

/// Enough to share syncs, and few enough that the answers fit the socket while we write.
const CREATES_IN_FLIGHT: usize = 256;

enum Field<'a> {
    Int(i32),
    Long(i64),
    Bytes(&'a [u8]),
}
use Field::{Bytes, Int, Long};

#[derive(Default)]
struct Session {
    value: Vec<u8>,
    is_ready: bool,
    last_id: i32,
    open: VecDeque<(i32, Instant)>,
    input: Vec<u8>,
    output: Vec<u8>,
}

pub(crate) fn codec(_: SocketAddr, _: usize, value: &[u8]) -> Box<dyn Codec> {
    Box::new(Session::new(value.to_vec()))
}

/// Creates an empty node for every key, because `setData` creates none.
pub(crate) fn create_keys(endpoint: SocketAddr, keys: u64) -> Result<()> {
    let mut session = Session::new(Vec::new());
    let mut stream = connect(endpoint, &mut session)?;
    let mut numbers = 0..keys;
    while !numbers.is_empty() || session.in_flight() > 0 {
        for number in numbers.by_ref().take(CREATES_IN_FLIGHT - session.in_flight()) {
            session.create(&key(number));
        }
        exchange(&mut stream, &mut session).context("cannot create the keys")?;
    }
    Ok(())
}

fn packet<'a>(out: &mut Vec<u8>, fields: impl IntoIterator<Item = Field<'a>>) {
    let length = |len: usize| u32::try_from(len).expect("far below 4 GiB").to_be_bytes();
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    for field in fields {
        match field {
            Int(number) => out.extend_from_slice(&number.to_be_bytes()),
            Long(number) => out.extend_from_slice(&number.to_be_bytes()),
            Bytes(bytes) => {
                out.extend_from_slice(&length(bytes.len()));
                out.extend_from_slice(bytes);
            }
        }
    }
    let len = length(out.len() - start - 4);
    out[start..start + 4].copy_from_slice(&len);
}

impl Session {
    fn new(value: Vec<u8>) -> Self {
        let mut output = Vec::new();
        // Protocol version, last transaction seen, timeout, no session yet, no password yet.
        packet(&mut output, [Int(0), Long(0), Int(SESSION_MILLIS), Long(0), Bytes(&[0; 16])]);
        Self { value, output, ..Self::default() }
    }

    fn create(&mut self, key: &str) {
        // An access list of one entry, and the kind of node.
        let tail =
            [Int(1), Int(ALL_PERMISSIONS), Bytes(b"world"), Bytes(b"anyone"), Int(PERSISTENT)];
        self.request(CREATE, key, tail, Instant::now());
    }

    fn request<const N: usize>(
        &mut self,
        kind: i32,
        key: &str,
        tail: [Field<'_>; N],
        due: Instant,
    ) {
        self.last_id += 1;
        let path = format!("/{key}");
        let head = [Int(self.last_id), Int(kind), Bytes(path.as_bytes()), Bytes(&self.value)];
        packet(&mut self.output, head.into_iter().chain(tail));
        self.open.push_back((self.last_id, due));
    }

    fn answer(&mut self, body: &[u8], done: &mut Vec<Done>) -> Result<()> {
        // The first answer has the granted timeout where later ones have their transaction.
        let &[id, timeout, _, code, ..] = body.as_chunks::<4>().0 else {
            bail!("an answer of {} bytes has no header; is it the client port?", body.len());
        };
        let [id, timeout, code] = [id, timeout, code].map(i32::from_be_bytes);
        if !self.is_ready {
            ensure!(timeout > 0, "the server refused a session; see its log");
            self.is_ready = true;
            return Ok(());
        }
        let oldest = self.open.pop_front().filter(|(expected, _)| *expected == id);
        let (_, tag) =
            oldest.with_context(|| format!("answer {id} is not for the oldest write"))?;
        let failure = match code {
            0 => None,
            NO_NODE => Some("the key has no node; run `compare zookeeper-keys` first".into()),
            NODE_EXISTS => Some("the key has a node already; start with fresh data".into()),
            _ => Some(format!("error code {code}; see the server's log")),
        };
        done.push(Done { tag, failure });
        Ok(())
    }
}

impl Codec for Session {
    fn in_flight(&self) -> usize {
        self.open.len()
    }

    fn may_send(&self) -> bool {
        self.is_ready
    }

    fn send(&mut self, key: &str, due: Instant) {
        self.request(SET_DATA, key, [Int(ANY_VERSION)], due);
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    fn receive(&mut self, bytes: &[u8], done: &mut Vec<Done>) -> Result<()> {
        self.input.extend_from_slice(bytes);
        let input = std::mem::take(&mut self.input);
        let mut rest = input.as_slice();
        while let Some((len, behind)) = rest.split_first_chunk() {
            let len = u32::from_be_bytes(*len) as usize;
            ensure!(len <= ANSWER_BYTES_MAX, "an answer of {len} bytes; is it the client port?");
            let Some((body, behind)) = behind.split_at_checked(len) else { break };
            self.answer(body, done)?;
            rest = behind;
        }
        self.input = rest.to_vec();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::outcomes;

    fn answers(timeout: i32, ids_and_codes: &[(i32, i32)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        packet(&mut bytes, [Int(0), Int(timeout), Long(7), Bytes(&[1; 16])]);
        for &(id, code) in ids_and_codes {
            packet(&mut bytes, [Int(id), Long(99), Int(code)]);
        }
        bytes
    }

    #[test]
    fn a_write_follows_the_handshake_and_takes_any_version() {
        let mut session = Session::new(b"v".to_vec());
        assert_eq!(session.take_output()[..4], [0, 0, 0, 44]);
        assert!(!session.may_send());
        session.receive(&answers(1, &[]), &mut Vec::new()).unwrap();
        assert!(session.may_send());
        session.send("k", Instant::now());
        let expected = b"\0\0\0\x17\0\0\0\x01\0\0\0\x05\0\0\0\x02/k\0\0\0\x01v\xff\xff\xff\xff";
        assert_eq!(session.take_output(), expected);
    }

    #[test]
    fn only_code_zero_acknowledges_in_any_pieces() {
        let bytes = answers(1, &[(1, NO_NODE), (2, 0), (3, -4)]);
        for size in [1, 3, 21, 1000] {
            let done = outcomes(&mut Session::default(), 3, &bytes, size).unwrap();
            assert_eq!(done, [(0, false), (1, true), (2, false)]);
        }
    }

    #[test]
    fn a_refused_session_a_stray_answer_and_odd_lengths_are_errors() {
        for bytes in [answers(0, &[]), answers(1, &[(2, 0)]), vec![0xff; 4], vec![0; 4]] {
            assert!(outcomes(&mut Session::default(), 1, &bytes, 100).is_err(), "{bytes:?}");
        }
    }
}
