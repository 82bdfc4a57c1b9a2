//! The comparison of one key: what both sides are asked, and what their replies mean.
//!
//! A small key is read whole. A large one is read a page at a time, so that no command holds up
//! the server for long, and a key that is written all the time costs only what is written.

use coracle_engine::Reply;
use coracle_engine::command::FIELD_TIME_MS_MAX;
use coracle_rdb::{Value, payload};

use super::equality::{Terms, are_equal};
use super::extent::{BLOCK_BYTES, Extent, Parts};
use crate::redis::query::{Expiry, bytes, field, list, status};

/// The most that is read of one key in one round, about.
const PAGE_BYTES: u64 = 512 << 10;
const PAGE_ELEMENTS: u64 = 10_000;
const VALUE_BYTES_MAX: usize = 1 << 30;

/// A command without its key.
pub(super) type Words = Vec<Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
}

impl Kind {
    /// Reads a reply to `TYPE`.
    pub(super) fn of(reply: &Reply) -> Option<Self> {
        Some(match status(reply) {
            "string" => Self::String,
            "list" => Self::List,
            "set" => Self::Set,
            "zset" => Self::SortedSet,
            "hash" => Self::Hash,
            "stream" => Self::Stream,
            _ => return None,
        })
    }

    pub(super) const fn length_command(self) -> &'static str {
        match self {
            Self::String => "STRLEN",
            Self::List => "LLEN",
            Self::Set => "SCARD",
            Self::SortedSet => "ZCARD",
            Self::Hash => "HLEN",
            Self::Stream => "XLEN",
        }
    }

    /// The command that scans it, and the words of each member in its reply.
    const fn scan_command(self) -> Option<(&'static str, usize)> {
        match self {
            Self::Set => Some(("SSCAN", 1)),
            Self::SortedSet => Some(("ZSCAN", 2)),
            Self::Hash => Some(("HSCAN", 2)),
            _ => None,
        }
    }
}

/// How a key is read.
pub(super) enum Task {
    Get,
    Dump,
    /// Only the server is asked.
    Copy,
    Page(Box<Page>),
}

/// What a round reads of a large key.
pub(super) struct Page {
    kind: Kind,
    /// The elements that fit.
    count: u64,
    /// Those of the [`Parts`], cut down to the length of the key.
    ends: [u64; 2],
    drift: u64,
    blocks: Vec<u64>,
    members: Vec<Vec<u8>>,
    from_id: Option<Vec<u8>>,
    /// Where the scan goes on.
    cursor: Option<Vec<u8>>,
    pub(super) size_bytes: u64,
    /// The size of the whole key.
    pub(super) key_bytes: u64,
}

/// The replies of one side.
pub(super) struct Replies<'a> {
    pub(super) to_reads: &'a [Reply],
    pub(super) expiry: Expiry,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The whole key is equal now.
    Equal,
    /// What was left of its extent is equal.
    RestIsEqual,
    /// Its extent has what is left.
    Unfinished,
    /// With the commands that mend it, as far as the replies allow. Its extent has what to look
    /// at afterwards.
    Differs(Difference, Vec<Words>),
    /// It differs, and its value is none that Coracle can store.
    Unsupported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    Value,
    Expiry,
    Missing,
    Surplus,
}

impl Difference {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Value => "the values differ",
            Self::Expiry => "the expiry times differ",
            Self::Missing => "the cluster lacks it",
            Self::Surplus => "only the cluster has it",
        }
    }
}

impl Task {
    pub(super) fn reads(&self, terms: &Terms) -> Vec<Words> {
        match self {
            Self::Get => vec![words("GET")],
            Self::Dump | Self::Copy => vec![words("DUMP")],
            Self::Page(page) => page.reads(terms),
        }
    }

