//! Who a visitor is, and what they may see. Logins are in this node's memory, so they need no
//! majority.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use coracle_acl::{DEFAULT_USER, User};
use coracle_dial::{Client, ClientError, Dialer, Resend, Timeouts, endpoint};
use coracle_engine::Reply;
use coracle_server::{LocalNode, Visit};
use coracle_setup::security::Requirement;
use coracle_text::one_line;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, COOKIE, HOST, HeaderValue};
use rustix::rand::{GetRandomFlags, getrandom};
use serde::Serialize;

use super::http::{Refusal, header_of, is_own_host};

/// Logins of one node. The one that was used longest ago makes room for another.
const LOGINS_MAX: usize = 64;
/// A login ends after this time without a request, and its password is forgotten.
const IDLE_MAX: Duration = Duration::from_secs(60 * 60);
/// A node lets a connection outlive its password, so a login makes a new one after this time.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(30);
/// The admin port closes a connection after 5 s, and a node gives up a read after 2.5 s.
const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(3),
    reply: Duration::from_secs(4),
    retry: Duration::ZERO,
};
/// Longest reply: a few of the largest elements. It is in the memory of the node.
const REPLY_BYTES_MAX: usize = 32 << 20;

/// The logins of one node, by the token in their cookie.
pub(super) struct Logins {
    node: LocalNode,
    by_token: Mutex<HashMap<String, (Instant, Arc<Login>)>>,
    /// For all visitors while the node needs no password.
    anonymous: Arc<Login>,
}

#[derive(Default)]
struct Login {
    /// The user and the password.
    credentials: Option<(Vec<u8>, Vec<u8>)>,
    /// To this node, with the time when it was made.
    connection: Mutex<Option<(Instant, Client)>>,
}

/// The sender of one request.
#[derive(Clone)]
pub(super) struct Visitor {
    node: LocalNode,
    login: Arc<Login>,
    /// Why no keys or values are shown, whatever rights the user has.
    barrier: Option<&'static str>,
}

/// Why a visitor may not see a part of the first page; `None` if they may.
#[derive(Serialize)]
pub(super) struct Denials {
    pub(super) cluster: Option<String>,
    pub(super) slow: Option<String>,
}

impl Logins {
    pub(super) fn new(node: LocalNode) -> Self {
        Self { node, by_token: Mutex::default(), anonymous: Arc::default() }
    }

    /// Lets the node check the credentials of a request. Returns the cookie.
    pub(super) fn log_in(&self, visit: &Visit) -> Result<HeaderValue, Refusal> {
        let credentials =
            header_of(visit, AUTHORIZATION).and_then(credentials).ok_or_else(|| {
                Refusal::new(StatusCode::BAD_REQUEST, "The request has no user and password.")
            })?;
        let login = Arc::new(Login { credentials: Some(credentials), ..Login::default() });
        self.admit(visit, Arc::clone(&login))?.client().connect()?;
        let mut random = [0; 32];
        getrandom(&mut random, GetRandomFlags::empty())
            .map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        let (token, mut logins) = (URL_SAFE_NO_PAD.encode(random), lock(&self.by_token));
        logins.remove(self.token(visit));
        let oldest = logins.iter().min_by_key(|(_, (used, _))| *used).map(|it| it.0.clone());
        if let Some(oldest) = oldest.filter(|_| logins.len() >= LOGINS_MAX) {
            logins.remove(&oldest);
        }
        logins.insert(token.clone(), (Instant::now(), login));
        Ok(self.cookie(&token, if visit.is_encrypted { "; Secure" } else { "" }))
    }

    /// Returns the header that deletes the cookie.
    pub(super) fn log_out(&self, visit: &Visit) -> HeaderValue {
        lock(&self.by_token).remove(self.token(visit));
        self.cookie("", "; Max-Age=0")
    }

    pub(super) fn visitor(&self, visit: &Visit) -> Result<Visitor, Refusal> {
        let known = lock(&self.by_token).get_mut(self.token(visit)).map(|(used, login)| {
            *used = Instant::now();
            Arc::clone(login)
        });
        let login = known.or_else(|| (!self.node.needs_login()).then(|| self.anonymous.clone()));
        self.admit(visit, login.ok_or_else(|| Refusal::new(StatusCode::UNAUTHORIZED, "Log in."))?)
    }

