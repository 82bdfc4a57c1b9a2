//! The cluster layout: the owner of each slot, from `CLUSTER SLOTS` and `MOVED`.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use coracle_dial::configuration::{Configurations as _, core_endpoints};
use coracle_dial::{Dialer, endpoint, split_endpoint};
use coracle_engine::{Reply, SLOT_COUNT, SlotId};
use coracle_ring::Waker;

use crate::address::Address;
use crate::client::{Unreachable, connect};

/// How long one endpoint may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of ranges in a layout of 16384 slots.
const RANGES_MAX: usize = SLOT_COUNT as usize;

/// Consecutive slots and the address of their owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) first: SlotId,
    /// Inclusive.
    pub(crate) last: SlotId,
    pub(crate) owner: Address,
}

/// Asks the endpoints in turn until one answers with a layout.
pub(crate) fn ask(endpoints: &[String], dialer: &Dialer) -> Result<Vec<Range>, Unreachable> {
    let (mut failures, mut cores) = (Vec::new(), Vec::new());
    let mut attempt = |endpoint: &String, cores: &mut Vec<String>| {
        ask_one(endpoint, dialer, cores).map_err(|why| failures.push(why)).ok()
    };
    let ranges = endpoints.iter().find_map(|endpoint| attempt(endpoint, &mut cores));
    let ranges = ranges.or_else(|| cores.iter().find_map(|core| attempt(core, &mut Vec::new())));
    ranges.ok_or_else(|| Unreachable(failures.join("; ")))
}

/// A plain port that hides its cluster gives no layout, but fills in `cores`, which do.
fn ask_one(endpoint: &str, dialer: &Dialer, cores: &mut Vec<String>) -> Result<Vec<Range>, String> {
    let (addr, failed) = (Address::resolve(endpoint)?, |error| format!("{endpoint}: {error}"));
    let mut client = connect(&addr, ASK_TIMEOUT, dialer).map_err(failed)?;
    let reply = client.call(&[b"CLUSTER", b"SLOTS"]).map_err(failed)?;
    if matches!(reply, Reply::Error(_))
        && let Ok(Some(configuration)) = client.known_configuration()
    {
        *cores = core_endpoints(&configuration).collect();
    }
    parse_slots(&reply, &addr).map_err(|why| format!("{endpoint}: CLUSTER SLOTS: {why}"))
}

/// Parses the reply of `CLUSTER SLOTS`.
pub(crate) fn parse_slots(reply: &Reply, asked: &Address) -> Result<Vec<Range>, String> {
    let rows = match reply {
        Reply::Array(rows) => rows,
        Reply::Error(text) => return Err(text.clone()),
        other => return Err(format!("expected a list, got {other:?}")),
    };
    if rows.is_empty() {
        return Err("no slot has an owner".to_owned());
    }
    if rows.len() > RANGES_MAX {
        return Err(format!("{} ranges, but there are only {RANGES_MAX} slots", rows.len()));
    }
    rows.iter().map(|row| parse_row(row, asked)).collect()
}

/// The slot and the owner of `MOVED slot host:port`. The owner is `None` if its host is a name,
/// which only a new layout resolves.
pub(crate) fn parse_moved(error: &str, asked: &Address) -> Option<(SlotId, Option<Address>)> {
    let mut words = error.strip_prefix("MOVED ")?.split(' ');
    let slot = SlotId::new(words.next()?.parse().ok()?)?;
    let (host, port) = split_endpoint(words.next()?).filter(|&(_, port)| port != 0)?;
    Some((slot, asked.named(host, port)))
}

/// Asks for new layouts on a thread of its own, so that the load never waits for one.
#[derive(Debug)]
pub(crate) struct Refresher {
    questions: SyncSender<Vec<String>>,
    answers: Receiver<Result<Vec<Range>, Unreachable>>,
    asked: bool,
}

impl Refresher {
    /// Starts the thread, which ends when the refresher is dropped. It wakes `waker` with each
    /// answer.
    pub(crate) fn start(waker: Waker, dialer: Dialer) -> std::io::Result<Self> {
        let (questions, inbox) = sync_channel::<Vec<String>>(1);
        let (outbox, answers) = sync_channel(1);
        std::thread::Builder::new().name("layout".to_owned()).spawn(move || {
            while let Ok(endpoints) = inbox.recv() {
                if outbox.send(ask(&endpoints, &dialer)).is_err() {
                    return;
                }
                waker.wake();
            }
        })?;
        Ok(Self { questions, answers, asked: false })
    }

    /// Starts a refresh unless one is in progress. Returns whether it did.
    pub(crate) fn ask(&mut self, endpoints: impl FnOnce() -> Vec<String>) -> bool {
        if self.asked {
            return false;
        }
        self.asked = self.questions.try_send(endpoints()).is_ok();
        self.asked
    }