    /// `pushed` are the elements that have come to the ends of a list since the task was made.
    pub(super) fn judge(
        &self,
        extent: &mut Extent,
        (theirs, ours): (Replies<'_>, Replies<'_>),
        pushed: [u64; 2],
        terms: &Terms,
    ) -> Verdict {
        // A time that has passed is no difference: the server's `DEL` is still to come.
        let has_passed = |at| at <= terms.now_ms + terms.time_error_ms();
        match (theirs.expiry, ours.expiry) {
            (Expiry::Gone, Expiry::Gone) => return Verdict::Equal,
            (Expiry::Gone, Expiry::At(at)) if has_passed(at) => return Verdict::Equal,
            (Expiry::Gone, _) => {
                *extent = Extent::Whole;
                return Verdict::Differs(Difference::Surplus, vec![words("DEL")]);
            }
            _ => {}
        }
        let verdict = match self {
            Self::Page(page) => page.judge(extent, (theirs.to_reads, ours.to_reads), pushed, terms),
            _ => self.judge_value(extent, &theirs, ours.to_reads.first(), terms),
        };
        let mend = match (verdict, theirs.expiry, ours.expiry) {
            (Verdict::Differs(_, mends), _, Expiry::Gone) => {
                return Verdict::Differs(Difference::Missing, mends);
            }
            (verdict @ (Verdict::Differs(..) | Verdict::Unsupported), ..)
            | (verdict, Expiry::Never, Expiry::Never) => return verdict,
            (verdict, Expiry::At(at), Expiry::At(ours))
                if at.abs_diff(ours) <= terms.time_error_ms() =>
            {
                return verdict;
            }
            (_, Expiry::At(at), _) => words(&format!("PEXPIREAT {at}")),
            _ => words("PERSIST"),
        };
        Verdict::Differs(Difference::Expiry, vec![mend])
    }

    fn judge_value(
        &self,
        extent: &mut Extent,
        theirs: &Replies<'_>,
        ours: Option<&Reply>,
        terms: &Terms,
    ) -> Verdict {
        let decode = |reply: &Reply| match self {
            Self::Get => Some(Value::String(bytes(reply)?.to_vec())),
            _ => payload::decode(bytes(reply)?, VALUE_BYTES_MAX).ok(),
        };
        if ours == theirs.to_reads.first() && ours.and_then(bytes).is_some() {
            return Verdict::Equal;
        }
        let Some(mut value) = decode(&theirs.to_reads[0]) else {
            *extent = match self {
                Self::Copy => return Verdict::Unsupported,
                // It has got another type meanwhile.
                Self::Get => Extent::Whole,
                // It has a feature whose loss the user may have accepted.
                _ => Extent::Parts(Box::new(Parts::all())),
            };
            return Verdict::Unfinished;
        };
        value.field_times_mut().iter_mut().for_each(|at| *at = FIELD_TIME_MS_MAX.min(*at));
        if ours.and_then(decode).is_some_and(|ours| are_equal(&value, &ours, terms)) {
            return Verdict::Equal;
        }
        let at = if let Expiry::At(at) = theirs.expiry { at } else { 0 };
        let mut restore = words(&format!("RESTORE {at} ABSTTL REPLACE"));
        restore.insert(2, payload::encode(&value));
        *extent = Extent::Whole;
        Verdict::Differs(Difference::Value, vec![restore])
    }
}

impl Page {
    /// For a key of `len` elements that takes about `size_bytes`.
    pub(super) fn new(parts: &Parts, kind: Kind, len: u64, size_bytes: u64) -> Self {
        let (element_bytes, count) = match kind {
            Kind::String => (1, PAGE_BYTES),
            _ => {
                let element_bytes = (size_bytes / len.max(1)).max(1);
                (element_bytes, (PAGE_BYTES / element_bytes).clamp(2, PAGE_ELEMENTS))
            }
        };
        let only = |is_kind: bool, count: u64| if is_kind { count } else { 0 };
        let (is_string, is_list) = (kind == Kind::String, kind == Kind::List);
        let has_members = kind.scan_command().is_some();
        let ends = [only(is_list || is_string, parts.ends[0]), only(is_list, parts.ends[1])];
        let blocks = parts.blocks.iter().take(only(is_string, count / BLOCK_BYTES) as usize);
        let members = parts.members.iter().take(only(has_members, count) as usize);
        let mut page = Self {
            kind,
            count,
            ends: ends.map(|it| it.min(len)),
            drift: only(is_list, parts.drift + 16),
            blocks: blocks.copied().collect(),
            members: members.cloned().collect(),
            from_id: parts.from_id.clone().filter(|_| kind == Kind::Stream),
            cursor: parts.cursor.clone().filter(|_| has_members),
            size_bytes: 0,
            key_bytes: size_bytes,
        };
        let is_open = page.cursor.is_some() || page.from_id.is_some();
        let elements = page.members.len() as u64
            + BLOCK_BYTES * page.blocks.len() as u64
            + page.ends.iter().map(|&it| it.min(count)).sum::<u64>()
            + only(is_open, count.min(len));
        page.size_bytes = elements * element_bytes;
        page
    }

    /// The command for more members, if they are being scanned.
    pub(super) fn scan(&self) -> Option<Words> {
        let mut scan = words(&format!("{} COUNT {}", self.kind.scan_command()?.0, self.count));
        scan.insert(1, self.cursor.clone()?);
        Some(scan)
    }

