//! Requests on hashes, lists and sorted sets. Unlike those on strings they have no templates,
//! because their elements and scores vary.

use std::sync::Arc;

use fastrand::Rng;

use crate::options::{Command, Options};
use crate::request::{Op, Outgoing, Pool, Request, decimal_digits, fill_digits, filler};
use crate::session::Once;

/// Most elements in one request of the preload, and most bytes of their values.
const FILL_ELEMENTS_MAX: usize = 500;
const FILL_BYTES_MAX: usize = 64 << 10;

/// Scores are drawn below this, so that a `ZADD` nearly always moves its member.
const SCORE_END: u64 = 1_000_000_000;

/// The data type that a load writes, if it is not a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Hash,
    List,
    SortedSet,
}

impl Kind {
    pub(crate) const fn of(command: Command) -> Option<Self> {
        match command {
            Command::Hset => Some(Self::Hash),
            Command::Lpush => Some(Self::List),
            Command::Zadd => Some(Self::SortedSet),
            Command::Set | Command::Get | Command::Incr | Command::Append | Command::Eval => None,
        }
    }

    const fn name(self, op: Op) -> &'static [u8] {
        match (self, op) {
            (Self::Hash, Op::Read) => b"HGET",
            (Self::Hash, Op::Write) => b"HSET",
            (Self::List, Op::Read) => b"RPOP",
            (Self::List, Op::Write) => b"LPUSH",
            (Self::SortedSet, Op::Read) => b"ZSCORE",
            (Self::SortedSet, Op::Write) => b"ZADD",
        }
    }

    /// The arguments of each element of a request.
    const fn parts(self, op: Op) -> &'static [Part] {
        match (self, op) {
            (Self::Hash | Self::SortedSet, Op::Read) => &[Part::Name],
            (Self::Hash, Op::Write) => &[Part::Name, Part::Value],
            (Self::List, Op::Read) => &[],
            (Self::List, Op::Write) => &[Part::Value],
            (Self::SortedSet, Op::Write) => &[Part::Score, Part::Name],
        }
    }
}

#[derive(Clone, Copy)]
enum Part {
    /// The field or the member.
    Name,
    Value,
    Score,
}

/// Requests that the preload sends for each key.
pub(crate) fn fills_per_key(options: &Options) -> u64 {
    Kind::of(options.command).map_or(1, |_| options.elements.div_ceil(fill_size(options)))
}

/// Elements in one request of the preload.
fn fill_size(options: &Options) -> u64 {
    let value_bytes = if options.command == Command::Zadd { 0 } else { options.value_size };
    (FILL_BYTES_MAX / value_bytes.max(1)).clamp(1, FILL_ELEMENTS_MAX) as u64
}

/// Encodes the requests of a load on collections.
#[derive(Debug)]
pub(crate) struct CollectionEncoder {
    kind: Kind,
    element_count: u64,
    fill_size: u64,
    /// `e` and the digits of an element.
    name: Vec<u8>,
    /// Includes its line end.
    value: Arc<[u8]>,
    rng: Rng,
}

impl CollectionEncoder {
    /// `None` for a load on strings.
    pub(crate) fn new(options: &Options) -> Option<Self> {
        Some(Self {
            kind: Kind::of(options.command)?,
            element_count: options.elements,
            fill_size: fill_size(options),
            name: vec![b'e'; 1 + decimal_digits(options.elements - 1)],
            value: [&filler(options.value_size)[..], b"\r\n"].concat().into(),
            // Not the sequence that chooses the keys, or each key would get the same few elements.
            rng: Rng::with_seed(options.seed).fork(),
        })
    }

    /// Appends a request on `key`: for its part of the preload, or for one random element.
    pub(crate) fn encode(
        &mut self,
        key: &[u8],
        request: &Request,
        once: Option<Once>,
        out: &mut Outgoing,
        pool: &mut Pool,
    ) {
        let (first, count) = match request.fill {
            Some(part) => {
                let first = u64::from(part) * self.fill_size;
                (first, self.fill_size.min(self.element_count - first))
            }
            None => (self.rng.u64(..self.element_count), 1),
        };
        let parts = self.kind.parts(request.op);
        // A pop counts as a read in the report, but it changes its list.
        let once = once.filter(|_| request.op == Op::Write || self.kind == Kind::List);
        out.append_line(b'*', once.map_or(2, |_| 7) + count * parts.len() as u64);
        if let Some(Once { client, number, acknowledged }) = once {
            out.append_bulk(b"KV.ONCE");
            out.append_bulk(key);
            [client, number, acknowledged].into_iter().for_each(|it| out.append_number(it));
        }
        out.append_bulk(self.kind.name(request.op));
        out.append_bulk(key);
        for element in first..first + count {
            parts.iter().for_each(|&part| self.append(part, element, out, pool));
        }
    }

    fn append(&mut self, part: Part, element: u64, out: &mut Outgoing, pool: &mut Pool) {
        match part {
            Part::Name => {
                fill_digits(&mut self.name[1..], element);
                out.append_bulk(&self.name);
            }
            Part::Value => {
                out.append_line(b'$', self.value.len() as u64 - 2);
                out.append_filler(&self.value, pool);
            }
            Part::Score => out.append_number(self.rng.u64(..SCORE_END)),
        }
    }
}
