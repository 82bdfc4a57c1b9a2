//! The admin port of a node that waits for its cluster: it is alive, and nothing more.

use std::future::ready;
use std::io;

use coracle_setup::security::{Requirement, Security};
use hyper::{Request, Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::monitoring::serve_request;
use crate::tls::accept_for_admin;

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
    let answer = move |request: Request<()>| {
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
        ready(response)
    };
    serve_request(stream, answer).await;
    Ok(())
}