    /// Takes the reply to [`Self::scan`]. An error means another type, and leaves the cursor.
    pub(super) fn take_scanned(&mut self, reply: &Reply) -> Option<()> {
        let [cursor, found] = list(reply)? else { return None };
        let names = list(found)?.iter().step_by(self.kind.scan_command()?.1).filter_map(bytes);
        self.members.extend(names.map(<[u8]>::to_vec));
        self.cursor = bytes(cursor).filter(|it| it != b"0").map(<[u8]>::to_vec);
        Some(())
    }

    /// The length comes before any read that would make the server remove an expired field.
    fn reads(&self, terms: &Terms) -> Vec<Words> {
        let mut reads = vec![words("TYPE"), words(self.kind.length_command())];
        let with_members = |start: &str| [words(start), self.members.clone()].concat();
        let range = if self.kind == Kind::List { "LRANGE" } else { "GETRANGE" };
        for (end, &depth) in self.ends.iter().enumerate().filter(|it| *it.1 > 0) {
            let (near, far) = (depth.saturating_sub(self.count), depth + self.drift);
            reads.push(words(&match end {
                0 => format!("{range} {near} {}", far - 1),
                _ => format!("{range} -{far} -{}", near + 1),
            }));
        }
        for first in self.blocks.iter().map(|block| block * BLOCK_BYTES) {
            reads.push(words(&format!("GETRANGE {first} {}", first + BLOCK_BYTES - 1)));
        }
        match self.kind {
            Kind::Stream => {
                reads.push(words("XINFO STREAM"));
                reads.extend(self.from_id.iter().map(|id| {
                    words(&format!("XRANGE {} + COUNT {}", id.escape_ascii(), self.count))
                }));
            }
            _ if self.members.is_empty() => {}
            Kind::Set => reads.push(with_members("SMISMEMBER")),
            Kind::SortedSet => reads.push(with_members("ZMSCORE")),
            _ => {
                reads.push(with_members("HMGET"));
                let times = format!("HPEXPIRETIME FIELDS {}", self.members.len());
                reads.extend(terms.has_field_times.then(|| with_members(&times)));
            }
        }
        reads
    }

    fn judge(
        &self,
        extent: &mut Extent,
        (theirs, ours): (&[Reply], &[Reply]),
        pushed: [u64; 2],
        terms: &Terms,
    ) -> Verdict {
        let Extent::Parts(parts) = extent else { unreachable!("a page is made of parts") };
        if Kind::of(&theirs[0]) != Some(self.kind) {
            return Verdict::Unfinished;
        }
        let (mut mends, mut mended) = (Vec::new(), Vec::new());
        let is_equal = theirs[..2] == ours[..2]
            && match self.kind {
                Kind::Hash => self.members.iter().enumerate().all(|(at, name)| {
                    let wanted = living_field(&theirs[2..], at, terms);
                    if wanted == living_field(&ours[2..], at, terms) {
                        return true;
                    }
                    // One field spares the server the dump of a large hash.
                    mends.extend(wanted.into_iter().flat_map(|it| write_field(name, it)));
                    mended.push(name.clone());
                    wanted.is_some()
                }),
                Kind::SortedSet => theirs.get(2).map(scores) == ours.get(2).map(scores),
                Kind::Stream => has_counters(&ours[2], &theirs[2]) && theirs[3..] == ours[3..],
                _ => theirs == ours,
            };
        if !is_equal {
            *extent = Extent::Copy;
            return Verdict::Differs(Difference::Value, Vec::new());
        }
        self.advance(parts, theirs, pushed);
        mended.into_iter().for_each(|name| parts.insert(name));
        let has_rest = match self.kind {
            Kind::String | Kind::List => parts.ends != [0, 0] || !parts.blocks.is_empty(),
            Kind::Stream => parts.from_id.is_some(),
            _ => parts.cursor.is_some() || !parts.members.is_empty(),
        };
        match (mends.is_empty(), has_rest) {
            (false, _) => Verdict::Differs(Difference::Value, mends),
            (true, true) => Verdict::Unfinished,
            (true, false) => Verdict::RestIsEqual,
        }
    }

    /// Takes out of `parts` what the page has covered.
    fn advance(&self, parts: &mut Parts, theirs: &[Reply], pushed: [u64; 2]) {
        self.members.iter().for_each(|name| parts.remove(name));
        parts.blocks.retain(|it| self.kind == Kind::String && self.blocks.last() < Some(it));
        parts.cursor.clone_from(&self.cursor);
        // The pushes are added again, with the extent that they have made.
        parts.ends = [0, 1].map(|end| match pushed[end] <= self.drift {
            true => self.ends[end].saturating_sub(self.count + pushed[end]),
            false => self.ends[end],
        });
        parts.drift = 2 * pushed[0].max(pushed[1]);
        let entries = theirs.get(3).and_then(list).filter(|_| self.kind == Kind::Stream);
        let last = entries.and_then(|all| list(all.get(self.count as usize - 1)?)?.first());
        parts.from_id = last.and_then(bytes).map(<[u8]>::to_vec);
    }
}

