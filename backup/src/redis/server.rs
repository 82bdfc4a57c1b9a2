//! A Redis server that an import fetches from.

use std::fmt;

use coracle_dial::{Access, Dialer, FileError, Url};
use coracle_setup::fatal::Fatal;

/// Where a server is, and how to log in. It is displayed as its address.
#[derive(Debug)]
pub struct Server {
    pub(super) endpoint: String,
    pub(super) dialer: Dialer,
}

impl Server {
    /// Parses `redis[s]://[[user]:password@]host[:port]`. `rest` has the certificates, and the
    /// password if the URL has none.
    ///
    /// # Errors
    /// If it has another form, or a file cannot be used. The error quotes no part of the URL, since
    /// any could be the password.
    pub fn parse(url: &str, rest: Access) -> Result<Self, Fatal> {
        const WHAT: &str = "--from is not a usable URL";
        let url = Url::parse(url).map_err(|it| Fatal::usage(WHAT, it.cause, it.fix))?;
        if url.database.is_some_and(|database| database != 0) {
            let fix = "end it with the port; a dump has all databases";
            return Err(Fatal::usage(WHAT, "it names a database", fix));
        }
        let [endpoint] = &url.endpoints[..] else {
            return Err(Fatal::usage(WHAT, "it names several servers", "give one --from for each"));
        };
        let endpoint = endpoint.clone();
        let dialer = Dialer::new(&Access::from(url).or(rest)).map_err(
            |FileError { what, cause, fix }| Fatal::usage(what, cause, for_source(&fix)),
        )?;
        Ok(Self { endpoint, dialer })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.endpoint)
    }
}

/// A fix that names the flags for the cluster, with those for the source in their place.
pub(super) fn for_source(fix: &str) -> String {
    let flags = ["cacert", "cert", "key", "sni"];
    flags
        .iter()
        .fold(fix.to_owned(), |fix, it| fix.replace(&format!("--{it}"), &format!("--from-{it}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_one_server_with_all_its_databases() {
        let parse = |url| Server::parse(url, Access::default());
        let server = parse("redis://ada:secret@[::1]/0").unwrap();
        assert_eq!(server.to_string(), "[::1]:6379");
        assert!(!format!("{server:?}").contains("secret"));
        let cases = [
            ("secret@cache:6379", "begin with redis://"),
            ("redis://:secret@cache/3", "all databases"),
            ("redis://:secret@a,b", "one --from for each"),
        ];
        for (url, want) in cases {
            let text = parse(url).unwrap_err().to_string();
            assert!(text.contains(want) && !text.contains("secret"), "{url}: {text}");
        }
    }
}
