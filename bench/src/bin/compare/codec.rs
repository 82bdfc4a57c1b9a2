//! The interface between the load and a wire protocol. Keys, values and clocks stay outside, so
//! that they are the same for every system.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

/// Bytes of a key: a prefix and eight digits.
pub(crate) const KEY_BYTES: usize = 12;

/// Maximum reply size. Real replies are far smaller; a longer one means another protocol.
pub(crate) const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// Socket timeout, after which the run is aborted.
const PATIENCE: Duration = Duration::from_secs(30);

/// A completed request.
pub(crate) struct Done<T = Instant> {
    pub(crate) tag: T,
    /// Why the write is not acknowledged, if it is not.
    pub(crate) failure: Option<String>,
}

/// The client's end of one connection: bytes in, bytes out, no socket.
pub(crate) trait Codec: Send {
    /// Number of requests without an answer.
    fn in_flight(&self) -> usize;

    /// Whether the handshake is over and the peer takes another write.
    fn may_send(&self) -> bool;

    /// Queues a write of the connection's value; `due` comes back as the tag of its answer.
    fn send(&mut self, key: &str, due: Instant);

    /// Takes the bytes to be written to the socket.
    fn take_output(&mut self) -> Vec<u8>;

    /// Decodes bytes from the socket, and adds the completed requests to `done`.
    fn receive(&mut self, bytes: &[u8], done: &mut Vec<Done>) -> Result<()>;
}

/// Makes the codec of a connection from its endpoint, its number and the value that it writes.
pub(crate) type NewCodec = fn(SocketAddr, usize, &[u8]) -> Box<dyn Codec>;

pub(crate) fn key(number: u64) -> String {
    format!("key:{number:08}")
}

/// Connects and finishes the handshake, so that no write's latency includes it.
pub(crate) fn connect(endpoint: SocketAddr, codec: &mut dyn Codec) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&endpoint, PATIENCE)
        .with_context(|| format!("cannot connect to {endpoint}"))?;
    stream.set_nodelay(true).context("TCP_NODELAY")?;
    stream.set_read_timeout(Some(PATIENCE)).context("SO_RCVTIMEO")?;
    stream.set_write_timeout(Some(PATIENCE)).context("SO_SNDTIMEO")?;
    while !codec.may_send() {
        exchange(&mut stream, codec)
            .with_context(|| format!("no handshake with {endpoint}; is it the client port?"))?;
    }
    Ok(stream)
}

/// Writes what is queued and reads once. For the steps before a load, where any failure is final.
pub(crate) fn exchange(stream: &mut TcpStream, codec: &mut dyn Codec) -> Result<()> {
    stream.write_all(&codec.take_output()).context("cannot write")?;
    let mut piece = [0; 4096];
    let count = stream.read(&mut piece).context("no answer")?;
    ensure!(count > 0, "closed by the server; see its log");
    let mut done = Vec::new();
    codec.receive(&piece[..count], &mut done)?;
    done.into_iter().find_map(|done| done.failure).map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
}

/// The first line without its CRLF, and what follows; `None` while it is incomplete.
pub(crate) fn split_line(bytes: &[u8]) -> Result<Option<(&str, &[u8])>> {
    let Some(end) = bytes.windows(2).position(|pair| pair == b"\r\n") else {
        ensure!(bytes.len() <= ANSWER_BYTES_MAX, "an endless line; is it the client port?");
        return Ok(None);
    };
    let line = str::from_utf8(&bytes[..end]).context("not text; is it the client port?")?;
    Ok(Some((line, &bytes[end + 2..])))
}

/// Sends `count` writes and feeds `answers` in pieces. Returns the completed writes, each with its
/// success.
#[cfg(test)]
pub(crate) fn outcomes(
    codec: &mut dyn Codec,
    count: u64,
    answers: &[u8],
    piece_bytes: usize,
) -> Result<Vec<(u64, bool)>> {
    let start = Instant::now();
    (0..count).for_each(|number| codec.send("k", start + Duration::from_secs(number)));
    codec.take_output();
    let mut done = Vec::new();
    answers.chunks(piece_bytes).try_for_each(|piece| codec.receive(piece, &mut done))?;
    Ok(done.iter().map(|done| ((done.tag - start).as_secs(), done.failure.is_none())).collect())
}
