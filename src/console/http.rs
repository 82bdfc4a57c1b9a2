//! The console's files, and the headers and checks that keep other sites away from it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::str::FromStr;

use coracle_dial::ClientError;
use coracle_dial::error_kind::ErrorKind;
use coracle_server::Visit;
use coracle_text::one_line;
use hyper::header::{self, AsHeaderName, HeaderValue};
use hyper::http::uri::Authority;
use hyper::{Response, StatusCode};
use serde_json::json;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Path, type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/page/icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("/page/activity.js", SCRIPT, include_str!("page/activity.js")),
    ("/page/api.js", SCRIPT, include_str!("page/api.js")),
    ("/page/charts.js", SCRIPT, include_str!("page/charts.js")),
    ("/page/clients.js", SCRIPT, include_str!("page/clients.js")),
    ("/page/ctl.js", SCRIPT, include_str!("page/ctl.js")),
    ("/page/dom.js", SCRIPT, include_str!("page/dom.js")),
    ("/page/format.js", SCRIPT, include_str!("page/format.js")),
    ("/page/health.js", SCRIPT, include_str!("page/health.js")),
    ("/page/history.js", SCRIPT, include_str!("page/history.js")),
    ("/page/keys.js", SCRIPT, include_str!("page/keys.js")),
    ("/page/main.js", SCRIPT, include_str!("page/main.js")),
    ("/page/nodes.js", SCRIPT, include_str!("page/nodes.js")),
    ("/page/shards.js", SCRIPT, include_str!("page/shards.js")),
    ("/page/workload.js", SCRIPT, include_str!("page/workload.js")),
];

/// The browser loads only these files, and refuses to parse any string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Why a request is not answered, in words for the visitor.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) text: String,
}

/// The parameters of a request.
pub(super) struct Query(HashMap<String, String>);

pub(super) fn file(path: &str) -> Option<Response<String>> {
    let &(_, content_type, content) = FILES.iter().find(|file| file.0 == path)?;
    Some(respond(content_type, content.to_owned()))
}

pub(super) fn json(body: String) -> Response<String> {
    respond("application/json", body)
}

fn respond(content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        // Values must not stay on the visitor's disk, and files change with the binary.
        (header::CACHE_CONTROL, "no-store"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    response.headers_mut().extend(headers);
    response
}

pub(super) fn header_of(visit: &Visit, name: impl AsHeaderName) -> Option<&str> {
    visit.request.headers().get(name)?.to_str().ok()
}

/// Refuses what a page of another origin has sent. Another port of the same host gets the cookie.
pub(super) fn check_site(visit: &Visit) -> Result<(), Refusal> {
    match header_of(visit, "sec-fetch-site") {
        None | Some("same-origin" | "none") => Ok(()),
        Some(_) => Err(Refusal::new(StatusCode::FORBIDDEN, "Another site has sent this request.")),
    }
}

/// Whether no stranger's DNS can have led a browser to this node by the name in `Host`. Such a
/// page could read a console without a login (DNS rebinding).
pub(super) fn is_own_host(host: &str, advertised: &str) -> bool {
    let Ok(authority) = Authority::from_str(host) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    let is_named = |own: &str| name.eq_ignore_ascii_case(own);
    IpAddr::from_str(name).is_ok() || is_named("localhost") || is_named(advertised)
}

impl Refusal {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }

    /// From the error reply of a node.
    pub(super) fn of_reply(text: &str) -> Self {
        let status = match ErrorKind::of(text) {
            ErrorKind::NoPermission => StatusCode::FORBIDDEN,
            kind if kind.needs_password() => StatusCode::UNAUTHORIZED,
            kind if kind.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, one_line(text.as_bytes()))
    }
}

impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        let text = error.into_cause();
        // The text begins with the endpoint.
        let cause = text.split_once(": ").map_or("", |(_, cause)| cause);
        if ErrorKind::of(cause).needs_password() {
            return Self::new(StatusCode::UNAUTHORIZED, "The user or the password is wrong.");
        }
        let text = format!("The console has no reply from its own node: {text}");
        Self::new(StatusCode::SERVICE_UNAVAILABLE, one_line(text.as_bytes()))
    }
}

impl From<Refusal> for Response<String> {
    fn from(refusal: Refusal) -> Self {
        let mut response = json(json!({ "error": refusal.text }).to_string());
        *response.status_mut() = refusal.status;
        response
    }
}

impl Query {
    pub(super) fn of(visit: &Visit) -> Self {
        let query = visit.request.uri().query().unwrap_or_default();
        Self(form_urlencoded::parse(query.as_bytes()).into_owned().collect())
    }

    /// Empty if it is missing.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// 0 if it is missing.
    pub(super) fn number<T: FromStr + Default>(&self, name: &str) -> Result<T, Refusal> {
        match self.text(name) {
            "" => Ok(T::default()),
            text => text.parse().map_err(|_| Self::malformed(name)),
        }
    }

    pub(super) fn malformed(name: &str) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, format!("The parameter `{name}` is malformed."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_own_names_are_trusted() {
        for (host, want) in [
            ("127.0.0.1:7301", true),
            ("[::1]:7301", true),
            ("LocalHost", true),
            ("db1.internal:7301", true),
            ("localhost.example.com", false),
            ("127.0.0.1.example.com:7301", false),
            ("", false),
        ] {
            assert_eq!(is_own_host(host, "db1.internal"), want, "{host}");
        }
    }
}
