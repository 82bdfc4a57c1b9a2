//! An S3 server in memory, with the differences that providers document. It checks no signature;
//! `s3` has a real server for that.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use httpdate::fmt_http_date as http_date;

/// The one bucket, and a prefix in it.
pub const ADDRESS: &str = "s3://bucket/main";
/// No such host exists. The server itself is the proxy that leads there.
const HOST: &str = "store.test";
/// Objects in a page of a listing.
const PAGE: usize = 3;

/// Whose behaviour the server has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Conditional writes.
    Amazon,
    /// Another XML namespace, conditions that are ignored, 404 for a delete of nothing, and one
    /// write to an object in a second.
    Google,
    /// One write to an object in a second.
    Cloudflare,
    /// The bucket in the host name, no XML namespace, and conditions that are refused.
    Alibaba,
}

/// Gets the method and the object's name before a request is served. It may block, and may return
/// the status with which to refuse it; 0 closes the connection.
type Hook = dyn Fn(&str, &str) -> Option<u16> + Send + Sync;

/// A server on loopback, which runs until the process ends.
#[derive(Clone)]
pub struct Store {
    provider: Provider,
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// By name, with the time of the write.
    objects: BTreeMap<String, (Vec<u8>, SystemTime)>,
    written_at: HashMap<String, Instant>,
    ahead: Duration,
    hook: Option<Arc<Hook>>,
}

struct Request {
    method: String,
    path: String,
    query: HashMap<String, String>,
    headers: HashMap<String, String>,
    body: Vec<u8>,
}

/// The status, headers that each end with CRLF, and the body.
type Response = (u16, String, Vec<u8>);

