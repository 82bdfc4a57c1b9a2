//! One socket: commands out, replies in.

use std::io::{self, Write as _};
use std::time::Duration;

use coracle_engine::Reply;
use coracle_net::resp::{ReplyReader, encode_request};
use coracle_tls::Stream;

/// A connection to one server. It follows no redirect and sends nothing twice.
///
/// After an error of [`Self::receive`] it sends nothing more, and returns only errors.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    unsent: Vec<u8>,
    replies: ReplyReader,
}

impl Connection {
    /// Takes a stream with its timeouts. A reply above `reply_bytes_max` is an error.
    pub const fn new(stream: Stream, reply_bytes_max: usize) -> Self {
        Self { stream, unsent: Vec::new(), replies: ReplyReader::new(reply_bytes_max) }
    }

    /// Sets how long a read or a write may make no progress.
    ///
    /// # Errors
    /// If `timeout` is zero.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.socket().set_read_timeout(Some(timeout))?;
        self.stream.socket().set_write_timeout(Some(timeout))
    }

    /// Queues a command. It leaves with the next [`Self::receive`] or [`Self::flush`].
    pub fn send(&mut self, args: &[&[u8]]) {
        encode_request(args, &mut self.unsent);
    }

    /// Queues bytes as they are.
    pub fn send_encoded(&mut self, commands: &[u8]) {
        self.unsent.extend_from_slice(commands);
    }

    /// Sends what is queued, and waits for the next reply.
    ///
    /// # Errors
    /// If the connection ends or stays silent.
    pub fn receive(&mut self) -> io::Result<Reply> {
        let reply = self.replies.exchange(&mut self.stream, &self.unsent);
        self.unsent.clear();
        reply.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => timed_out(),
            _ => error,
        })
    }

    /// Executes one command.
    ///
    /// # Errors
    /// As [`Self::receive`].
    pub fn call(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        self.send(args);
        self.receive()
    }

    /// Sends what is queued.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&std::mem::take(&mut self.unsent))
    }

    /// Waits for the next reply, and sends nothing.
    ///
    /// # Errors
    /// Those of the socket. After `WouldBlock`, another call waits for the same reply.
    pub fn poll(&mut self) -> io::Result<Reply> {
        self.replies.read(&mut self.stream)
    }

    /// The bytes that have come behind the last reply, and the stream with those that follow.
    pub fn raw(&mut self) -> (Vec<u8>, &mut Stream) {
        (self.replies.take_rest(), &mut self.stream)
    }

    /// Tells the server that nothing more will be sent.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn close_write(&mut self) -> io::Result<()> {
        self.stream.close_write()
    }
}

/// The kernel reports a socket timeout as `EAGAIN`, whose text would mislead.
pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no answer in time")
}
