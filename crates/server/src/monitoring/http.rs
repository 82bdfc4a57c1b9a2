//! The HTTP server of the admin port, with its limits. Each connection carries one request.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coracle_setup::security::Requirement;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use prometheus_client::encoding::prometheus_text;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::{self, JoinHandle, LocalSet};

use super::console::{Console, Visit};
use super::metrics;
use crate::shared::{Health, Shared};
use crate::tls::accept_for_admin;

/// Open connections on all addresses together. Their files are among those that the node keeps
/// for itself beside `maxclients`.
const CONNECTIONS_MAX: usize = 32;
/// Requests of the console under way. They may take seconds, so they get only half of those.
const CONSOLE_REQUESTS_MAX: usize = CONNECTIONS_MAX / 2;
/// Time in which a client must send its request and take the answer.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);
/// Bytes of a request line with its headers. Bodies are never read.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Pause after a failed accept: without free files, the next one fails at once.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);
const TEXT: &str = "text/plain; charset=utf-8";

/// The tasks of open connections, the oldest first.
type Connections = Rc<RefCell<VecDeque<JoinHandle<()>>>>;

/// The admin port of a node, open but not served yet.
pub(crate) struct AdminPort {
    runtime: Runtime,
    listeners: Vec<TcpListener>,
    routes: Routes,
}

/// What answers requests.
struct Routes {
    shared: Arc<Shared>,
    console: Option<Arc<dyn Console>>,
}

impl AdminPort {
    /// Does all setup that can fail, so that a failure ends the start of the node.
    pub(crate) fn new(
        listeners: Vec<std::net::TcpListener>,
        shared: Arc<Shared>,
        console: Option<Arc<dyn Console>>,
    ) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
        let register = |listener: std::net::TcpListener| {
            let _context = runtime.enter();
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        };
        let listeners = listeners.into_iter().map(register).collect::<io::Result<_>>()?;
        Ok(Self { runtime, listeners, routes: Routes { shared, console } })
    }

    /// Serves on the calling thread until the process ends.
    pub(crate) fn serve(self) {
        let (tasks, connections) = (LocalSet::new(), Connections::default());
        let routes = Rc::new(self.routes);
        for listener in self.listeners {
            tasks.spawn_local(accept(listener, Rc::clone(&connections), Rc::clone(&routes)));
        }
        self.runtime.block_on(tasks);
    }
}

async fn accept(listener: TcpListener, connections: Connections, routes: Rc<Routes>) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                make_room(&mut connections.borrow_mut());
                let task = task::spawn_local(converse(stream, from.ip(), Rc::clone(&routes)));
                connections.borrow_mut().push_back(task);
                // A request that is here already is answered before later connections displace it.
                task::yield_now().await;
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(target: "net", %error, "accept failed on the admin port");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Closes the oldest connection if there is no room for another. Refusing the new one instead
/// would let a few silent clients fail all health checks.
fn make_room(connections: &mut VecDeque<JoinHandle<()>>) {
    connections.retain(|task| !task.is_finished());
    if connections.len() >= CONNECTIONS_MAX
        && let Some(oldest) = connections.pop_front()
    {
        oldest.abort();
    }
}

async fn converse(stream: TcpStream, from: IpAddr, routes: Rc<Routes>) {
    let security = routes.shared.config.security.current();
    let (routes, visit) =
        (&routes, |is_encrypted| move |request| Visit { request, from, is_encrypted });
    let conversation = async {
        let plain = |request| routes.answer(visit(false)(request));
        let Some(acceptor) = &security.for_admin else { return serve(stream, plain).await };
        match accept_for_admin(stream, acceptor).await {
            Ok(Ok(stream)) => serve(stream, |request| routes.answer(visit(true)(request))).await,
            Ok(Err(stream)) if security.clients == Requirement::Required => {
                let body = "This node requires TLS (tls.clients): use https://.\n";
                serve(stream, |_| ready(respond(StatusCode::BAD_REQUEST, TEXT, body.into()))).await;
            }
            Ok(Err(stream)) => serve(stream, plain).await,
            Err(_) => {}
        }
    };
    // No failure is logged: anybody could fill the log.
    let _ = tokio::time::timeout(CONNECTION_TIME_MAX, conversation).await;
}

/// Answers one request.
pub(crate) async fn serve<F: Future<Output = Response<String>>>(
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
    answer: impl Fn(Request<()>) -> F,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let response = answer(request.map(drop));
        async { Ok::<_, Infallible>(response.await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        // `nc` and its like close their half of the connection after the request.
        .half_close(true)
        .max_buf_size(REQUEST_BYTES_MAX)
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(stream), service);
    // hyper answers malformed requests itself.
    let _ = connection.await;
}

impl Routes {
    async fn answer(&self, visit: Visit) -> Response<String> {
        let (method, path) = (visit.request.method(), visit.request.uri().path());
        match &self.console {
            Some(console) if path.starts_with("/api/") => ask(console, visit).await,
            Some(console)
                if is_read(method)
                    && let Some(file) = console.file(path) =>
            {
                file
            }
            _ => answer(method, path, &self.shared),
        }
    }
}

/// Lets another thread answer. That goes on if the connection is closed meanwhile.
async fn ask(console: &Arc<dyn Console>, visit: Visit) -> Response<String> {
    let busy = || {
        respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, "The console is busy; try again.\n".into())
    };
    // Each request under way holds a reference, and so does the port.
    if Arc::strong_count(console) > CONSOLE_REQUESTS_MAX {
        return busy();
    }
    let (console, (answer, answered)) = (Arc::clone(console), oneshot::channel());
    // Not `spawn_blocking`, which panics at a limit of threads. Here the channel closes then.
    let thread = std::thread::Builder::new().name("console".to_owned());
    let _ = thread.spawn(move || answer.send(console.answer(&visit)));
    answered.await.unwrap_or_else(|_| busy())
}

fn is_read(method: &Method) -> bool {
    method == Method::GET || method == Method::HEAD
}

fn answer(method: &Method, path: &str, shared: &Shared) -> Response<String> {
    const USAGE: &str =
        "This is the admin port of a Coracle node: GET /metrics, /health, /ready or /live.\n";
    let (status, content_type, body) = match path {
        _ if !is_read(method) => (StatusCode::METHOD_NOT_ALLOWED, TEXT, USAGE.to_owned()),
        "/metrics" => (StatusCode::OK, prometheus_text::CONTENT_TYPE, metrics::render(shared)),
        "/health" => return report(Health::of(&shared.sample())),
        "/ready" => return report(Health::for_readiness(&shared.sample())),
        // Whoever asks this restarts the process, which helps neither a long start nor a peer.
        "/live" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        _ => (StatusCode::NOT_FOUND, TEXT, USAGE.to_owned()),
    };
    respond(status, content_type, body)
}

fn report(health: Health) -> Response<String> {
    let is_ok = health == Health::Ok;
    let status = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    respond(status, TEXT, health.line().to_owned())
}

fn respond(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
