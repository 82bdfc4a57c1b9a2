//! Proves that a server takes no writes, without sending it one.
//!
//! `CLIENT PAUSE … WRITE` holds up `PFCOUNT`, which might cache its result, and changes nothing on
//! a key that does not exist. As long as that one command waits, the pause has never ended.

use std::time::{Duration, Instant};

use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;

use crate::load::hold::random_id;
use crate::redis::inspect::has_sentinel;
use crate::redis::query::{Query, bytes, integer};
use crate::redis::server::Server;

const POLL: Duration = Duration::from_millis(2);
const ARRIVAL_MAX: Duration = Duration::from_secs(15);
const PAUSE_FIX: &str = "send it CLIENT PAUSE 600000 WRITE, and run this command again";

/// Whether a server is paused while a Sentinel watches it, as far as it tells this user.
pub fn is_paused_under_sentinel(server: &Server) -> bool {
    let ask = |mut query| Ok(has_sentinel(&mut query)? && Pause::find(&mut query)?.is_some());
    Query::open(server).and_then(ask).unwrap_or(false)
}

pub(super) struct Pause<'a> {
    _probe: Query<'a>,
    client_id: String,
}

impl<'a> Pause<'a> {
    pub(super) fn require(query: &mut Query<'a>) -> Result<Self, Fatal> {
        let server = query.server;
        Self::find(query)?
            .ok_or_else(|| Fatal::failed(format!("{server} takes writes"), "", PAUSE_FIX))
    }

    fn find(query: &mut Query<'a>) -> Result<Option<Self>, Fatal> {
        let (server, mut probe) = (query.server, Query::open(query.server)?);
        let id = integer(&probe.call(&[b"CLIENT", b"ID"])?);
        let client_id = id.ok_or_else(|| probe.malformed("CLIENT ID"))?.to_string();
        let connection = &mut probe.connection;
        connection.send(&[b"PFCOUNT", format!("coracle-follow:{:x}", random_id()).as_bytes()]);
        let sent = connection.flush().and_then(|()| connection.set_timeout(POLL));
        sent.map_err(|error| server.explain(error.into()))?;
        let began = Instant::now();
        while !is_blocked(query, &client_id)? {
            match probe.connection.poll() {
                Ok(Reply::Error(text)) => return Err(probe.refused(b"PFCOUNT", text)),
                Err(_) if began.elapsed() < ARRIVAL_MAX => {}
                _ => return Ok(None),
            }
        }
        Ok(Some(Self { _probe: probe, client_id }))
    }

    /// Checks that the server has been paused all the time.
    pub(super) fn confirm(&self, query: &mut Query<'_>) -> Result<(), Fatal> {
        if is_blocked(query, &self.client_id)? {
            return Ok(());
        }
        Err(Fatal::failed(format!("the pause of {} has ended", query.server), "", PAUSE_FIX))
    }
}

fn is_blocked(query: &mut Query<'_>, client_id: &str) -> Result<bool, Fatal> {
    let reply = query.call(&[b"CLIENT", b"LIST", b"ID", client_id.as_bytes()])?;
    let mut fields = bytes(&reply).unwrap_or_default().split(|&it| it == b' ');
    Ok(fields.find_map(|it| it.strip_prefix(b"flags=")).is_some_and(|it| it.contains(&b'b')))
}
