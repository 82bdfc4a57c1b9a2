//! The admin port of a node that waits for its cluster: it is alive, and nothing more.

use std::convert::Infallible;
use std::io;

use coracle_setup::security::{Requirement, Security};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::tls::accept_for_admin;

/// Bytes of a request line with its headers.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// Answers one request.
pub(super) async fn converse(stream: TcpStream, security: &Security) -> io::Result<()> {
    let Some(acceptor) = &security.for_admin else { return serve(stream, true).await };
    match accept_for_admin(stream, acceptor).await? {
        Ok(encrypted) => serve(encrypted, true).await,
        Err(plain) => serve(plain, security.clients != Requirement::Required).await,
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    is_allowed: bool,
) -> io::Result<()> {
    let service = service_fn(move |request| {
        let (status, body) = match request.uri().path() {
            _ if !is_allowed => {
                (StatusCode::BAD_REQUEST, "This node requires TLS (tls.clients): use https://.\n")
            }
            "/live" => (StatusCode::OK, "ok\n"),
            _ => (
                StatusCode::SERVICE_UNAVAILABLE,
                "waiting: this node has no cluster yet; `coracle ctl init` founds a new one\n",
            ),
        };
        let mut response = Response::new(body.to_owned());
        *response.status_mut() = status;
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES_MAX);
    let connection =
        server.header_read_timeout(None).serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}