    /// Takes the result of a finished refresh.
    pub(crate) fn answer(&mut self) -> Option<Result<Vec<Range>, Unreachable>> {
        let answer = self.answers.try_recv().ok()?;
        self.asked = false;
        Some(answer)
    }
}

fn parse_row(row: &Reply, asked: &Address) -> Result<Range, String> {
    let wrong = || format!("a range is not understood: {row:?}");
    let Reply::Array(fields) = row else { return Err(wrong()) };
    let [Reply::Integer(first), Reply::Integer(last), Reply::Array(owner), ..] = &fields[..] else {
        return Err(wrong());
    };
    let slot = |raw: &i64| SlotId::new(u16::try_from(*raw).ok()?);
    let (Some(first), Some(last)) = (slot(first), slot(last)) else { return Err(wrong()) };
    let [host, Reply::Integer(port), ..] = &owner[..] else { return Err(wrong()) };
    let port = u16::try_from(*port).ok().filter(|&port| port != 0).ok_or_else(wrong)?;
    let host = match host {
        Reply::Null => "".into(),
        Reply::Bulk(host) => String::from_utf8_lossy(host),
        _ => return Err(wrong()),
    };
    if first > last {
        return Err(wrong());
    }
    let resolve = || Address::resolve(&endpoint(&host, port));
    Ok(Range { first, last, owner: asked.named(&host, port).map_or_else(resolve, Ok)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked() -> Address {
        Address { socket: ([10, 0, 0, 9], 1).into(), host: "asked".into() }
    }

    fn row(first: i64, last: i64, host: Reply, port: i64) -> Reply {
        let node = Reply::Array(vec![host, Reply::Integer(port), Reply::Bulk(b"id".to_vec())]);
        Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), node])
    }

    fn bulk(text: &str) -> Reply {
        Reply::Bulk(text.as_bytes().to_vec())
    }

    #[test]
    fn slots_are_understood() {
        let cases = [
            (bulk("127.0.0.1"), "127.0.0.1:7000"),
            (bulk("::1"), "[::1]:7000"),
            (bulk("localhost"), "localhost:7000"),
            (bulk(""), "asked:7000"),
            (bulk("0.0.0.0"), "asked:7000"),
            (Reply::Null, "asked:7000"),
        ];
        for (host, want) in cases {
            let reply = Reply::Array(vec![row(0, 16383, host.clone(), 7000)]);
            let ranges = parse_slots(&reply, &asked()).expect("understood");
            assert_eq!((ranges[0].first.get(), ranges[0].last.get()), (0, 16383));
            let owner = &ranges[0].owner;
            assert_eq!(owner.to_string(), want, "{host:?}");
            assert_eq!(owner.socket.ip() == asked().socket.ip(), want.starts_with("asked"));
        }
    }

    #[test]
    fn nonsense_is_refused() {
        let host = || bulk("127.0.0.1");
        let cases = [
            Reply::Array(vec![]),
            Reply::OK,
            Reply::error("ERR This instance has cluster support disabled"),
            Reply::Array(vec![Reply::Integer(1)]),
            Reply::Array(vec![row(0, 16384, host(), 1)]),
            Reply::Array(vec![row(5, 4, host(), 1)]),
            Reply::Array(vec![row(-1, 4, host(), 1)]),
            Reply::Array(vec![row(0, 4, host(), 0)]),
            Reply::Array(vec![row(0, 4, host(), 65536)]),
            Reply::Array(vec![row(0, 4, Reply::Integer(1), 1)]),
        ];
        for reply in cases {
            assert!(parse_slots(&reply, &asked()).is_err(), "{reply:?}");
        }
    }

    #[test]
    fn moved_is_understood() {
        let addr = |text: &str| Some(text.to_owned());
        let cases = [
            ("MOVED 3999 127.0.0.1:6381", Some((3999, addr("127.0.0.1:6381")))),
            ("MOVED 1 ::1:6381", Some((1, addr("[::1]:6381")))),
            ("MOVED 1 :6381", Some((1, addr("asked:6381")))),
            ("MOVED 1 db.example:6381", Some((1, None))),
            ("MOVED 16384 127.0.0.1:1", None),
            ("MOVED 1 127.0.0.1:0", None),
            ("MOVED 1 127.0.0.1", None),
            ("MOVED", None),
            ("ASK 1 127.0.0.1:1", None),
        ];
        for (text, want) in cases {
            let got = parse_moved(text, &asked())
                .map(|(slot, owner)| (slot.get(), owner.map(|it| it.to_string())));
            assert_eq!(got, want, "{text}");
        }
    }
}
