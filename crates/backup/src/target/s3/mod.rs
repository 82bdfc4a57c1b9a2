//! Objects below a prefix in an S3 bucket.

mod agent;
mod client;
mod credentials;
mod environment;
mod failure;
mod lease;
#[cfg(test)]
mod mock;
mod role;
mod settings;
#[cfg(test)]
mod tests;
mod tls;

use std::fmt;
use std::sync::Mutex;

use coracle_setup::fatal::Fatal;
use rusty_s3::actions::ListObjectsV2;

use self::client::{Client, Request};
pub(super) use self::environment::Environment;
use self::lease::Holding;
pub(super) use self::lease::Lease;
use self::settings::Settings;

/// A page lists up to 1,000 objects.
const PAGES_MAX: usize = 10_000;
const PAGE_BYTES_MAX: u64 = 8 << 20;

pub(super) struct S3 {
    client: Client,
    holding: Mutex<Holding>,
}

impl S3 {
    /// `address` is what follows `s3://`. Files are read, and the server is asked, only later.
    pub(super) fn new(address: &str, environment: Environment<'_>) -> Result<Self, Fatal> {
        let client = Client::new(Settings::new(address, environment)?);
        Ok(Self { client, holding: Mutex::default() })
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), Fatal> {
        self.client.send(Request::Put { name, bytes, condition: None }).map(drop)
    }

    /// At most `limit` bytes, of the range at `offset` or else of the whole object.
    pub(super) fn read(
        &self,
        name: &str,
        offset: Option<u64>,
        limit: u64,
    ) -> Result<Option<Vec<u8>>, Fatal> {
        let request = Request::Get { name, offset, limit };
        let response = self.client.send(request)?;
        let first = match (response.status, response.header("content-range")) {
            (404, _) => return Ok(None),
            (416, _) => return Ok(Some(Vec::new())),
            // Rclone sends ranges with the status 200.
            (_, Some(range)) => {
                range.strip_prefix("bytes ").and_then(|it| it.split_once('-')?.0.parse().ok())
            }
            (206, None) => None,
            (_, None) => Some(0),
        };
        if first == Some(offset.unwrap_or(0)) {
            return Ok(Some(response.body));
        }
        Err(self.misbehaves(request, "the server did not send the range that was asked for"))
    }

    pub(super) fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Fatal> {
        let prefix = format!("{}{folder}/", self.client.settings.prefix);
        let request = |token| Request::List { folder, token, limit: PAGE_BYTES_MAX };
        let unreadable = || self.misbehaves(request(None), "the answer is no complete listing");
        let (mut objects, mut token) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let next = Request::List { folder, token: token.as_deref(), limit: PAGE_BYTES_MAX };
            let body = self.client.send(next)?.body;
            let page = in_amazons_namespace(&body).map(|it| ListObjectsV2::parse_response(&it));
            let page = page.and_then(Result::ok).ok_or_else(unreadable)?;
            for object in page.contents {
                // To skip it would hide a backup, whose data the next pruning would then delete.
                let name = object.key.strip_prefix(&prefix).ok_or_else(|| {
                    self.misbehaves(next, "the listing has an object outside the prefix")
                })?;
                if !name.contains('/') {
                    objects.push((format!("{folder}/{name}"), object.size.ok_or_else(unreadable)?));
                }
            }
            match page.next_continuation_token {
                None => return Ok(objects),
                same if same == token => break,
                next => token = next,
            }
        }
        Err(self.misbehaves(request(None), "the listing does not end"))
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), Fatal> {
        self.client.send(Request::Delete { name }).map(drop)
    }

    pub(super) fn lock(&self) -> Result<Lease<'_>, Fatal> {
        Lease::acquire(&self.client, &self.holding, lease::RENEW_EVERY)
    }

    pub(super) fn stop_writing(&self) {
        lease::stop_writing(&self.client, &self.holding);
    }

    fn misbehaves(&self, request: Request<'_>, cause: &str) -> Fatal {
        let server = self.client.settings.server();
        let fix = format!("check that {server} is an S3 server, and that no proxy is in the way");
        Fatal::failed(self.client.cannot(request), cause, fix)
    }
}

/// Google's listings have another XML namespace, and Alibaba's have none. `None` for one that is
/// cut off, which the parser would take for a shorter one.
fn in_amazons_namespace(listing: &[u8]) -> Option<String> {
    let listing = String::from_utf8_lossy(listing);
    let (_, content) = listing.split_once("<ListBucketResult")?.1.split_once('>')?;
    let root = "<ListBucketResult xmlns='http://s3.amazonaws.com/doc/2006-03-01/'>";
    content.contains("</ListBucketResult>").then(|| format!("{root}{content}"))
}

impl fmt::Display for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}
