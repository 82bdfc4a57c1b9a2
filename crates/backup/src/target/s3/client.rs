//! Signed requests over HTTP, with timeouts and retries. Every request may be sent twice.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use std::{fmt, thread};

use base64::Engine as _;
use coracle_setup::fatal::Fatal;
use md5::{Digest as _, Md5};
use rusty_s3::{Credentials, S3Action};
use ureq::http::{self, HeaderMap};

use super::agent::new_agent;
use super::failure::{Failure, Kind};
use super::settings::Settings;
use crate::target::read_at_most;

/// How long a signature is valid. Each attempt is signed anew.
const SIGNED_FOR: Duration = Duration::from_secs(15 * 60);
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// The most that is read of a response that is no object or listing.
const MESSAGE_BYTES_MAX: u64 = 64 << 10;
/// A larger upload first asks whether it is welcome. A server that refuses it halfway closes the
/// connection, and its reason is lost.
const UNANNOUNCED_BYTES_MAX: usize = 256 << 10;

/// Clones share settings and connections.
#[derive(Clone)]
pub(super) struct Client {
    pub settings: Arc<Settings>,
    pub timeouts: Timeouts,
    agent: Arc<OnceLock<Result<ureq::Agent, Fatal>>>,
}

#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    pub attempts: u32,
    /// The longest wait before the second attempt. It doubles with each further one.
    pub backoff: Duration,
    /// How long a connection may make no progress.
    pub silence: Duration,
    /// How long one attempt may take.
    pub total: Duration,
}

/// Names are relative to the prefix.
#[derive(Clone, Copy)]
pub(super) enum Request<'a> {
    /// Reads at most `limit` bytes. With an offset it asks only for these.
    Get {
        name: &'a str,
        offset: Option<u64>,
        limit: u64,
    },
    Put {
        name: &'a str,
        bytes: &'a [u8],
        condition: Option<(&'static str, &'a str)>,
    },
    Delete {
        name: &'a str,
    },
    List {
        folder: &'a str,
        token: Option<&'a str>,
        limit: u64,
    },
}

pub(super) struct Response {
    pub status: u16,
    pub body: Vec<u8>,
    headers: HeaderMap,
}

impl Client {
    pub(super) fn new(settings: Settings) -> Self {
        let timeouts = Timeouts {
            attempts: settings.attempts,
            backoff: Duration::from_millis(250),
            silence: Duration::from_secs(60),
            total: Duration::from_secs(30 * 60),
        };
        Self { settings: Arc::new(settings), timeouts, agent: Arc::default() }
    }

