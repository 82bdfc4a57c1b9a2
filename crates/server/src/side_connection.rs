//! A Redis connection that no core serves: to the Sentinel port, or to a node that waits for its
//! cluster. It has the TLS of the plain port, and takes only short commands.

use std::io;
use std::ops::Range;

use coracle_engine::Via;
use coracle_net::resp::{Limits, Parsed, ProtocolError, RequestParser};
use coracle_setup::security::Security;
use coracle_tls::Session;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::tls::{Port, accept};

pub(crate) struct SideConnection {
    stream: TcpStream,
    session: Option<Box<Session>>,
    parser: RequestParser,
    input: Vec<u8>,
    ranges: Vec<Range<usize>>,
}

impl SideConnection {
    /// Makes the handshake of TLS, if the client begins one.
    pub(crate) async fn accept(
        stream: TcpStream,
        security: &Security,
        limits: Limits,
    ) -> io::Result<Self> {
        let (socket, session) = accept(Port::Clients(Via::Plain), stream, security).await?;
        let (stream, parser) = (TcpStream::from_std(socket.into())?, RequestParser::new(limits));
        let mut connection =
            Self { stream, session, parser, input: Vec::new(), ranges: Vec::new() };
        // Commands may have come with the last message of the handshake.
        connection.decrypt(&[])?;
        Ok(connection)
    }

    /// The words of the next command, at least one. The end of the connection is an error. Nothing
    /// is lost if the future is dropped.
    pub(crate) async fn command(&mut self) -> io::Result<Result<Vec<Vec<u8>>, ProtocolError>> {
        loop {
            let (consumed, args) = match self.parser.parse(&self.input, &mut self.ranges) {
                Ok(Parsed::Complete { consumed }) => (
                    consumed,
                    self.ranges.iter().map(|it| self.input[it.clone()].to_vec()).collect(),
                ),
                Ok(Parsed::Quoted { consumed, args }) => (consumed, args),
                Ok(Parsed::Empty { consumed }) => (consumed, Vec::new()),
                Ok(Parsed::Incomplete { .. }) => {
                    self.receive().await?;
                    continue;
                }
                Err(error) => return Ok(Err(error)),
            };
            self.input.drain(..consumed);
            if !args.is_empty() {
                return Ok(Ok(args));
            }
        }
    }

    pub(crate) async fn send(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        if let Some(session) = &mut self.session {
            session.encrypt(&std::mem::take(&mut bytes), &mut bytes);
        }
        self.stream.write_all(&bytes).await
    }

    async fn receive(&mut self) -> io::Result<()> {
        let mut buffer = [0; 1024];
        match self.stream.read(&mut buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => self.decrypt(&buffer[..count]),
        }
    }

    fn decrypt(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.session {
            Some(session) => session.decrypt(bytes, &mut self.input).map(drop),
            None => {
                self.input.extend_from_slice(bytes);
                Ok(())
            }
        }
    }
}
