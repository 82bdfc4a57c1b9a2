//! TLS for the HTTP client by the crate `tls`, so that S3 servers are trusted as all others are.

use std::io::{Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};

#[derive(Debug)]
struct Handshake(Arc<ClientConfig>);

struct Encrypted {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    plain: LazyBuffers,
}

/// Connects through the proxy if there is one, and adds TLS for `https`.
pub(super) fn connector(tls: &coracle_tls::Connector) -> impl Connector {
    let socket = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    socket.chain(Handshake(tls.config()))
}

impl<In: Transport> Connector<In> for Handshake {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        below: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let below = match below {
            Some(below) if details.needs_tls() && !below.is_tls() => below.boxed(),
            ready => return Ok(ready.map(Transport::boxed)),
        };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|_| ureq::Error::HostNotFound)?;
        let session = ClientConnection::new(Arc::clone(&self.0), name)?;
        let mut stream =
            StreamOwned::new(session, TransportAdapter::new(below, details.current_time.clone()));
        stream.sock.set_timeout(details.timeout);
        stream.conn.complete_io(&mut stream.sock)?;
        let sizes = (details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Box::new(Encrypted { stream, plain: LazyBuffers::new(sizes.0, sizes.1) })))
    }
}

impl Transport for Encrypted {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.plain
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.plain.output()[..len])?;
        // A write keeps the error of the socket for the next call.
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let len = self.stream.read(self.plain.input_append_buf())?;
        self.plain.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Encrypted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encrypted").finish_non_exhaustive()
    }
}
