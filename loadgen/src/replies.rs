//! Reply handling: successes, errors, retries and redirections.

use coracle_net::resp::{ProtocolError, ReplyKind, Skipped, skip_reply};

use crate::driver::Driver;
use crate::layout::parse_moved;
use crate::options::Command;
use crate::request::{Op, Request};
use crate::stamp::read_stamp;

/// Maximum number of redirections and retries of one request.
const REDIRECTS_MAX: u8 = 32;

/// Redirections followed without a delay. Later ones wait: two endpoints that name each other are
/// in a leader change.
const REDIRECTS_AT_ONCE: u8 = 2;
const REDIRECT_DELAY_NS: u64 = 20_000_000;

/// The code of a transient refusal: the request is sent again after the same delay.
pub(crate) const NOT_NOW: &str = "TRYAGAIN";

const EXPIRED: &str = "SESSIONEXPIRED";

/// Codes of transient refusals. A full session has acknowledged more by the next attempt.
const RETRIED: [&str; 3] = [NOT_NOW, EXPIRED, "SESSIONFULL"];

/// Error codes that guarantee that the command was not executed. After any other error the outcome
/// is unknown.
const REFUSALS: &[&str] = &[
    "ASK",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "LOADING",
    "MASTERDOWN",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "OOM",
    "READONLY",
    "SESSIONEXPIRED",
    "SESSIONFULL",
    "SESSIONUNKNOWN",
    "TRYAGAIN",
    "WRONGTYPE",
];

/// A connection's replies cannot be matched with its requests any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("{0}")]
    Protocol(ProtocolError),
    #[error("a reply without a request")]
    Unasked,
}

impl Driver<'_> {
    /// Handles bytes received on a connection.
    pub(crate) fn received(
        &mut self,
        index: usize,
        data: &[u8],
        now_ns: u64,
    ) -> Result<(), Broken> {
        let conn = &mut self.fleet.conns[index];
        if conn.partial.is_empty() {
            let (consumed, needed) = self.consume(index, data, now_ns)?;
            let conn = &mut self.fleet.conns[index];
            conn.partial.extend_from_slice(&data[consumed..]);
            conn.partial_min = data.len() - consumed + needed;
            return Ok(());
        }
        conn.partial.extend_from_slice(data);
        if conn.partial.len() < conn.partial_min {
            return Ok(());
        }
        let mut partial = std::mem::take(&mut conn.partial);
        let (consumed, needed) = self.consume(index, &partial, now_ns)?;
        partial.drain(..consumed);
        let conn = &mut self.fleet.conns[index];
        conn.partial_min = partial.len() + needed;
        conn.partial = partial;
        Ok(())
    }

    /// Handles every complete reply. Returns the bytes consumed, and how many the next reply lacks.
    fn consume(
        &mut self,
        index: usize,
        data: &[u8],
        now_ns: u64,
    ) -> Result<(usize, usize), Broken> {
        let mut at = 0;
        while at < data.len() {
            match skip_reply(&data[at..]).map_err(Broken::Protocol)? {
                Skipped::Complete { kind, consumed } => {
                    let request = self.fleet.pop(index).ok_or(Broken::Unasked)?;
                    self.reply(index, request, kind, now_ns);
                    at += consumed;
                }
                Skipped::Incomplete { needed_bytes } => return Ok((at, needed_bytes)),
            }
        }
        Ok((at, 0))
    }

    fn reply(&mut self, index: usize, request: Request, kind: ReplyKind<'_>, now_ns: u64) {
        let command = self.options.command;
        let good = match (request.op, kind) {
            (_, ReplyKind::Error(text)) => {
                let text = String::from_utf8_lossy(text);
                self.error(index, request, &text, now_ns);
                return;
            }
            (Op::Read, ReplyKind::Value(_) | ReplyKind::Null) => true,
            (Op::Write, ReplyKind::Status(text)) => text == b"OK",
            (Op::Write, ReplyKind::Integer(_)) => !matches!(command, Command::Set | Command::Get),
            _ => false,
        };
        if !good {
            self.fail(request, "unexpected reply", &format!("{:?}: {kind:?}", request.op), false);
            return;
        }
        self.meter.answered(request.op, request.intended_ns, request.sent_ns, now_ns);
        if kind == ReplyKind::Null {
            self.meter.found_nothing(request.intended_ns);
        }
        if let Some(history) = &mut self.history {
            history.answered(&request, &kind, now_ns);
        }
        if let Some(ledger) = &mut self.ledger {
            match request.op {
                Op::Write => ledger.acked(request.key, request.sequence),
                Op::Read => {
                    let found = match kind {
                        ReplyKind::Value(value) => read_stamp(value).map_or(0, |(_, found)| found),
                        _ => 0,
                    };
                    if !ledger.may_read(request.key, request.sequence, found) {
                        self.meter.stale += 1;
                    }
                }
            }
        }
    }

    fn error(&mut self, index: usize, mut request: Request, text: &str, now_ns: u64) {
        let code = text.split(' ').next().unwrap_or_default();
        if self.fleet.is_cluster() && matches!(code, "MOVED" | "CLUSTERDOWN" | "TRYAGAIN") {
            self.wish_refresh();
        }
        if code == EXPIRED {
            self.fleet.conns[index].renew_session();
        }
        if let Some(code) = RETRIED.into_iter().find(|&retried| retried == code)
            && request.redirects < REDIRECTS_MAX
        {
            request.redirects += 1;
            self.meter.retried(code, request.intended_ns);
            self.delayed.push_back((now_ns + REDIRECT_DELAY_NS, request));
            return;
        }
        let target = &self.fleet.targets[self.fleet.conns[index].target];
        let moved = match target.addrs.first() {
            Some(asked) if self.fleet.is_cluster() => parse_moved(text, asked),
            _ => None,
        };
        let Some((slot, owner)) = moved else {
            self.fail(request, code, text, REFUSALS.contains(&code));
            return;
        };
        if request.redirects >= REDIRECTS_MAX {
            self.fail(request, "redirected too often", text, true);
            return;
        }
        request.redirects += 1;
        self.meter.redirected(request.intended_ns);
        self.fleet.moved(slot, owner, now_ns);
        if request.redirects > REDIRECTS_AT_ONCE {
            self.delayed.push_back((now_ns + REDIRECT_DELAY_NS, request));
        } else {
            self.fleet.enqueue(request, &mut self.encoder);
        }
    }
}
