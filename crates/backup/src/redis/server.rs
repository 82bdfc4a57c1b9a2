//! A Redis server that an import fetches from.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coracle_dial::{Access, DialError, Dialer, FileError, Url, advice};
use coracle_setup::fatal::Fatal;
use coracle_tls::Stream;

use crate::stalls::{Wait, Waits};

const CONNECT_MAX: Duration = Duration::from_secs(5);
const LOGIN_FIX: &str =
    "give user and password as redis://USER:PASSWORD@HOST:PORT, or set REDISCLI_AUTH";
const PIN_FIX: &str = "name the file of that very certificate with --from-pin";

/// Where a server is, and how to log in. It is displayed as its address.
#[derive(Debug)]
pub struct Server {
    pub(super) endpoint: String,
    dialer: Dialer,
    access: Access,
    waits: Option<Arc<Waits>>,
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
        let access = Access::from(url).or(rest);
        Ok(Self { endpoint, dialer: Dialer::new(&access).map_err(unusable)?, access, waits: None })
    }

    /// The same with TLS, and it must show exactly the certificate in this file.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn pinned(self, certificate: &Path) -> Result<Self, Fatal> {
        Ok(Self {
            dialer: self.dialer.pinned(certificate, &self.access).map_err(unusable)?,
            ..self
        })
    }

    /// The same, and whenever an operation has waited for it for some seconds, another thread
    /// passes a sentence about that to `report`.
    #[must_use]
    pub fn reporting_stalls(self, report: impl Fn(&str) + Send + 'static) -> Self {
        Self { waits: Some(Waits::of_source(self.endpoint.clone(), report)), ..self }
    }

    /// Begins a wait that is reported if it lasts.
    pub(super) fn wait(&self) -> Wait<'_> {
        Wait::begin(self.waits.as_deref())
    }

    /// Connects and logs in. Later reads and writes may take `timeout`.
    pub(super) fn connect(&self, timeout: Duration) -> Result<Stream, DialError> {
        let _wait = self.wait();
        let stream = self.dialer.open(&self.endpoint, CONNECT_MAX)?;
        stream.socket().set_read_timeout(Some(timeout))?;
        stream.socket().set_write_timeout(Some(timeout))?;
        Ok(stream)
    }

    /// What to tell the user about an error of [`Self::connect`].
    pub(super) fn explain(&self, error: DialError) -> Fatal {
        match error {
            DialError::Unreachable(why) => {
                Fatal::failed(format!("cannot reach {self}"), why, "check --from")
            }
            DialError::Refused { cause, fix } => {
                let fix = match () {
                    () if Some(&*fix) == advice("NOAUTH") => LOGIN_FIX.to_owned(),
                    () if coracle_tls::lacks_names(&cause) => PIN_FIX.to_owned(),
                    () => for_source(&fix),
                };
                Fatal::failed(format!("cannot connect to {self}"), cause, fix)
            }
        }
    }

    /// Its user and its address, which mark a file as fetched from it.
    pub(super) fn mark(&self) -> Vec<u8> {
        [self.access.user.as_deref().unwrap_or_default(), b"@", self.endpoint.as_bytes()].concat()
    }
}

/// The same for the same servers, in any order.
pub(super) fn origin<'a>(endpoints: impl Iterator<Item = &'a str>) -> String {
    let mut endpoints: Vec<_> = endpoints.collect();
    endpoints.sort_unstable();
    endpoints.join(",")
}

fn unusable(FileError { what, cause, fix }: FileError) -> Fatal {
    Fatal::usage(what, cause, for_source(&fix))
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.endpoint)
    }
}

/// A fix that names the flags for the cluster, with those for the source in their place.
fn for_source(fix: &str) -> String {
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
