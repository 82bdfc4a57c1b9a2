//! URLs of servers, as Redis clients write them, and endpoints.

use std::ffi::OsStr;

use coracle_text::Unusable;
use percent_encoding::percent_decode_str;

use crate::password::Password;

const DEFAULT_PORT: u16 = 6379;
const FORM: &str = "write redis://HOST:PORT, or redis://USER:PASSWORD@HOST:PORT; USER may be \
                    empty, and rediss:// means TLS";

/// The parts of `redis[s]://[[user]:password@]host[:port][,host[:port]...][/database]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// At least one, as `HOST:PORT`.
    pub endpoints: Vec<String>,
    /// Whether the scheme asks for TLS.
    pub is_tls: bool,
    /// The user, unless it is empty.
    pub user: Option<Vec<u8>>,
    /// The password, unless it is empty.
    pub password: Option<Password>,
    /// The number of the database.
    pub database: Option<u32>,
}

impl Url {
    /// Parses a URL. User and password may be percent-encoded.
    ///
    /// # Errors
    /// If it has another form. The error quotes no part of it, since any could be the password.
    pub fn parse(url: &str) -> Result<Self, Unusable> {
        let refuse = |cause: &str, fix: &str| Unusable { cause: cause.into(), fix: fix.into() };
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        let is_tls =
            is_tls(scheme).ok_or_else(|| refuse("it does not begin with redis://", FORM))?;
        let is_url = |part: &str| part.split_once("://").is_some_and(|it| is_scheme(it.0));
        if rest.split(',').skip(1).any(is_url) {
            let fix = "write all nodes in one, as in redis://USER:PASSWORD@HOST:PORT,HOST:PORT";
            return Err(refuse("there are several URLs", fix));
        }
        // People leave @ and / in passwords as they are, which URL libraries refuse or misread.
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        if place.contains(['?', '#']) {
            let fix = "end it with the port or the database; certificates are named by flags";
            return Err(refuse("it has options", fix));
        }
        let (addresses, database) = place.split_once('/').unwrap_or((place, ""));
        let database = (!database.is_empty()).then(|| database.parse()).transpose();
        let fix = "end it with the port, or with / and the number of a database";
        let database = database.map_err(|_| refuse("something follows the address", fix))?;
        let endpoints: Option<_> = addresses.split(',').map(with_port).collect();
        let endpoints = endpoints.ok_or_else(|| refuse("bad host or port", FORM))?;
        // As for redis-cli, one word is a password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let decode = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).collect());
        let (user, password) = (decode(user), decode(password).map(Password));
        Ok(Self { endpoints, is_tls, user, password, database })
    }
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub fn endpoint(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The host, without brackets, and the port. Redirects write IPv6 addresses without brackets.
pub fn split_endpoint(endpoint: &str) -> Option<(&str, u16)> {
    let (host, port) = endpoint.rsplit_once(':')?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port.parse().ok()?))
}

/// Hides the logins of the URLs among `words` in a `text` that quotes them, as usage errors do.
pub fn without_passwords(text: &str, words: &[impl AsRef<OsStr>]) -> String {
    words.iter().fold(text.to_owned(), |text, word| {
        let word = word.as_ref().to_string_lossy();
        match word.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@')) {
            Some((login, _)) => text.replace(&format!("://{login}@"), "://***@"),
            None => text,
        }
    })
}

fn is_scheme(text: &str) -> bool {
    is_tls(text.trim()).is_some()
}

fn is_tls(scheme: &str) -> Option<bool> {
    match &*scheme.to_ascii_lowercase() {
        "redis" | "valkey" => Some(false),
        "rediss" | "valkeys" => Some(true),
        _ => None,
    }
}

fn with_port(address: &str) -> Option<String> {
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let port = if port.is_empty() { DEFAULT_PORT } else { port.strip_prefix(':')?.parse().ok()? };
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.:%".contains(it);
    (!host.is_empty() && host.chars().all(is_allowed)).then(|| endpoint(host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_endpoints_a_user_and_a_password() {
        let cases = [
            ("redis://cache", "cache:6379", "", ""),
            (" REDIS://cache:1/0\n", "cache:1", "", ""),
            ("valkey://[::1]:7000/", "[::1]:7000", "", ""),
            ("redis://:secret@cache", "cache:6379", "", "secret"),
            ("redis://secret@cache", "cache:6379", "", "secret"),
            ("redis://ada:@cache", "cache:6379", "ada", ""),
            ("redis://a%3Ada:a%40b%2f@cache", "cache:6379", "a:da", "a@b/"),
            ("redis://ada:a@b/c:#?%,@cache", "cache:6379", "ada", "a@b/c:#?%,"),
            ("redis://ada:b@a:1,[::1],c/2", "a:1 [::1]:6379 c:6379", "ada", "b"),
        ];
        for (text, endpoints, user, password) in cases {
            let url = Url::parse(text).unwrap();
            assert_eq!(url.endpoints.join(" "), endpoints, "{text}");
            assert_eq!(url.user.unwrap_or_default(), user.as_bytes(), "{text}");
            assert_eq!(url.password.map(|it| it.0).unwrap_or_default(), password.as_bytes());
            assert!(!url.is_tls, "{text}");
        }
        let url = Url::parse("rediss://:secret@cache/3").unwrap();
        assert_eq!((url.is_tls, url.database), (true, Some(3)));
        assert!(format!("{url:?}").contains("Password(hidden)"));
    }

    #[test]
    fn errors_name_the_mistake_and_never_the_password() {
        let cases = [
            ("secret@cache:6379", "begin with redis://"),
            ("https://:secret@cache", "begin with redis://"),
            ("redis://:secret@cache/secret", "follows the address"),
            ("redis://ada:secret", "bad host or port"),
            ("redis://:secret@", "bad host or port"),
            ("redis://:secret@cache:70000", "bad host or port"),
            ("redis://:secret@a,", "bad host or port"),
            ("redis://cache?password=secret", "has options"),
            ("redis://:secret@a,rediss://:secret@b", "several URLs"),
        ];
        for (url, want) in cases {
            let text = Url::parse(url).unwrap_err().to_string();
            assert!(text.contains(want) && !text.contains("secret"), "{url}: {text}");
        }
    }

    #[test]
    fn a_quoted_url_loses_its_login() {
        let words = ["status", "rediss://ada:se@cret@db", "--url=redis://db"];
        let text = without_passwords("unexpected 'rediss://ada:se@cret@db'", &words);
        assert_eq!(text, "unexpected 'rediss://***@db'");
    }
}
