//! A connection that keeps the bytes of replies: a parsed one does not tell the kinds of null
//! apart, nor a status from a string.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use coracle_engine::Reply;
use coracle_net::resp::{encode_request, parse_reply};

use super::tree::Tree;
use crate::common::PATIENCE;

/// The words of `KV.ONCE` before its command.
const ONCE_WORDS: usize = 5;

/// The name and the arguments of a command.
pub(crate) type Call = Vec<Vec<u8>>;

pub(crate) trait Words {
    /// The argument at an index in capitals; empty if there is none.
    fn word(&self, at: usize) -> String;
    /// Whether any argument is this keyword.
    fn has(&self, keyword: &str) -> bool;
}

impl Words for Call {
    fn word(&self, at: usize) -> String {
        String::from_utf8_lossy(self.get(at).map_or(&[], |it| it)).to_uppercase()
    }

    fn has(&self, keyword: &str) -> bool {
        self.iter().any(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }
}

pub(crate) struct Answer {
    pub(crate) reply: Reply,
    pub(crate) bytes: Vec<u8>,
}

impl Answer {
    pub(crate) fn tree(&self) -> Tree {
        Tree::take(&mut &self.bytes[..])
    }

    /// The replies in that of an `EXEC`.
    pub(crate) fn items(&self) -> Vec<Self> {
        let head = self.bytes.iter().position(|&byte| byte == b'\n').expect("a whole reply");
        let mut rest = self.bytes[head + 1..].to_vec();
        std::iter::from_fn(|| Self::take(&mut rest)).collect()
    }

    fn take(input: &mut Vec<u8>) -> Option<Self> {
        let (reply, len) = parse_reply(input).expect("a well-formed reply")?;
        Some(Self { reply, bytes: input.drain(..len).collect() })
    }
}

pub(crate) struct Wire {
    stream: TcpStream,
    input: Vec<u8>,
    is_colocated: bool,
    /// The commands that were sent, if they are wanted.
    pub(crate) sent: Option<Vec<Call>>,
}

impl Wire {
    /// Connects to a port on loopback, and chooses RESP2 or RESP3.
    pub(crate) fn connect(port: u16, protocol: u64) -> Self {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connect");
        stream.set_nodelay(true).expect("set an option");
        stream.set_read_timeout(Some(PATIENCE)).expect("set a timeout");
        let mut wire = Self { stream, input: Vec::new(), is_colocated: false, sent: None };
        let hello = wire.call(&call(&format!("HELLO {protocol}"))).reply;
        assert!(!matches!(hello, Reply::Error(_)), "{hello:?}");
        wire
    }

    /// From now on, colocated databases stand in for those that commands name.
    pub(crate) fn colocate(&mut self) {
        self.is_colocated = true;
        assert_eq!(self.call(&call("SELECT 0")).reply, Reply::OK);
    }

    pub(crate) fn call(&mut self, call: &Call) -> Answer {
        self.pipeline(std::slice::from_ref(call)).remove(0)
    }

    /// Sends all commands at once, and waits for their replies.
    pub(crate) fn pipeline(&mut self, calls: &[Call]) -> Vec<Answer> {
        let mut request = Vec::new();
        for call in calls {
            let mut args: Vec<_> = call.iter().map(Vec::as_slice).collect();
            if self.is_colocated {
                renumber(&mut args);
            }
            encode_request(&args, &mut request);
        }
        self.sent.iter_mut().for_each(|sent| sent.extend_from_slice(calls));
        self.stream.write_all(&request).expect("send");
        calls.iter().map(|call| self.answer(call)).collect()
    }

    fn answer(&mut self, call: &Call) -> Answer {
        let mut piece = [0; 16 << 10];
        loop {
            if let Some(answer) = Answer::take(&mut self.input) {
                return answer;
            }
            match self.stream.read(&mut piece) {
                Ok(count @ 1..) => self.input.extend_from_slice(&piece[..count]),
                other => panic!("no reply to {}: {other:?}", show(call)),
            }
        }
    }
}

/// Database 1 keeps its number, so that keys also move between the two kinds.
fn renumber(args: &mut [&[u8]]) {
    let name = args[0].to_ascii_uppercase();
    if name == b"KV.ONCE" && args.len() > ONCE_WORDS {
        return renumber(&mut args[ONCE_WORDS..]);
    }
    for at in 1..args.len() {
        let is_database = match (&name[..], at) {
            (b"SELECT", 1) | (b"MOVE", 2) => true,
            (b"COPY", 4..) => args[at - 1].eq_ignore_ascii_case(b"DB"),
            _ => false,
        };
        args[at] = match args[at] {
            b"0" if is_database => b"100",
            b"2" if is_database => b"102",
            b"15" if is_database => b"163",
            other => other,
        };
    }
}

/// A command without spaces in its arguments.
pub(crate) fn call(line: &str) -> Call {
    line.split(' ').map(Vec::from).collect()
}

/// A command as `redis-cli` takes it.
pub(crate) fn show(call: &Call) -> String {
    let words: Vec<_> = call.iter().map(|word| format!("\"{}\"", word.escape_ascii())).collect();
    words.join(" ")
}
