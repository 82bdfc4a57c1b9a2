//! Clients that send a pipeline, and read its replies at different speeds.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use coracle_net::resp::encode_request;
use socket2::{Domain, Socket, Type};

use crate::common::PATIENCE;
use crate::like_redis::tree::Tree;
use crate::like_redis::wire::{Call, call};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reader {
    /// Reads while it sends.
    Fast,
    /// The same, but a few bytes at a time, through a small receive window.
    Slow,
    /// Sends everything first, as most libraries do.
    Late,
}

impl Reader {
    /// Sends commands on a new connection with RESP3. Panics unless each gets a reply.
    pub(super) fn exchange(self, port: u16, calls: &[Call]) -> Vec<Tree> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        if self != Self::Fast {
            socket.set_tcp_mss(1400).expect("set an option");
            socket.set_recv_buffer_size(8192).expect("set an option");
        }
        socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).expect("connect");
        socket.set_read_timeout(Some(PATIENCE)).expect("set a timeout");
        socket.set_write_timeout(Some(PATIENCE)).expect("set a timeout");
        socket.set_tcp_nodelay(true).expect("set an option");
        let (stream, mut request) = (&TcpStream::from(socket), Vec::new());
        for call in [call("HELLO 3")].iter().chain(calls) {
            encode_request(&call.iter().map(Vec::as_slice).collect::<Vec<_>>(), &mut request);
        }
        let send = || { stream }.write_all(&request).expect("the server receives");
        let step_bytes = if self == Self::Slow { 64 } else { 64 << 10 };
        let mut input = BufReader::with_capacity(step_bytes, stream);
        std::thread::scope(|scope| {
            match self {
                Self::Late => send(),
                _ => drop(scope.spawn(send)),
            }
            read(&mut input);
            calls.iter().map(|_| read(&mut input)).collect()
        })
    }
}

/// Reads one reply. Maps and sets are sorted.
fn read(input: &mut impl BufRead) -> Tree {
    let mut line = String::new();
    assert!(input.read_line(&mut line).expect("a reply") > 2, "the server has closed");
    let (kind, rest) = (line.as_bytes()[0], line[1..].trim_end());
    let (len, mut tree) = (rest.parse().unwrap_or(0), Tree { kind, ..Tree::default() });
    match kind {
        b'$' => {
            input.take(len as u64 + 2).read_to_end(&mut tree.text).expect("a string");
            assert_eq!(tree.text.split_off(len), b"\r\n");
        }
        b'*' | b'~' | b'%' => {
            let width = if kind == b'%' { 2 } else { 1 };
            let mut rows: Vec<Vec<_>> =
                (0..len).map(|_| (0..width).map(|_| read(input)).collect()).collect();
            if kind != b'*' {
                rows.sort();
            }
            tree.items = rows.into_iter().flatten().collect();
        }
        _ => tree.text = rest.into(),
    }
    tree
}
