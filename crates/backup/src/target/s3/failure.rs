//! Why a request failed, whether another attempt may help, and what the operator can do.

use std::time::{Duration, SystemTime};

use coracle_setup::fatal::Fatal;
use rusty_s3::Credentials;

use super::agent::QUOTED_CHARS_MAX;
use super::client::Response;
use super::environment::is_region;

/// A refusal is put down to the clock from this difference on. S3 allows 15 minutes.
const SKEW_MAX: Duration = Duration::from_secs(10 * 60);

pub(super) struct Failure {
    pub cause: String,
    pub fix: String,
    pub kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Worth another attempt, after at least this time.
    Transient(Duration),
    /// Transient, and the server does not say for how long.
    TooOften,
    /// The bucket must be in the host name.
    WantsVirtualHost,
    Full,
    Permanent,
}

impl Failure {
    /// No complete response has arrived from `server`.
    pub(super) fn broken(error: &ureq::Error, server: &str, keys: &Credentials) -> Self {
        let tls = match error {
            ureq::Error::Rustls(error) => Some(error),
            ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref()),
            _ => None,
        };
        let (kind, fix) = match tls {
            Some(rustls::Error::InvalidCertificate(_)) => (
                Kind::Permanent,
                "use a host name that the certificate has, and name its CA in AWS_CA_BUNDLE",
            ),
            Some(rustls::Error::InvalidMessage(_)) => {
                (Kind::Permanent, "if the server has no TLS, begin AWS_ENDPOINT_URL with http://")
            }
            _ => (
                Kind::Transient(Duration::ZERO),
                "check the network, AWS_ENDPOINT_URL and AWS_REGION",
            ),
        };
        let reason = match error {
            _ if let Some(tls) = tls => {
                coracle_tls::explain(tls).split("; ").next().unwrap_or_default().to_owned()
            }
            ureq::Error::Io(error) => error.to_string(),
            _ => error.to_string(),
        };
        let cause = format!("the connection to {server} failed: {}", quoted(&reason, keys));
        Self { cause, fix: fix.to_owned(), kind }
    }

    /// The server has answered a request, which was signed for `region`, with an error.
    pub(super) fn refused(response: &Response, region: &str, keys: &Credentials) -> Self {
        let (status, code) = (response.status, response.element("Code").unwrap_or_default());
        let mut cause = format!("the server answered {status}");
        for (separator, text) in [(" ", Some(code.clone())), (": ", response.element("Message"))] {
            if let Some(text) = text.filter(|text| !text.is_empty()) {
                cause = format!("{cause}{separator}{}", quoted(&text, keys));
            }
        }
        let kind = kind(response, &code);
        let named = response.header("x-amz-bucket-region").map(str::to_owned);
        let named = named.or_else(|| response.element("Region"));
        let skew = response.time("date").map(|date| {
            SystemTime::now().duration_since(date).unwrap_or_else(|ahead| ahead.duration())
        });
        let fix = match (kind, named.filter(|it| is_region(it) && it != region), skew) {
            (Kind::Full, ..) => {
                "raise the quota, free space, or keep fewer backups (--keep)".into()
            }
            (Kind::Transient(_) | Kind::TooOften, ..) => {
                "try again later, or raise AWS_MAX_ATTEMPTS".into()
            }
            (Kind::WantsVirtualHost, ..) => {
                "name the server in AWS_ENDPOINT_URL by its host name, without the bucket".into()
            }
            (_, Some(named), _) if matches!(status, 301 | 307 | 400) => {
                format!("the bucket is not in {region}: set AWS_REGION={named}")
            }
            (_, _, Some(skew)) if skew > SKEW_MAX && matches!(status, 400 | 403) => format!(
                "set the clock of this machine: it is {} minutes off the server's",
                (skew.as_secs() + 30) / 60
            ),
            _ => fix(status, &code).into(),
        };
        Self { cause, fix, kind }
    }

    pub(super) fn into_fatal(self, what: String, attempts: u32) -> Fatal {
        let after = if attempts > 1 { format!(" ({attempts} attempts)") } else { String::new() };
        let fatal = Fatal::failed(what, self.cause + &after, self.fix);
        Fatal { is_full_disk: self.kind == Kind::Full, ..fatal }
    }
}

fn kind(response: &Response, code: &str) -> Kind {
    // Servers other than Amazon's have codes of their own, with any status. Google's for a limit
    // of requests has "Quota" too.
    let means_full = ["Quota", "StorageFull", "InsufficientCapacity", "InsufficientStorage"];
    let is_full = means_full.iter().any(|word| code.contains(word)) && response.status != 429;
    let seconds = response.header("retry-after").and_then(|text| text.parse().ok());
    match (response.status, code) {
        (status, _) if status == 507 || is_full => Kind::Full,
        // Those of Alibaba and of Tencent.
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => Kind::WantsVirtualHost,
        (429, _) if seconds.is_none_or(|seconds| seconds == 0) => Kind::TooOften,
        // From 520 on they are Cloudflare's, for a server behind it that does not answer.
        (408 | 429 | 500 | 502..=504 | 520..=524, _)
        | (400, "RequestTimeout" | "IncompleteBody" | "BadDigest")
        | (409, "ConditionalRequestConflict" | "OperationAborted") => {
            Kind::Transient(Duration::from_secs(seconds.unwrap_or(0)))
        }
        _ => Kind::Permanent,
    }
}

fn fix(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "InvalidAccessKeyId") => {
            "the server does not know the access key: check AWS_ACCESS_KEY_ID or the profile, and \
             AWS_ENDPOINT_URL; a temporary key also needs AWS_SESSION_TOKEN"
        }
        (_, "SignatureDoesNotMatch") => {
            "the secret does not belong to the access key: check AWS_SECRET_ACCESS_KEY or the \
             profile"
        }
        (_, "ExpiredToken" | "TokenRefreshRequired" | "InvalidToken") => {
            "get new temporary credentials; a credentials file is read again while backups run, \
             AWS_SESSION_TOKEN is not"
        }
        (_, "RequestTimeTooSkewed") => "set the clock of this machine",
        (_, "NoSuchBucket") => "create the bucket, or check its name and AWS_ENDPOINT_URL",
        (_, "InvalidObjectState") => "bring the object back from its archive storage class",
        (300..=399, _) | (_, "AuthorizationQueryParametersError") => {
            "set AWS_REGION and AWS_ENDPOINT_URL to those of the bucket"
        }
        (_, "") => "check that AWS_ENDPOINT_URL names an S3 server, and not its web console",
        (401 | 403, _) => {
            "allow this access key or role s3:ListBucket and s3:GetObject, and for writing backups \
             s3:PutObject and s3:DeleteObject"
        }
        _ => "",
    }
}

/// Servers and proxies repeat parts of a request in their messages, and a signed URL is a secret.
fn quoted(text: &str, keys: &Credentials) -> String {
    let secrets = [Some(keys.secret()), keys.token()];
    let text = secrets.into_iter().flatten().fold(text.to_owned(), |text, secret| {
        // So short a secret would be told by the gaps that it leaves in ordinary words.
        if secret.len() < 8 { text } else { text.replace(secret, "…") }
    });
    let words =
        text.split_whitespace().map(|word| if word.contains(['=', '%']) { "…" } else { word });
    words.collect::<Vec<_>>().join(" ").chars().take(QUOTED_CHARS_MAX).collect()
}
