//! Compares some keys of a server that may take writes.
//!
//! The server is read in one transaction that also tells its replication offset. The cluster is
//! read when it has replayed exactly that far. So every difference is a real one.

use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;

use super::agenda::{Agenda, Item};
use super::extent::{Extent, Parts};
use super::marker::{Commands, Key, Position};
use super::pair::Pair;
use super::task::{Difference, Kind, Page, Replies, Task, Verdict, Words, words};
use crate::load::link::unexpected;
use crate::load::{named, time_ms};
use crate::redis::query::{Expiry, Question, integer, status};

/// These keep the server's transaction at a few milliseconds.
const KEYS_MAX: usize = 4000;
const BYTES_MAX: u64 = 1 << 20;
/// Sizes in the server's memory up to which a key is read whole: if parts of it were written, and
/// if all was.
const WHOLE_BYTES_MAX: [u64; 2] = [4 << 10, 256 << 10];
/// A key up to this size is also compared whole after the first write to its parts. A larger one
/// would add more than a quarter of a second to a pause that begins then.
const FIRST_WHOLE_BYTES_MAX: u64 = 2 << 20;
/// `DUMP` compresses, and so holds the server up about so much longer than `GET`.
const GET_DISCOUNT: u64 = 4;

/// Keys of which the server's side is known.
pub(super) struct Round {
    /// The replication id and the offset at which it was read.
    pub(super) id: String,
    pub(super) offset: u64,
    now_ms: u64,
    /// In the order of the agenda.
    items: Vec<Item>,
    /// By database, each with the position of its item.
    tasks: Vec<(usize, Task)>,
    replies: Vec<Reply>,
    took_all: bool,
}

/// What a round has found.
#[derive(Default)]
pub(super) struct Outcome {
    /// Keys that are now known to be equal whole, and those of which the written parts are.
    pub(super) equal: Vec<Key>,
    pub(super) partly_equal: Vec<Key>,
    pub(super) differences: Vec<(Key, Difference)>,
    /// They are right only at the offset of the round.
    pub(super) mends: Commands,
    /// Keys that are equal so far.
    pub(super) unfinished: Vec<Key>,
    /// Whether it has finished all keys that waited when it began, except those that differ.
    pub(super) is_abreast: bool,
}

impl Round {
    /// Takes the first keys of the agenda, and reads them in the server. After an error they are
    /// in the agenda again.
    pub(super) fn begin(pair: &mut Pair<'_>, agenda: &mut Agenda) -> Result<Self, Fatal> {
        let items = std::iter::from_fn(|| agenda.pop()).take(pair.round_keys.min(KEYS_MAX));
        let (id, tasks, replies) = Default::default();
        let items = items.collect();
        let mut round = Self { id, offset: 0, now_ms: 0, items, tasks, replies, took_all: false };
        if let Err(fatal) = round.plan(pair).and_then(|()| round.read(pair)) {
            round.give_back(agenda);
            return Err(fatal);
        }
        round.items.drain(round.tasks.len()..).rev().for_each(|item| agenda.push_front(item));
        round.took_all = agenda.len() == 0;
        // The sizes of keys that do not fit were asked for in vain.
        pair.round_keys = (2 * round.tasks.len()).max(64);
        Ok(round)
    }

    /// The [`Item::since`] of its oldest key.
    pub(super) fn oldest(&self) -> Option<Option<Position>> {
        self.items.first().map(|it| it.since)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.items.iter().map(|it| &it.key)
    }

    pub(super) fn give_back(self, agenda: &mut Agenda) {
        self.items.into_iter().rev().for_each(|item| agenda.push_front(item));
    }

