//! Just enough HTTP for the admin port, which closes each connection after its answer.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use super::PATIENCE;

/// An answer of the admin port.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// What follows them.
    pub body: String,
}

/// A connection to a port of this machine.
pub fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends these bytes, and reads the answer.
pub fn exchange(port: u16, request: &[u8]) -> io::Result<Response> {
    let (mut stream, mut bytes) = (connect(port)?, Vec::new());
    // A request that is refused before its end is answered, and then the connection is reset.
    let sent = stream.write_all(request);
    let received = stream.read_to_end(&mut bytes);
    let text = String::from_utf8(bytes).expect("UTF-8");
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return sent.and(received).and(Err(io::ErrorKind::UnexpectedEof.into()));
    };
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect(head);
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}

/// `GET path`.
pub fn get(port: u16, path: &str) -> io::Result<Response> {
    exchange(port, format!("GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").as_bytes())
}

/// The state that `/health` names, or `closed`. Checks that the status fits it.
pub fn health(port: u16) -> String {
    state(port, "/health")
}

/// The same for `/ready`.
pub fn readiness(port: u16) -> String {
    state(port, "/ready")
}

fn state(port: u16, path: &str) -> String {
    let Ok(Response { status, body, .. }) = get(port, path) else {
        return "closed".to_owned();
    };
    let state = body.split([':', '\n']).next().expect("split yields one part");
    assert_eq!(status, if state == "ok" { 200 } else { 503 }, "{body}");
    state.to_owned()
}
