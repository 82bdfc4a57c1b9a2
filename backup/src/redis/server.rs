//! The URL of a Redis server.

use std::fmt;

use coracle_setup::fatal::Fatal;
use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 6379;
const FORM: &str = "write redis://HOST:PORT, or redis://USER:PASSWORD@HOST:PORT; USER may be empty";

/// Where a server is, and how to log in. It is displayed as its address.
#[derive(PartialEq, Eq)]
pub struct Server {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
}

impl Server {
    /// Parses `redis://[[user]:password@]host[:port]`. `password` counts if the URL has none.
    ///
    /// # Errors
    /// If it has another form. The error quotes no part of it, since any could be the password.
    pub fn parse(url: &str, password: Option<Vec<u8>>) -> Result<Self, Fatal> {
        let refuse = |cause, fix| Fatal::usage("--from is not a usable URL", cause, fix);
        let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
        match &*scheme.to_ascii_lowercase() {
            "redis" | "valkey" => {}
            "rediss" | "valkeys" => {
                let fix = "fetch the dump with `redis-cli --tls --rdb dump.rdb`, and import that";
                return Err(refuse("TLS is not supported", fix));
            }
            _ => return Err(refuse("it does not begin with redis://", FORM)),
        }
        // People leave @ and / in passwords as they are, which URL libraries refuse or misread.
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (address, database) = place.split_once('/').unwrap_or((place, ""));
        if !matches!(database, "" | "0") {
            let fix = "end it with the port; a dump has all databases";
            return Err(refuse("something follows the address", fix));
        }
        let (host, port) =
            split_address(address).ok_or_else(|| refuse("bad host or port", FORM))?;
        // As for redis-cli, one word is a password.
        let (user, in_url) = login.split_once(':').unwrap_or(("", login));
        let decode = |text: &str| (!text.is_empty()).then(|| percent_decode_str(text).collect());
        let (user, password) = (decode(user), decode(in_url).or(password));
        Ok(Self { host: host.to_owned(), port, user, password })
    }
}

fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let port = if port.is_empty() { DEFAULT_PORT } else { port.strip_prefix(':')?.parse().ok()? };
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.:%".contains(it);
    (!host.is_empty() && host.chars().all(is_allowed)).then_some((host, port))
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_name_an_address_a_user_and_a_password() {
        let cases = [
            ("redis://cache", "cache:6379", "", "other"),
            (" REDIS://cache:1/0\n", "cache:1", "", "other"),
            ("valkey://[::1]:7000/", "[::1]:7000", "", "other"),
            ("redis://:secret@cache", "cache:6379", "", "secret"),
            ("redis://secret@cache", "cache:6379", "", "secret"),
            ("redis://ada:@cache", "cache:6379", "ada", "other"),
            ("redis://ada:a%40b%2f@cache", "cache:6379", "ada", "a@b/"),
            ("redis://ada:a@b/c:#?%@cache", "cache:6379", "ada", "a@b/c:#?%"),
        ];
        for (url, address, user, password) in cases {
            let server = Server::parse(url, Some(b"other".to_vec())).unwrap();
            assert_eq!(format!("{server} {server:?}"), format!("{address} {address}"), "{url}");
            assert_eq!(server.user.unwrap_or_default(), user.as_bytes(), "{url}");
            assert_eq!(server.password.unwrap(), password.as_bytes(), "{url}");
        }
    }

    #[test]
    fn errors_name_the_mistake_and_never_the_password() {
        let cases = [
            ("secret@cache:6379", "begin with redis://"),
            ("rediss://:secret@cache", "TLS"),
            ("redis://:secret@cache/3", "all databases"),
            ("redis://ada:secret", "bad host or port"),
            ("redis://:secret@", "bad host or port"),
            ("redis://:secret@cache:70000", "bad host or port"),
            ("redis://cache?password=secret", "bad host or port"),
        ];
        for (url, want) in cases {
            let text = Server::parse(url, None).unwrap_err().to_string();
            assert!(text.contains(want) && !text.contains("secret"), "{url}: {text}");
        }
    }
}