    /// Reads the cluster, which must be at the round's offset. Keys that are not finished, or
    /// differ, are first in the agenda afterwards. So is a key that `is_new` and was compared only
    /// in parts, up to [`FIRST_WHOLE_BYTES_MAX`].
    pub(super) fn end(
        mut self,
        pair: &mut Pair<'_>,
        agenda: &mut Agenda,
        is_new: &mut dyn FnMut(&Key) -> bool,
    ) -> Result<Outcome, Fatal> {
        let mut outcome = Outcome { is_abreast: self.took_all, ..Outcome::default() };
        let mut stays = vec![false; self.items.len()];
        let verdicts = self.judge(pair, agenda)?;
        for (&(at, ref task), verdict) in self.tasks.iter().zip(verdicts) {
            let Item { key, extent, .. } = &mut self.items[at];
            let fits_pause =
                matches!(task, Task::Page(it) if it.key_bytes <= FIRST_WHOLE_BYTES_MAX);
            match verdict {
                Verdict::Equal => {
                    agenda.remove(key);
                    outcome.equal.push(key.clone());
                }
                Verdict::RestIsEqual => match (fits_pause && is_new(key), &*extent) {
                    (_, Extent::Parts(parts)) if parts.is_all => outcome.equal.push(key.clone()),
                    (true, _) => {
                        (*extent, stays[at], outcome.is_abreast) = (Extent::Whole, true, false);
                    }
                    (false, _) => outcome.partly_equal.push(key.clone()),
                },
                Verdict::Unfinished => {
                    // One that is rewritten faster than it is compared would never let it be.
                    let is_rewritten = agenda.extent(key) == Some(&Extent::Whole);
                    outcome.is_abreast &= is_rewritten;
                    outcome.unfinished.push(key.clone());
                    stays[at] = true;
                }
                Verdict::Differs(what, mends) => {
                    for (_, args) in mends.into_iter().map(|words| about(key, words)) {
                        let args: Vec<_> = args.iter().map(Vec::as_slice).collect();
                        outcome.mends.push(pair.target(key.database), &args);
                    }
                    // An earlier round has found that.
                    if !matches!(task, Task::Copy) {
                        outcome.differences.push((key.clone(), what));
                    }
                    stays[at] = true;
                }
                Verdict::Unsupported => {
                    let what = format!("cannot copy {}", named(key.database, &key.name));
                    let cause = "it differs, and has something that Coracle does not support";
                    let fix = "see what --dry-run says about it, and remove that from the server";
                    return Err(Fatal::failed(what, cause, fix));
                }
            }
        }
        let mut stays = stays.into_iter();
        self.items.retain(|_| stays.next() == Some(true));
        self.give_back(agenda);
        Ok(outcome)
    }

    /// Makes the tasks of as many items as fit, and at least of one.
    fn plan(&mut self, pair: &mut Pair<'_>) -> Result<(), Fatal> {
        let items = &mut self.items;
        let known_size = |item: &Item| match item.extent {
            Extent::String(len) if len as u64 <= WHOLE_BYTES_MAX[1] => Some(len as u64),
            _ => None,
        };
        let sizes =
            ask_some(pair, items, |_, it| known_size(it).is_none().then(|| words("MEMORY USAGE")))?;
        let sizes = Vec::from_iter(sizes.iter().map(count));
        let is_large = |at: usize, item: &Item| match &item.extent {
            Extent::Copy => false,
            Extent::Parts(parts) => parts.is_all || sizes[at] > WHOLE_BYTES_MAX[0],
            _ => sizes[at] > WHOLE_BYTES_MAX[1],
        };
        let kinds = ask_some(pair, items, |at, it| is_large(at, it).then(|| words("TYPE")))?;
        let lengths =
            ask_some(pair, items, |at, _| Some(words(Kind::of(&kinds[at])?.length_command())))?;
        let mut room = BYTES_MAX;
        for (at, item) in items.iter_mut().enumerate() {
            let (task, bytes) = match (Kind::of(&kinds[at]), known_size(item)) {
                (_, Some(len)) => (Task::Get, len / GET_DISCOUNT),
                (Some(kind), _) => {
                    if !matches!(item.extent, Extent::Parts(_)) {
                        item.extent = Extent::Parts(Box::new(Parts::all()));
                    }
                    let Extent::Parts(parts) = &item.extent else { unreachable!("it was set") };
                    let page = Box::new(Page::new(parts, kind, count(&lengths[at]), sizes[at]));
                    let bytes = page.size_bytes / GET_DISCOUNT;
                    (Task::Page(page), bytes)
                }
                // A value of a module has none of those types.
                _ if item.extent == Extent::Copy || !matches!(status(&kinds[at]), "" | "none") => {
                    (Task::Copy, sizes[at])
                }
                _ => (Task::Dump, sizes[at]),
            };
            if bytes > room && at > 0 {
                break;
            }
            room = room.saturating_sub(bytes);
            self.tasks.push((at, task));
        }
        let scans = ask_some(pair, &items[..self.tasks.len()], |at, _| match &self.tasks[at].1 {
            Task::Page(page) => page.scan(),
            _ => None,
        })?;
        for ((_, task), scan) in self.tasks.iter_mut().zip(&scans) {
            if let Task::Page(page) = task {
                page.take_scanned(scan);
            }
        }
        self.tasks.sort_by_key(|it| items[it.0].key.database);
        Ok(())
    }