    /// Forgets idle logins, and closes old connections.
    pub(super) fn sweep(&self) {
        let mut logins = lock(&self.by_token);
        logins.retain(|_, (used, _)| used.elapsed() < IDLE_MAX);
        for login in logins.values().map(|it| &it.1).chain([&self.anonymous]) {
            if let Ok(mut connection) = login.connection.try_lock() {
                connection.take_if(|(made, _)| made.elapsed() >= CONNECTION_AGE_MAX);
            }
        }
    }

    /// A login proves nothing while the node needs none: `default` then takes any password.
    fn admit(&self, visit: &Visit, login: Arc<Login>) -> Result<Visitor, Refusal> {
        let (config, is_open) = (self.node.config(), !self.node.needs_login());
        if is_open && !is_own_host(header_of(visit, HOST).unwrap_or_default(), &config.me().host) {
            let text = "This node has no password, so open its console by an IP address, by \
                        localhost, or by the host name in its settings.";
            return Err(Refusal::new(StatusCode::FORBIDDEN, text));
        }
        let barrier = barrier(config.security.current().client_certificates, is_open, visit.from);
        Ok(Visitor { node: self.node.clone(), login, barrier })
    }

    /// Browsers send a cookie to all ports of a host, which may have several nodes.
    fn cookie_name(&self) -> String {
        let config = self.node.config();
        format!("coracle_{}_{}", config.id.get(), config.admin_port.unwrap_or_default())
    }

    fn cookie(&self, token: &str, attributes: &str) -> HeaderValue {
        let text = format!("{}={token}; HttpOnly; SameSite=Strict{attributes}", self.cookie_name());
        HeaderValue::from_str(&text).expect("it is ASCII")
    }

    /// Empty without a cookie.
    fn token<'a>(&self, visit: &'a Visit) -> &'a str {
        let name = self.cookie_name() + "=";
        // The cookies of other programs on the host need not be ASCII.
        let all = visit.request.headers().get(COOKIE).map_or(&[][..], HeaderValue::as_bytes);
        let mut cookies = all.split(|&byte| byte == b';').filter_map(|it| str::from_utf8(it).ok());
        cookies.find_map(|cookie| cookie.trim().strip_prefix(&name)).unwrap_or_default()
    }
}

impl Visitor {
    /// `None` without a login.
    pub(super) fn user(&self) -> Option<String> {
        self.login.credentials.as_ref().map(|(user, _)| one_line(user).into_owned())
    }

    /// Its user with the present rights; `None` if that is deleted.
    pub(super) fn rights(&self) -> Option<Arc<User>> {
        self.node.user(self.login.credentials.as_ref().map_or(DEFAULT_USER.as_bytes(), |it| &it.0))
    }

    /// The flags with which `coracle ctl` connects as this visitor, but for the password.
    pub(super) fn flags(&self) -> Vec<String> {
        let (config, mut flags) = (self.node.config(), Vec::new());
        let security = config.security.current();
        if security.clients != Requirement::Off {
            flags.push("--tls".to_owned());
            if let Ok(file) = std::path::absolute(&config.values().tls_ca_file) {
                let file = one_line(file.as_os_str().as_encoded_bytes());
                flags.extend(["--cacert", &file].map(str::to_owned));
            }
            if security.client_certificates == Requirement::Required {
                flags.extend(["--cert", "CERT_FILE", "--key", "KEY_FILE"].map(str::to_owned));
            }
        }
        match self.user().filter(|user| user != DEFAULT_USER) {
            Some(user) if user.starts_with('-') => flags.push(format!("--user={user}")),
            Some(user) => flags.extend(["--user".to_owned(), user]),
            None => {}
        }
        flags
    }