pub(super) fn words(line: &str) -> Words {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// The value and the time of a field in the replies to `HMGET` and `HPEXPIRETIME`.
fn living_field<'a>(
    replies: &'a [Reply],
    at: usize,
    terms: &Terms,
) -> Option<(&'a [u8], Option<u64>)> {
    let value = bytes(list(&replies[0])?.get(at)?)?;
    match replies.get(1).and_then(|times| Expiry::of(list(times)?.get(at)?)) {
        Some(Expiry::Gone) => None,
        Some(Expiry::At(at)) => {
            (at > terms.now_ms).then(|| (value, Some(at.min(FIELD_TIME_MS_MAX))))
        }
        _ => Some((value, None)),
    }
}

fn write_field(name: &[u8], (value, at): (&[u8], Option<u64>)) -> Vec<Words> {
    let set = vec![b"HSET".to_vec(), name.to_vec(), value.to_vec()];
    let expire = |at| [words(&format!("HPEXPIREAT {at} FIELDS 1")), vec![name.to_vec()]].concat();
    std::iter::once(set).chain(at.map(expire)).collect()
}

/// Servers write the same score with different digits.
fn scores(reply: &Reply) -> Option<Vec<Option<f64>>> {
    let score = |reply| str::from_utf8(bytes(reply)?).ok()?.parse().ok();
    Some(list(reply)?.iter().map(score).collect())
}

/// Whether a reply to `XINFO STREAM` has the counters that are in another. Redis 6.2 lacks two.
fn has_counters(ours: &Reply, theirs: &Reply) -> bool {
    let names = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
    names.iter().all(|name| field(theirs, name).is_none_or(|it| field(ours, name) == Some(it)))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use coracle_engine::command::parse_integer;
    use proptest::array::uniform2;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const TERMS: Terms =
        Terms { tells_times: true, has_field_times: true, compares_groups: false, now_ms: 0 };

    /// Pushes to an end, or removes elements anywhere. Returns the pushes.
    fn write(list: &mut VecDeque<bool>, writes: &[(u8, usize)]) -> [u64; 2] {
        let mut pushed = [0, 0];
        for &(kind, count) in writes {
            for _ in 0..count {
                match kind {
                    0 => list.push_front(false),
                    1 => list.push_back(false),
                    2 => drop(list.pop_front()),
                    3 => drop(list.pop_back()),
                    _ => drop(list.remove(list.len() / 2)),
                }
            }
            pushed.get_mut(usize::from(kind)).into_iter().for_each(|it| *it += count as u64);
        }
        pushed
    }

    proptest! {
        /// An element is `true` once it was read. The writes of a round come before and after the
        /// server has told the length.
        #[test]
        fn every_element_that_was_pushed_to_a_moving_list_is_read(
            (len, is_all, page_len) in (0..200usize, any::<bool>(), 2..20u64),
            rounds in vec(uniform2(vec((0..5u8, 0..30usize), 0..3)), 0..20),
        ) {
            let mut list = VecDeque::from(vec![!is_all; len]);
            let mut parts = if is_all { Parts::all() } else { Parts::default() };
            let mut rounds = rounds.into_iter();
            while rounds.len() > 0 || parts.ends != [0, 0] {
                let [early, late] = rounds.next().unwrap_or_default();
                let (early, len) = (write(&mut list, &early), list.len() as u64);
                let page = Page::new(&parts, Kind::List, len, len * PAGE_BYTES / page_len);
                let late = write(&mut list, &late);
                for read in &page.reads(&TERMS)[2..] {
                    let len = list.len() as i64;
                    let index = |word| parse_integer(word).map(|it| it + i64::from(it < 0) * len);
                    let range = index(&read[1]).unwrap()..=index(&read[2]).unwrap();
                    (0..).zip(&mut list).for_each(|(at, it)| *it |= range.contains(&at));
                }
                let pushed = [0, 1].map(|end| early[end] + late[end]);
                page.advance(&mut parts, &[], pushed);
                parts.ends = [0, 1].map(|end| parts.ends[end] + pushed[end]);
            }
            prop_assert!(list.iter().all(|&it| it));
        }
    }
}
