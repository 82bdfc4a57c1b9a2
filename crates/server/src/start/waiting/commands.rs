//! The plain port of a node that waits for its cluster: `AUTH`, `KV.INIT STATE` and `KV.INIT`.
//!
//! There are no stored users yet, so the logins are those of the settings.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use coracle_engine::Reply;
use coracle_net::resp::{Limits, Protocol, encode_reply};
use coracle_setup::config::Config;
use coracle_setup::error_kind::NO_CLUSTER;
use coracle_setup::membership::Search;
use coracle_setup::output::one_line;
use coracle_setup::password::Password;
use coracle_setup::security::{LiveSecurity, Security};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::admin::LoginDelays;
use crate::clock;
use crate::side_connection::SideConnection;

/// What all connections share.
pub(super) struct Commands {
    search: Arc<Search>,
    security: LiveSecurity,
    delays: LoginDelays,
    /// One `KV.INIT` runs at a time, on a thread of its own.
    init: Arc<Semaphore>,
}

struct Caller {
    ip: IpAddr,
    is_logged_in: bool,
}

impl Commands {
    pub(super) fn new(config: &Config, search: Arc<Search>) -> Self {
        Self {
            search,
            security: config.security.clone(),
            delays: LoginDelays::default(),
            init: Arc::new(Semaphore::new(1)),
        }
    }

    pub(super) fn security(&self) -> Arc<Security> {
        self.security.current()
    }

    /// Answers the commands of one connection until it ends.
    pub(super) async fn converse(&self, stream: TcpStream) -> io::Result<()> {
        let mut caller =
            Caller { ip: stream.peer_addr()?.ip(), is_logged_in: self.password().is_none() };
        let mut connection =
            SideConnection::accept(stream, &self.security(), Limits::BEFORE_AUTH).await?;
        loop {
            let (command, mut bytes) = (connection.command().await?, Vec::new());
            let reply = match &command {
                Ok(words) => self.answer(&words[0], &words[1..], &mut caller).await,
                // Whatever a long command is, the answer is the same.
                Err(_) => no_cluster(),
            };
            encode_reply(&reply, Protocol::Resp2, &mut bytes);
            connection.send(bytes).await?;
            if command.is_err() {
                return Ok(());
            }
        }
    }

    fn password(&self) -> Option<Password> {
        self.security.password_file().password()
    }

    async fn answer(&self, name: &[u8], args: &[Vec<u8>], caller: &mut Caller) -> Reply {
        match (&name.to_ascii_uppercase()[..], args) {
            (b"AUTH", [_]) if self.password().is_none() => {
                Reply::error("ERR AUTH <password> called without any password configured")
            }
            (b"AUTH", [password]) => self.log_in(b"default", password, caller).await,
            (b"AUTH", [user, password]) => self.log_in(user, password, caller).await,
            // Clients send their password with `HELLO`, and should learn the true reason.
            (b"HELLO", _) => no_cluster(),
            _ if !caller.is_logged_in => Reply::error("NOAUTH Authentication required."),
            (b"KV.INIT", []) => self.init().await,
            (b"KV.INIT", [what]) if what.eq_ignore_ascii_case(b"STATE") => {
                let json = serde_json::to_vec(&self.search.candidate());
                Reply::Bulk(json.expect("plain fields become JSON"))
            }
            _ => no_cluster(),
        }
    }

    async fn log_in(&self, user: &[u8], password: &[u8], caller: &mut Caller) -> Reply {
        if let Some(delay) = self.delays.delay(caller.ip, clock::wall()) {
            tokio::time::sleep(delay).await;
        }
        let is_right = match user {
            b"default" => self.password().is_none_or(|it| it.matches(password)),
            b"node" => self.security().peer_secrets.admits(password),
            _ => false,
        };
        if is_right {
            caller.is_logged_in = true;
            return Reply::OK;
        }
        self.delays.failed(caller.ip, (user, password), clock::wall());
        Reply::error("WRONGPASS invalid username-password pair or user is disabled.")
    }

    async fn init(&self) -> Reply {
        let Ok(only) = Arc::clone(&self.init).try_acquire_owned() else {
            return Reply::error("TRYAGAIN another KV.INIT is under way");
        };
        let search = Arc::clone(&self.search);
        let decide = move || {
            let _only = only;
            search.found()
        };
        match tokio::task::spawn_blocking(decide).await {
            Ok(Ok(())) => Reply::OK,
            Ok(Err(refusal)) => Reply::Error(one_line(refusal.as_bytes()).into_owned()),
            Err(_) => no_cluster(),
        }
    }
}

fn no_cluster() -> Reply {
    Reply::Error(format!(
        "{NO_CLUSTER}: it waits for the nodes of `join`, or for `coracle ctl init`"
    ))
}
