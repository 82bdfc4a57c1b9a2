//! The plain port of a node that waits for its cluster: `AUTH`, `KV.INIT STATE` and `KV.INIT`.
//!
//! There are no stored users yet, so the logins are those of the settings.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use coracle_engine::{Reply, Via};
use coracle_net::resp::{Limits, Parsed, Protocol, RequestParser, encode_reply};
use coracle_setup::config::Config;
use coracle_setup::membership::{NO_CLUSTER, Search};
use coracle_setup::output::one_line;
use coracle_setup::password::Password;
use coracle_setup::security::{LiveSecurity, Security};
use coracle_tls::Session;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::admin::LoginDelays;
use crate::clock;
use crate::tls::{Port, accept};

/// What all connections share.
pub(super) struct Commands {
    search: Arc<Search>,
    password: Option<Password>,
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
            password: config.password.clone(),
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
            Caller { ip: stream.peer_addr()?.ip(), is_logged_in: self.password.is_none() };
        let (socket, session) = accept(Port::Clients(Via::Plain), stream, &self.security()).await?;
        let mut link = Link { stream: TcpStream::from_std(socket.into())?, session };
        let mut parser = RequestParser::new(Limits::BEFORE_AUTH);
        let (mut input, mut ranges) = (Vec::new(), Vec::new());
        // Commands may have come with the last message of the handshake.
        link.decrypt(&[], &mut input)?;
        loop {
            let (consumed, args) = match parser.parse(&input, &mut ranges) {
                Ok(Parsed::Complete { consumed }) => {
                    (consumed, ranges.iter().map(|range| input[range.clone()].to_vec()).collect())
                }
                Ok(Parsed::Quoted { consumed, args }) => (consumed, args),
                Ok(Parsed::Empty { consumed }) => (consumed, Vec::new()),
                Ok(Parsed::Incomplete { .. }) => {
                    link.receive(&mut input).await?;
                    continue;
                }
                // Whatever a long command is, the answer is the same.
                Err(_) => return link.send(&no_cluster()).await,
            };
            input.drain(..consumed);
            if let Some((name, args)) = args.split_first() {
                link.send(&self.answer(name, args, &mut caller).await).await?;
            }
        }
    }

    async fn answer(&self, name: &[u8], args: &[Vec<u8>], caller: &mut Caller) -> Reply {
        match (&name.to_ascii_uppercase()[..], args) {
            (b"AUTH", [_]) if self.password.is_none() => {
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
            b"default" => self.password.as_ref().is_none_or(|it| it.matches(password)),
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

/// A connection, with or without TLS.
struct Link {
    stream: TcpStream,
    session: Option<Box<Session>>,
}

impl Link {
    /// Appends to `input`. The end of the connection is an error.
    async fn receive(&mut self, input: &mut Vec<u8>) -> io::Result<()> {
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => self.decrypt(&buffer[..count], input),
        }
    }

    fn decrypt(&mut self, bytes: &[u8], input: &mut Vec<u8>) -> io::Result<()> {
        match &mut self.session {
            Some(session) => session.decrypt(bytes, input).map(drop),
            None => {
                input.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    async fn send(&mut self, reply: &Reply) -> io::Result<()> {
        let mut bytes = Vec::new();
        encode_reply(reply, Protocol::Resp2, &mut bytes);
        if let Some(session) = &mut self.session {
            session.encrypt(&std::mem::take(&mut bytes), &mut bytes);
        }
        self.stream.write_all(&bytes).await
    }
}