    fn read(&mut self, pair: &mut Pair<'_>) -> Result<(), Fatal> {
        let mut questions = Vec::new();
        for (at, task) in &self.tasks {
            // The expiry comes last: a key that expires meanwhile is then known to be gone.
            let key = &self.items[*at].key;
            questions.extend(task.reads(&pair.terms).into_iter().map(|words| about(key, words)));
            match pair.terms.tells_times {
                true => questions.push(about(key, words("PEXPIRETIME"))),
                false => {
                    questions.extend([about(key, words("PTTL")), (key.database, words("TIME"))]);
                }
            }
        }
        let moment = pair.query.ask_at_once(questions)?;
        (self.id, self.offset) = (moment.id, moment.offset);
        (self.now_ms, self.replies) = (moment.now_ms, moment.replies);
        Ok(())
    }

    fn judge(&mut self, pair: &mut Pair<'_>, agenda: &Agenda) -> Result<Vec<Verdict>, Fatal> {
        pair.terms.now_ms = self.now_ms;
        let (mut questions, mut counts) = (Vec::new(), Vec::new());
        for (at, task) in &self.tasks {
            let (key, reads) = (&self.items[*at].key, task.reads(&pair.terms));
            let asked = if matches!(task, Task::Copy) { 0 } else { reads.len() };
            counts.push((reads.len(), asked));
            let reads = reads.into_iter().take(asked).chain([words("PEXPIRETIME")]);
            questions.extend(reads.map(|words| about(key, words)));
        }
        let ours = pair.ask_cluster(&questions)?;
        let (mut theirs, mut ours, mut verdicts) = (&self.replies[..], &ours[..], Vec::new());
        for ((at, task), (their_count, our_count)) in self.tasks.iter().zip(counts) {
            let Item { key, extent, .. } = &mut self.items[*at];
            let their_side = take_replies(&mut theirs, their_count, pair.terms.tells_times);
            let their_side = their_side.map_err(|_| pair.query.malformed("PEXPIRETIME"))?;
            let our_side = take_replies(&mut ours, our_count, true).map_err(|reply| {
                unexpected(format!("cannot read {}", named(key.database, &key.name)), reply)
            })?;
            let pushed = match agenda.extent(key) {
                Some(Extent::Parts(later)) => later.ends,
                _ => [0, 0],
            };
            verdicts.push(task.judge(extent, (their_side, our_side), pushed, &pair.terms));
        }
        Ok(verdicts)
    }
}

/// Splits off the replies to `count` reads, and those about the expiry. The error is one of those.
fn take_replies<'a>(
    replies: &mut &'a [Reply],
    count: usize,
    tells_times: bool,
) -> Result<Replies<'a>, Reply> {
    let (to_reads, rest) = replies.split_at(count);
    let (times, rest) = rest.split_at(if tells_times { 1 } else { 2 });
    *replies = rest;
    let expiry = match (Expiry::of(&times[0]), times.get(1)) {
        (Some(Expiry::At(left_ms)), Some(now)) => time_ms(now).map(|it| Expiry::At(it + left_ms)),
        (expiry, _) => expiry,
    };
    Ok(Replies { to_reads, expiry: expiry.ok_or_else(|| times[0].clone())? })
}

/// The server's reply for each item, or null where `choose` has no command.
fn ask_some(
    pair: &mut Pair<'_>,
    items: &[Item],
    choose: impl Fn(usize, &Item) -> Option<Words>,
) -> Result<Vec<Reply>, Fatal> {
    let chosen = items
        .iter()
        .enumerate()
        .filter_map(|(at, item)| choose(at, item).map(|words| (at, about(&item.key, words))));
    let (positions, questions): (Vec<_>, Vec<_>) = chosen.unzip();
    let mut replies = vec![Reply::Null; items.len()];
    for (at, reply) in positions.into_iter().zip(pair.query.ask(&questions)?) {
        replies[at] = reply;
    }
    Ok(replies)
}

/// The command with its key.
fn about(key: &Key, mut words: Words) -> Question {
    let has_subcommand = matches!(&words[0][..], b"MEMORY" | b"XINFO");
    words.insert(1 + usize::from(has_subcommand), key.name.clone());
    (key.database, words)
}

fn count(reply: &Reply) -> u64 {
    integer(reply).unwrap_or(0).unsigned_abs()
}
