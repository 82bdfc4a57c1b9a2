//! A lock service with leases and fencing tokens, over HTTP. Start one per id:
//!
//! ```text
//! lock_service 1 data/1 1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003 127.0.0.1:8001
//!
//! curl -X PUT 127.0.0.1:8001/locks/printer/ada/30   # take or renew for 30 s; 409 if it is held
//! curl 127.0.0.1:8002/locks/printer                 # the holder; 404 if it is free
//! curl -X DELETE 127.0.0.1:8003/locks/printer/ada/7 # release token 7; 409 if another holds it
//! curl 127.0.0.1:8001/status
//! ```
//!
//! After 503 a request had no effect. After 504 it may have had one, and can be repeated. Leases go
//! by the members' clocks, so a resource should refuse tokens below the highest that it has seen.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::time::UNIX_EPOCH;

use coracle_replica::{Error, Options, Replica, StateMachine, parse_members};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiny_http::{Method, Response, Server};

const HTTP_THREADS: usize = 16;

/// An HTTP status and a body.
type Reply = (u16, Value);

#[derive(Serialize, Deserialize)]
enum Action {
    Take { lease_ms: u64 },
    // With its token, a release that comes late cannot free a lock that was taken again.
    Release { token: u64 },
}

#[derive(Serialize, Deserialize)]
struct Command {
    name: String,
    owner: String,
    action: Action,
    /// `apply` must not look at a clock, so the time travels with the command.
    now_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Lock {
    owner: String,
    token: u64,
    expires_ms: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Locks {
    held: BTreeMap<String, Lock>,
    last_token: u64,
}

impl StateMachine for Locks {
    type Output = Reply;

    fn apply(&mut self, command: &[u8]) -> Reply {
        let Ok(Command { name, owner, action, now_ms }) = serde_json::from_slice(command) else {
            return refusal(400, "unknown command");
        };
        self.held.retain(|_, lock| lock.expires_ms > now_ms);
        if let Some(lock) = self.held.get(&name).filter(|lock| lock.owner != owner) {
            return (409, json!(lock));
        }
        let lease_ms = match action {
            Action::Take { lease_ms } => lease_ms,
            Action::Release { token } => {
                let is_held = self.held.get(&name).is_some_and(|lock| lock.token == token);
                return (200, json!({ "released": is_held && self.held.remove(&name).is_some() }));
            }
        };
        let lock = self.held.entry(name).or_insert_with(|| {
            self.last_token += 1;
            Lock { owner, token: self.last_token, expires_ms: 0 }
        });
        lock.expires_ms = lock.expires_ms.max(now_ms + lease_ms);
        (200, json!(lock))
    }

    fn write_snapshot(&self, to: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(to, self)?)
    }

    fn read_snapshot(&mut self, from: &mut dyn Read) -> io::Result<()> {
        *self = serde_json::from_reader(from)?;
        Ok(())
    }
}

fn refusal(code: u16, reason: impl ToString) -> Reply {
    (code, json!({ "error": reason.to_string() }))
}

fn route(replica: &Replica<Locks>, method: &Method, url: &str) -> Result<Reply, Error> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let change = |name: &str, owner: &str, action| {
        let command = Command { name: name.into(), owner: owner.into(), action, now_ms };
        replica.replicate(json!(command).to_string())
    };
    let path: Vec<_> = url.split('/').filter(|part| !part.is_empty()).collect();
    match (method, &path[..]) {
        (Method::Put, ["locks", name, owner, seconds]) => match seconds.parse::<u64>() {
            Ok(seconds @ 1..=86_400) => {
                change(name, owner, Action::Take { lease_ms: seconds * 1000 })
            }
            _ => Ok(refusal(400, "a lease lasts 1 to 86400 seconds")),
        },
        (Method::Delete, ["locks", name, owner, token]) => match token.parse() {
            Ok(token) => change(name, owner, Action::Release { token }),
            Err(_) => Ok(refusal(400, "the token is the number that PUT returned")),
        },
        (Method::Get, ["locks", name]) => replica.read(|locks| match locks.held.get(*name) {
            Some(lock) if lock.expires_ms > now_ms => (200, json!(lock)),
            _ => refusal(404, "the lock is free"),
        }),
        (Method::Get, ["status"]) => {
            let status = replica.status()?;
            Ok((200, json!({ "id": status.id, "leader": status.leader })))
        }
        _ => Ok(refusal(400, "try PUT /locks/NAME/OWNER/SECONDS or GET /locks/NAME")),
    }
}

fn serve(server: &Server, replica: &Replica<Locks>) {
    for request in server.incoming_requests() {
        let (code, body) = match route(replica, request.method(), request.url()) {
            Ok(reply) => reply,
            Err(error @ Error::Unknown) => refusal(504, error),
            Err(error) => refusal(503, error),
        };
        // The client may have gone.
        let _ = request.respond(Response::from_string(format!("{body}\n")).with_status_code(code));
    }
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, id, dir, members, http] = &args[..] else {
        anyhow::bail!("usage: lock_service ID DIR ID=HOST:PORT,... HTTP_HOST:PORT");
    };
    let mut options = Options::new("locks", id.parse()?, dir, parse_members(members)?);
    // The state is small, so snapshots are cheap.
    options.snapshot_log_bytes_min = 256 << 10;
    let replica = Replica::start(options, Locks::default())?;
    let server = Server::http(http).map_err(anyhow::Error::from_boxed)?;
    writeln!(io::stdout(), "{}", server.server_addr())?;
    std::thread::scope(|scope| {
        for _ in 0..HTTP_THREADS {
            scope.spawn(|| serve(&server, &replica));
        }
        let end = replica.wait();
        (0..HTTP_THREADS).for_each(|_| server.unblock());
        Ok(end?)
    })
}
