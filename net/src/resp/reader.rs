//! Reading complete replies from a blocking stream, for simple clients.

use std::io::{self, Read, Write};

use coracle_engine::Reply;

use super::ReplyParser;

/// Size of one read from the stream.
const PIECE_BYTES: usize = 64 << 10;

/// Reads replies from a stream, however they are fragmented.
#[derive(Debug)]
pub struct ReplyReader {
    parser: ReplyParser,
    /// Bytes that were read and not parsed yet.
    input: Vec<u8>,
    reply_bytes_max: usize,
    /// An exchange has failed, so the next reply could be that of an earlier request.
    has_failed: bool,
}

impl ReplyReader {
    /// A reader for a new connection. Replies longer than about `reply_bytes_max` are refused.
    pub const fn new(reply_bytes_max: usize) -> Self {
        Self { parser: ReplyParser::new(), input: Vec::new(), reply_bytes_max, has_failed: false }
    }

    /// Sends `requests`, which may be empty, and waits for the next reply.
    ///
    /// # Errors
    /// As [`Self::read`]. After any error, also a timeout, all later calls fail with `NotConnected`
    /// and send nothing.
    pub fn exchange(
        &mut self,
        stream: &mut (impl Read + Write),
        requests: &[u8],
    ) -> io::Result<Reply> {
        if std::mem::replace(&mut self.has_failed, true) {
            let text = "the connection has lost an earlier reply; open a new one";
            return Err(io::Error::new(io::ErrorKind::NotConnected, text));
        }
        stream.write_all(requests)?;
        let reply = self.read(stream)?;
        self.has_failed = false;
        Ok(reply)
    }

    /// Waits for the next reply. After a timeout, another call waits for the same one.
    ///
    /// # Errors
    /// The stream's errors; `UnexpectedEof` at its end, `InvalidData` for an invalid reply.
    pub fn read(&mut self, stream: &mut impl Read) -> io::Result<Reply> {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
        let mut piece = Vec::new();
        loop {
            let parsed = self.parser.parse_reply(&self.input);
            if let Some((reply, consumed)) = parsed.map_err(|error| invalid(error.to_string()))? {
                self.input.drain(..consumed);
                return Ok(reply);
            }
            if self.input.len() > self.reply_bytes_max {
                return Err(invalid(format!("the reply exceeds {} bytes", self.reply_bytes_max)));
            }
            if piece.is_empty() {
                // Not `resize`, which an unoptimized caller would run byte by byte for each reply.
                piece = vec![0; PIECE_BYTES];
            }
            match stream.read(&mut piece) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.input.extend_from_slice(piece.get(..count).unwrap_or_default()),
                // A process that was stopped goes on.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes the bytes that were read beyond the last reply.
    pub fn take_rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.input)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream that arrives byte by byte, with a signal before each.
    struct Trickle<'a>(&'a [u8], bool);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.1 = !self.1;
            if self.1 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let count = self.0.len().min(1);
            self.0.read(&mut buffer[..count])
        }
    }

    /// Replies do not depend on the pieces they come in, and nothing behind them is lost.
    #[test]
    fn replies_are_read_from_any_pieces() {
        let bytes = b":1\r\n$2\r\nhi\r\n*1\r\n+OK\r\nrest";
        let whole: &mut dyn Read = &mut &bytes[..];
        let slow: &mut dyn Read = &mut Trickle(bytes, false);
        for (mut stream, rest) in [(whole, &b"rest"[..]), (slow, b"")] {
            let mut reader = ReplyReader::new(1024);
            for want in
                [Reply::Integer(1), Reply::Bulk(b"hi".to_vec()), Reply::Array(vec![Reply::OK])]
            {
                assert_eq!(reader.read(&mut stream).expect("a reply"), want);
            }
            assert_eq!(reader.take_rest(), rest);
        }
    }

    /// A server that takes `room` bytes, and whose input times out at each empty piece.
    struct Mock {
        pieces: Vec<&'static str>,
        room: usize,
    }

    impl Read for Mock {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            match self.pieces.remove(0) {
                "" => Err(io::ErrorKind::WouldBlock.into()),
                piece => piece.as_bytes().read(buffer),
            }
        }
    }

    impl Write for Mock {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.room);
            self.room -= count;
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn nothing_is_exchanged_after_a_failure() {
        for (name, pieces, room) in [
            ("late", vec!["", ":1\r\n"], 99),
            ("half late", vec!["*2\r\n:1\r\n", "", ":1\r\n"], 99),
            ("too long", vec!["$12\r\n0123456789", "ab\r\n"], 99),
            ("malformed", vec!["?\r\n", ":1\r\n"], 99),
            ("partly sent", vec![":1\r\n"], 3),
        ] {
            let (mut reader, mut server) = (ReplyReader::new(10), Mock { pieces, room });
            reader.exchange(&mut server, b"INCR a\r\n").expect_err(name);
            server.room = 99;
            let error = reader.exchange(&mut server, b"INCR b\r\n").expect_err(name);
            assert_eq!((error.kind(), server.room), (io::ErrorKind::NotConnected, 99), "{name}");
        }
    }

    /// An end, garbage and endless replies are errors of their own kinds.
    #[test]
    fn what_is_no_reply_is_an_error() {
        let endless = [&b"$100000\r\n"[..], &[b'x'; 50_000]].concat();
        let cases: [(&[u8], io::ErrorKind); 4] = [
            (b"", io::ErrorKind::UnexpectedEof),
            (b"$5\r\nab", io::ErrorKind::UnexpectedEof),
            (b"hello\r\n", io::ErrorKind::InvalidData),
            (&endless, io::ErrorKind::InvalidData),
        ];
        for (bytes, kind) in cases {
            let error = ReplyReader::new(1000).read(&mut &bytes[..]).expect_err("no reply");
            assert_eq!(error.kind(), kind, "{error}");
        }
    }
}
