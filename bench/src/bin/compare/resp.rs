//! `SET` in RESP, so that Coracle can get its load from the same client as the others.
//!
//! Redirections are failures: the endpoint must lead every key.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::codec::{Codec, Done, split_line};

#[derive(Default)]
struct Resp {
    value: Vec<u8>,
    open: VecDeque<Instant>,
    input: Vec<u8>,
    output: Vec<u8>,
}

pub(crate) fn codec(_: SocketAddr, _: usize, value: &[u8]) -> Box<dyn Codec> {
    Box::new(Resp { value: value.to_vec(), ..Resp::default() })
}

impl Codec for Resp {
    fn in_flight(&self) -> usize {
        self.open.len()
    }

    fn may_send(&self) -> bool {
        true
    }

    fn send(&mut self, key: &str, due: Instant) {
        let head =
            format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n", key.len(), self.value.len());
        for part in [head.as_bytes(), &self.value, b"\r\n"] {
            self.output.extend_from_slice(part);
        }
        self.open.push_back(due);
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.output)
    }

    fn receive(&mut self, bytes: &[u8], done: &mut Vec<Done>) -> Result<()> {
        self.input.extend_from_slice(bytes);
        let mut rest = self.input.as_slice();
        while let Some((line, behind)) = split_line(rest)? {
            let tag =
                self.open.pop_front().with_context(|| format!("{line:?} answers no write"))?;
            done.push(Done { tag, failure: (line != "+OK").then(|| line.to_owned()) });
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

    #[test]
    fn a_write_is_an_array_of_three_strings() {
        let mut resp = Resp { value: b"vv".to_vec(), ..Resp::default() };
        resp.send("k", Instant::now());
        assert_eq!(resp.take_output(), b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nvv\r\n");
    }

    #[test]
    fn only_ok_acknowledges() {
        for size in [1, 4, 100] {
            let done = outcomes(&mut Resp::default(), 2, b"-MOVED 1 a:1\r\n+OK\r\n", size);
            assert_eq!(done.unwrap(), [(0, false), (1, true)]);
        }
        assert!(outcomes(&mut Resp::default(), 0, b"+OK\r\n", 5).is_err());
    }
}