    pub(super) fn is_same_login(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.login, &other.login)
    }

    /// Connects to nodes as this visitor, with the TLS by which nodes join each other.
    pub(super) fn dialer(&self) -> Dialer {
        let tls = self.node.config().security.current().connector();
        Dialer::of(self.login.credentials.clone(), tls)
    }

    /// A client of its own, because keys may keep it waiting.
    pub(super) fn for_keys(&self) -> Result<Client, Refusal> {
        self.barrier.map_or(Ok(self.client()), |why| Err(Refusal::new(StatusCode::FORBIDDEN, why)))
    }

    /// All visitors share one poll, so this node is asked whether each may send its commands.
    pub(super) fn denials(&self) -> Result<Denials, Refusal> {
        let mut kept = lock(&self.login.connection).take();
        kept.take_if(|(made, _)| made.elapsed() >= CONNECTION_AGE_MAX);
        let was_kept = kept.is_some();
        let (made, mut client) = kept.unwrap_or_else(|| (Instant::now(), self.client()));
        let denials = match self.try_commands(&mut client) {
            // The node closes the connections of a deleted user. A new one tells why.
            Err(ClientError::Lost(_)) if was_kept => self.try_commands(&mut client),
            denials => denials,
        };
        let denials = denials?;
        *lock(&self.login.connection) = Some((made, client));
        Ok(denials)
    }

    fn try_commands(&self, client: &mut Client) -> Result<Denials, ClientError> {
        let mut denial = |args: &[&[u8]]| match client.call(args, Resend::IfNotExecuted)? {
            Reply::Error(text) => Ok(Some(one_line(text.as_bytes()).into_owned())),
            _ => Ok::<_, ClientError>(None),
        };
        let mut cluster = None;
        for args in [&[&b"KV.STATUS"[..]][..], &[b"INFO", b"cpu"]] {
            if cluster.is_none() {
                cluster = denial(args)?;
            }
        }
        let slow = match self.barrier.map(str::to_owned).or_else(|| cluster.clone()) {
            None => denial(&[b"SLOWLOG", b"GET", b"0"])?,
            reason => reason,
        };
        Ok(Denials { cluster, slow })
    }

    fn client(&self) -> Client {
        let me = self.node.config().me();
        let client = Client::new(vec![endpoint(&me.host, me.plain_port)], self.dialer());
        client.with_timeouts(TIMEOUTS).with_reply_bytes_max(REPLY_BYTES_MAX)
    }
}

/// The admin port must be no way around what else guards the ports for clients: certificates, or
/// the firewall of a node that `is_open` to clients without a password.
fn barrier(certificates: Requirement, is_open: bool, from: IpAddr) -> Option<&'static str> {
    if certificates == Requirement::Required {
        Some("Clients of this node need a certificate, so its console shows no keys or values.")
    } else if is_open && !from.to_canonical().is_loopback() {
        Some("This node has no password, so it shows keys and values only on its own machine.")
    } else {
        None
    }
}

/// The user and the password in the header `Authorization` (RFC 7617). The user is percent-encoded,
/// because it may have a colon.
fn credentials(header: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let both = STANDARD.decode(header.strip_prefix("Basic ")?).ok()?;
    let colon = both.iter().position(|&byte| byte == b':')?;
    let user = percent_encoding::percent_decode(&both[..colon]).collect();
    Some((user, both[colon + 1..].to_vec()))
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_need_a_password_or_the_same_machine_and_never_a_certificate() {
        for (certificates, is_open, from, shows_keys) in [
            (Requirement::Off, true, "127.0.0.1", true),
            (Requirement::Off, true, "::ffff:127.0.0.1", true),
            (Requirement::Off, true, "10.0.0.9", false),
            (Requirement::Optional, false, "10.0.0.9", true),
            (Requirement::Required, false, "127.0.0.1", false),
        ] {
            let barrier = barrier(certificates, is_open, from.parse().expect("an address"));
            assert_eq!(barrier.is_none(), shows_keys, "{certificates:?} {is_open} {from}");
        }
    }

    #[test]
    fn users_and_passwords_may_have_colons() {
        let header = format!("Basic {}", STANDARD.encode("team%3Aops:a:b%3A"));
        assert_eq!(credentials(&header), Some((b"team:ops".to_vec(), b"a:b%3A".to_vec())));
        for header in ["", "Basic", "Basic !", "Basic YQ==", "Bearer YTpi"] {
            assert_eq!(credentials(header), None, "{header}");
        }
    }
}