impl Store {
    /// Starts an empty one.
    pub fn start(provider: Provider) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("bind");
        let address = format!("http://{}", listener.local_addr().expect("it is bound"));
        let store = Self { provider, address, state: Arc::default() };
        let shared = store.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let store = shared.clone();
                thread::spawn(move || store.serve(stream));
            }
        });
        store
    }

    /// The environment of a client.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let mut all =
            vec![("AWS_ACCESS_KEY_ID", "key".into()), ("AWS_SECRET_ACCESS_KEY", "x".into())];
        all.push(("AWS_ENDPOINT_URL", self.address.clone()));
        if self.provider == Provider::Alibaba {
            all[2].1 = format!("http://{HOST}");
            all.push(("ALL_PROXY", self.address.clone()));
        }
        all
    }

    /// Replaces the hook.
    pub fn on_request(&self, hook: impl Fn(&str, &str) -> Option<u16> + Send + Sync + 'static) {
        self.state().hook = Some(Arc::new(hook));
    }

    /// Puts the server's clock forward so far that a lock lapses.
    pub fn let_locks_lapse(&self) {
        self.state().ahead += Duration::from_secs(61);
    }

    /// The names of the objects that begin so, behind the prefix.
    pub fn names(&self, start: &str) -> Vec<String> {
        let state = self.state();
        let names = state.objects.keys().filter_map(|name| name.strip_prefix("main/"));
        names.filter(|name| name.starts_with(start)).map(str::to_owned).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while it is held")
    }

    fn serve(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut input = BufReader::new(stream.try_clone()?);
        while let Some(request) = Request::read(&mut input, &mut stream)? {
            let (status, headers, body) = match self.answer(&request) {
                (0, ..) => break,
                response => response,
            };
            let (len, date) = (body.len(), http_date(SystemTime::now() + self.state().ahead));
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {len}\r\ndate: {date}\r\n");
            stream.write_all(&[head.as_bytes(), headers.as_bytes(), b"\r\n", &body].concat())?;
        }
        Ok(())
    }

    fn answer(&self, request: &Request) -> Response {
        let Request { method, path, headers, .. } = request;
        let name = match self.provider {
            Provider::Alibaba if headers["host"] != format!("bucket.{HOST}") => {
                return refusal(403, "SecondLevelDomainForbidden");
            }
            // A proxy gets the whole URL.
            Provider::Alibaba => path.splitn(4, '/').last().expect("a path"),
            _ => &path["/bucket/".len()..],
        };
        let hook = self.state().hook.clone();
        if let Some(status) = hook.and_then(|hook| hook(method, name)) {
            return refusal(status, "SlowDown");
        }
        let state = &mut *self.state();
        let is_limited = matches!(self.provider, Provider::Google | Provider::Cloudflare);
        if is_limited && method != "GET" {
            if state.written_at.get(name).is_some_and(|at| at.elapsed() < Duration::from_secs(1)) {
                return refusal(429, "TooManyRequests");
            }
            state.written_at.insert(name.to_owned(), Instant::now());
        }
        match (method.as_str(), state.objects.get(name)) {
            ("GET", _) if request.query.contains_key("list-type") => self.list(state, request),
            ("PUT", _) => self.put(state, name, request),
            ("DELETE", found) if found.is_some() || self.provider != Provider::Google => {
                state.objects.remove(name);
                (204, String::new(), Vec::new())
            }
            (_, None) => refusal(404, "NoSuchKey"),
            (_, Some((bytes, time))) => {
                let head =
                    format!("etag: {}\r\nlast-modified: {}\r\n", etag(bytes), http_date(*time));
                let range =
                    headers.get("range").and_then(|it| it["bytes=".len()..].split_once('-'));
                let Some((first, last)) = range else { return (200, head, bytes.clone()) };
                let head = format!("{head}content-range: bytes {first}-{last}/{}\r\n", bytes.len());
                let [first, last] = [first, last].map(|it| it.parse::<usize>().expect("a number"));
                (206, head, bytes[first..=last].to_vec())
            }
        }
    }

    fn put(&self, state: &mut State, name: &str, request: &Request) -> Response {
        let old = state.objects.get(name).map(|it| etag(&it.0));
        let is_met = match (request.headers.get("if-match"), request.headers.get("if-none-match")) {
            (None, None) => true,
            _ if self.provider == Provider::Google => true,
            _ if self.provider == Provider::Alibaba => return refusal(400, "NotImplemented"),
            (wanted, _) => wanted == old.as_ref(),
        };
        if !is_met {
            return refusal(412, "PreconditionFailed");
        }
        let object = (request.body.clone(), SystemTime::now() + state.ahead);
        state.objects.insert(name.to_owned(), object);
        (200, String::new(), Vec::new())
    }

    fn list(&self, state: &State, Request { query, .. }: &Request) -> Response {
        let after = query.get("continuation-token").cloned().unwrap_or_default();
        let is_wanted = |name: &String| name.starts_with(&query["prefix"]) && *name > after;
        let objects: Vec<_> = state.objects.iter().filter(|it| is_wanted(it.0)).collect();
        let (namespace, more) = match self.provider {
            Provider::Google => {
                (" xmlns='http://doc.s3.amazonaws.com/2006-03-01'", "<Generation>1</Generation>")
            }
            Provider::Alibaba => ("", "<Type>Normal</Type>"),
            _ => (" xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"", ""),
        };
        let mut xml = format!("<?xml version='1.0'?>\n<ListBucketResult{namespace}>");
        xml += &format!("<IsTruncated>{}</IsTruncated>", objects.len() > PAGE);
        if objects.len() > PAGE {
            let last = objects[PAGE - 1].0;
            xml += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        for (name, (bytes, _)) in objects.into_iter().take(PAGE) {
            let len = bytes.len();
            xml += &format!("<Contents><Key>{name}</Key>{more}<Size>{len}</Size></Contents>");
        }
        (200, String::new(), (xml + "</ListBucketResult>").into())
    }
}

impl Request {
    fn read(input: &mut BufReader<TcpStream>, output: &mut TcpStream) -> io::Result<Option<Self>> {
        let mut lines =
            input.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
        let Some(first) = lines.next() else { return Ok(None) };
        let header =
            |line: String| line.split_once(": ").map(|it| (it.0.to_lowercase(), it.1.into()));
        let headers: HashMap<_, String> = lines.filter_map(header).collect();
        if headers.contains_key("expect") {
            output.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        let len = headers.get("content-length").map_or(0, |it| it.parse().expect("a number"));
        let mut body = vec![0; len];
        input.read_exact(&mut body)?;
        let words: Vec<_> = first.split([' ', '?']).collect();
        let query = form_urlencoded::parse(words[2].as_bytes()).into_owned().collect();
        Ok(Some(Self { method: words[0].into(), path: words[1].into(), query, headers, body }))
    }
}

fn refusal(status: u16, code: &str) -> Response {
    (status, String::new(), format!("<Error><Code>{code}</Code></Error>").into())
}

fn etag(bytes: &[u8]) -> String {
    format!("\"{:x?}\"", &hmac_sha256::Hash::hash(bytes)[..8]).replace(['[', ']', ',', ' '], "")
}
