//! A server on loopback that answers as a test tells it to.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::{Environment, S3};

pub(super) const SECRET: &str = "the/secret+key";
pub(super) const TOKEN: &str = "the/session+token";

/// An answer that leaves the connection open and silent.
pub(super) const SILENCE: &str = "silence";

#[derive(Clone)]
pub(super) struct Seen {
    pub method: String,
    pub url: String,
    pub headers: HashMap<String, String>,
    /// Empty if the client waits for `100 Continue`, which is never sent.
    pub body: String,
}

pub(super) struct Mock {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Mock {
    /// Each connection gets one answer and is closed.
    pub(super) fn new(mut answer: impl FnMut(&Seen) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut mock =
            Self { address, seen: Arc::default(), is_stopped: Arc::default(), thread: None };
        let (seen, is_stopped) = (Arc::clone(&mock.seen), Arc::clone(&mock.is_stopped));
        mock.thread = Some(thread::spawn(move || {
            let mut silent = Vec::new();
            let streams = listener.incoming().flatten();
            for mut stream in streams.take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                let Some(request) = read(&stream) else { continue };
                let answer = answer(&request);
                seen.lock().unwrap().push(request);
                match answer.as_str() {
                    SILENCE => silent.push(stream),
                    _ => drop(stream.write_all(answer.as_bytes())),
                }
            }
        }));
        mock
    }

    /// Gives these answers in turn, and the last one from then on.
    pub(super) fn answering(answers: &[String]) -> Self {
        let (mut rest, last) = (Vec::from(answers).into_iter(), answers.last().unwrap().clone());
        Self::new(move |_| rest.next().unwrap_or_else(|| last.clone()))
    }

    /// A client that makes four attempts, with hardly a pause.
    pub(super) fn client(&self, address: &str) -> S3 {
        let variables = |name: &str| match name {
            "AWS_ENDPOINT_URL" => Some(self.url().into()),
            "AWS_ACCESS_KEY_ID" => Some("key".into()),
            "AWS_SECRET_ACCESS_KEY" => Some(SECRET.into()),
            "AWS_SESSION_TOKEN" => Some(TOKEN.into()),
            "AWS_MAX_ATTEMPTS" => Some("4".into()),
            _ => None,
        };
        let mut s3 = S3::new(address, Environment(&variables)).unwrap();
        s3.client.timeouts.backoff = Duration::from_micros(10);
        s3
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Each of the `headers` ends with CRLF.
pub(super) fn response(status: u16, headers: &str, body: &str) -> String {
    let len = body.len();
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {len}\r\n{headers}\r\n{body}"
    )
}

pub(super) fn refusal(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

fn read(stream: &TcpStream) -> Option<Seen> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
    let first = lines.next()?;
    let mut words = first.split(' ').map(str::to_owned);
    let headers: HashMap<_, _> = lines
        .filter_map(|line| line.split_once(": ").map(|(k, v)| (k.to_lowercase(), v.to_owned())))
        .collect();
    let len = headers.get("content-length").filter(|_| !headers.contains_key("expect"));
    let mut body = String::new();
    reader.take(len.map_or(0, |len| len.parse().unwrap())).read_to_string(&mut body).ok()?;
    Some(Seen { method: words.next()?, url: words.next()?, headers, body })
}