    /// The response is a success, or a refusal that the caller has a use for: see `is_answer`.
    pub(super) fn send(&self, request: Request<'_>) -> Result<Response, Fatal> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let keys = self.settings.credentials.current()?;
            let was_in_path = !self.settings.uses_virtual_host();
            let failure = match self.exchange(self.agent()?, request, &keys) {
                Ok(response) if request.is_answer(&response) => return Ok(response),
                Ok(response) => Failure::refused(&response, self.settings.bucket().region(), &keys),
                Err(error) => Failure::broken(&error, &self.settings.server(), &keys),
            };
            match failure.kind {
                Kind::Transient(at_least) if attempt < self.timeouts.attempts => {
                    thread::sleep(backoff(self.timeouts.backoff, attempt, at_least));
                }
                // R2 and Google take one write to an object in a second, which is four first waits.
                Kind::TooOften if attempt < self.timeouts.attempts => {
                    let first = self.timeouts.backoff;
                    thread::sleep(backoff(first, attempt, 4 * first));
                }
                Kind::WantsVirtualHost if was_in_path && self.settings.use_virtual_host() => {}
                _ => return Err(failure.into_fatal(self.cannot(request), attempt)),
            }
        }
    }

    /// The first line of an error.
    pub(super) fn cannot(&self, request: Request<'_>) -> String {
        let (verb, name) = match request {
            Request::Get { name, .. } => ("read", name),
            Request::Put { name, .. } => ("write", name),
            Request::Delete { name } => ("remove", name),
            Request::List { folder, .. } => ("list", folder),
        };
        format!("cannot {verb} {self}/{name}")
    }

    fn exchange(
        &self,
        agent: &ureq::Agent,
        request: Request<'_>,
        keys: &Credentials,
    ) -> Result<Response, ureq::Error> {
        let (head, mut limit) = (self.head(request, keys), MESSAGE_BYTES_MAX);
        let response = match request {
            Request::Put { bytes, .. } => self.run(agent, head.body(bytes)?)?,
            _ => self.run(agent, head.body(())?)?,
        };
        let (parts, body) = response.into_parts();
        if let Request::Get { limit: wanted, .. } | Request::List { limit: wanted, .. } = request
            && parts.status.is_success()
        {
            limit = wanted;
        }
        // A connection is used again only if the end of the body was seen.
        let mut body = read_at_most(body.into_reader(), limit.saturating_add(1))?;
        body.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
        Ok(Response { status: parts.status.as_u16(), body, headers: parts.headers })
    }

    fn run(
        &self,
        agent: &ureq::Agent,
        request: http::Request<impl ureq::AsSendBody>,
    ) -> Result<http::Response<ureq::Body>, ureq::Error> {
        let Timeouts { silence, total, .. } = self.timeouts;
        let request = agent.configure_request(request).timeout_global(Some(total));
        agent.run(request.timeout_per_read(Some(silence)).timeout_per_write(Some(silence)).build())
    }

    fn head(&self, request: Request<'_>, keys: &Credentials) -> http::request::Builder {
        let (bucket, keys) = (self.settings.bucket(), Some(keys));
        let key = |name: &str| format!("{}{name}", self.settings.prefix);
        match request {
            Request::Get { name, offset, limit } => {
                let range = offset.map(|first| format!("bytes={first}-{}", first + limit - 1));
                let head = signed(bucket.get_object(keys, &key(name)), []);
                range.into_iter().fold(head, |head, range| head.header("range", range))
            }
            Request::Put { name, bytes, condition } => {
                // Of all checksums, this is the one that every server knows.
                let sum = base64::engine::general_purpose::STANDARD.encode(Md5::digest(bytes));
                let (key, headers) = (key(name), condition.into_iter());
                let headers = headers.chain([("content-md5", sum.as_str())]);
                let head = signed(bucket.put_object(keys, &key), headers);
                let is_large = bytes.len() > UNANNOUNCED_BYTES_MAX;
                if is_large { head.header("expect", "100-continue") } else { head }
            }
            Request::Delete { name } => signed(bucket.delete_object(keys, &key(name)), []),
            Request::List { folder, token, .. } => {
                let mut list = bucket.list_objects_v2(keys);
                list.with_prefix(key(folder) + "/");
                list.with_delimiter("/");
                if let Some(token) = token {
                    list.with_continuation_token(token);
                }
                signed(list, [])
            }
        }
    }

    fn agent(&self) -> Result<&ureq::Agent, Fatal> {
        let (url, ca_bundle) = (self.settings.bucket().base_url(), &self.settings.ca_bundle);
        let new =
            || new_agent(url.scheme(), url.host_str().unwrap_or_default(), ca_bundle.as_deref());
        self.agent.get_or_init(new).as_ref().map_err(Fatal::clone)
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = format!("s3://{}/{}", self.settings.bucket().name(), self.settings.prefix);
        f.write_str(address.trim_end_matches('/'))
    }
}

impl Request<'_> {
    fn is_answer(self, response: &Response) -> bool {
        match (self, response.status) {
            (_, 200..300)
            | (Self::Get { offset: Some(_), .. }, 416)
            | (Self::Put { condition: Some(_), .. }, 412) => true,
            (Self::Put { condition: Some(_), .. }, _) if response.refuses_condition() => true,
            // A missing bucket, or a server that is not S3, must not look like a missing object.
            (
                Self::Get { .. } | Self::Delete { .. } | Self::Put { condition: Some(_), .. },
                404,
            ) => response.element("Code").is_some_and(|code| code == "NoSuchKey"),
            _ => false,
        }
    }
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(super) fn time(&self, header: &str) -> Option<SystemTime> {
        httpdate::parse_http_date(self.header(header)?).ok()
    }

    /// Whether the server does not know conditions on a write, as Alibaba's does not.
    pub(super) fn refuses_condition(&self) -> bool {
        let is_unknown = |code: String| code == "NotImplemented" || code == "InvalidArgument";
        self.status == 501 || (self.status == 400 && self.element("Code").is_some_and(is_unknown))
    }

    /// The text of an element of an error document, which is flat.
    pub(super) fn element(&self, name: &str) -> Option<String> {
        let body = String::from_utf8_lossy(&self.body);
        let (text, _) = body.split_once(&format!("<{name}>"))?.1.split_once('<')?;
        let entities = [("&#39;", "'"), ("&apos;", "'"), ("&#34;", "\""), ("&quot;", "\"")];
        Some(entities.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to)))
    }
}

fn signed<'a, A: S3Action<'a>>(
    mut action: A,
    headers: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> http::request::Builder {
    let mut head = http::Request::builder().method(A::METHOD.to_str());
    for (name, value) in headers {
        action.headers_mut().insert(name, value);
        head = head.header(name, value);
    }
    head.uri(action.sign(SIGNED_FOR).as_str())
}

/// The wait after the failure of attempt number `attempt`: exponential, with full jitter.
pub(super) fn backoff(first: Duration, attempt: u32, at_least: Duration) -> Duration {
    let ceiling = first.saturating_mul(2_u32.saturating_pow(attempt - 1)).min(BACKOFF_MAX);
    let share = RandomState::new().hash_one(()) as f64 / u64::MAX as f64;
    ceiling.mul_f64(share).max(at_least.min(BACKOFF_MAX))
}
