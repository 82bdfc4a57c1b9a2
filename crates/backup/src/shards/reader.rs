//! Reads buckets one after the other, and asks ahead for the next ones in the same round trips.
//!
//! A view can repeat only its last page, so a long round trip is covered by several buckets if it
//! can be. Their pages wait here, which keeps each bucket in one piece in the target. A round grows
//! only until its round trip hardly counts: clients wait behind it.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use coracle_dial::Resend;
use coracle_engine::backup::{BucketHead, Entry, Lost, Pages, ShardClock, ViewHead, Words, open};
use coracle_engine::{Reply, SlotId};

use super::{Shards, Stop, malformed};

/// About the size of a full page.
const PAGE_BYTES: u64 = 512 << 10;
/// What a command counts as, beside the data in its reply.
const COMMAND_BYTES: u64 = 2 << 10;
const ROUND_BYTES_MIN: u64 = 16 << 10;
const ROUND_BYTES_MAX: u64 = 16 << 20;
/// With so much waiting, only the first bucket is asked for more.
const WAITING_BYTES_MAX: u64 = 32 << 20;
/// A round should take so many round trips, and at least [`ROUND_TIME_MIN`].
const ROUND_TRIPS_PER_ROUND: u32 = 4;
const ROUND_TIME_MIN: Duration = Duration::from_millis(2);
/// A shard has eight views. As many again are being ended, and another backup may need some.
const VIEWS_PER_SHARD: u32 = 3;
/// Leaders end a view that they have not heard of for 30 s.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);

/// For each so many commands that clients send a core in a tick, a page is followed by a rest as
/// long as it took itself.
const LOAD_PER_REST: f64 = 16.0;
const RESTS_MAX: f64 = 5.0;
/// A page that took longer has waited for the target or an election, which costs clients nothing.
const WORK_MAX: Duration = Duration::from_millis(100);

/// A bucket to read.
#[derive(Clone, Copy)]
pub(crate) struct Wanted {
    /// Its first slot.
    pub(crate) slot: SlotId,
    /// As in [`Pages::new`].
    pub(crate) since: u64,
    /// If it still has this digest, it gives no entries.
    pub(crate) digest: Option<u64>,
}

/// A bucket as its view has it.
pub(crate) struct Opened {
    /// The last entry whose effect is in it.
    pub(crate) index: u64,
    pub(crate) clock: ShardClock,
    pub(crate) head: BucketHead,
}

/// Gives the wanted buckets in their order. After an error it is of no further use.
pub(crate) struct Reader<'r, 'a> {
    pub(crate) shards: &'r mut Shards<'a>,
    /// The views of the cut. Without any, each bucket gets a view of its own.
    cut: &'r [ViewHead],
    buckets: VecDeque<Bucket<'r>>,
    /// Whether [`Self::next`] has returned the first of `buckets`.
    has_given: bool,
    /// The guess for a bucket that has no view yet.
    mean_bytes: u64,
    round_bytes: u64,
    waiting_bytes: u64,
    /// They leave with the next round.
    ends: Vec<Words>,
    kept_at: Instant,
}

struct Bucket<'r> {
    wanted: Wanted,
    shard: u32,
    /// With the bucket's position in it.
    view: Option<(Cow<'r, ViewHead>, usize)>,
    /// `Some` while its view has more pages.
    pages: Option<Pages>,
    /// About what those have.
    left_bytes: u64,
    /// What the last one had, or a full one.
    page_bytes: u64,
    waiting: VecDeque<Reply>,
}

impl<'r, 'a> Reader<'r, 'a> {
    /// Reads each bucket as it is when its turn is near. They have about `mean_bytes` each.
    pub(crate) fn new(
        shards: &'r mut Shards<'a>,
        wanted: impl Iterator<Item = Wanted>,
        mean_bytes: u64,
    ) -> Self {
        let shard = |slot| shards.map.group_of_slot(slot).get();
        let buckets = wanted.map(|wanted| Bucket::new(wanted, shard(wanted.slot))).collect();
        Self {
            shards,
            cut: &[],
            buckets,
            has_given: false,
            mean_bytes,
            round_bytes: PAGE_BYTES / 2,
            waiting_bytes: 0,
            ends: Vec::new(),
            kept_at: Instant::now(),
        }
    }

    /// Reads the buckets as these views of a cut have them, and keeps the views meanwhile.
    pub(crate) fn of_cut(
        shards: &'r mut Shards<'a>,
        wanted: impl Iterator<Item = Wanted>,
        cut: &'r [ViewHead],
    ) -> Result<Self, Lost> {
        let places = cut.iter().flat_map(|view| (0..view.buckets.len()).map(move |at| (view, at)));
        let places: BTreeMap<_, _> = places.map(|it| (it.0.buckets[it.1].slot.get(), it)).collect();
        let mut reader = Self::new(shards, wanted, 0);
        reader.cut = cut;
        for bucket in &mut reader.buckets {
            let &(view, at) = places.get(&bucket.wanted.slot.get()).ok_or_else(malformed)?;
            bucket.open(Cow::Borrowed(view), at);
        }
        Ok(reader)
    }

    /// Goes on to the next bucket.
    ///
    /// # Panics
    /// If all were given.
    pub(crate) fn next(&mut self) -> Result<Opened, Stop> {
        if std::mem::replace(&mut self.has_given, true) {
            self.reset(0);
            self.buckets.pop_front();
        }
        loop {
            if let Some((view, at)) = &self.buckets[0].view {
                let head = view.buckets[*at].clone();
                return Ok(Opened { index: view.index, clock: view.clock, head });
            }
            self.fetch()?;
        }
    }

    /// Gives `take` the entries of the bucket, and adds its bytes to the progress.
    pub(crate) fn entries(
        &mut self,
        take: &mut dyn FnMut(&Entry<'_>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let (view, at) = self.buckets[0].view.as_ref().expect("it was given");
        let mut parser = Pages::new(view, &view.buckets[*at], 0);
        let (mut left_bytes, mut began) = (view.buckets[*at].bytes, Instant::now());
        while !self.buckets[0].is_received() || !self.buckets[0].waiting.is_empty() {
            let Some(reply) = self.buckets[0].waiting.pop_front() else {
                self.fetch()?;
                continue;
            };
            let (page, bytes) = (parser.take(&reply)?, reply.bytes() as u64);
            self.waiting_bytes -= bytes;
            page.entries.iter().try_for_each(&mut *take)?;
            self.shards.progress.advance(left_bytes.min(bytes));
            left_bytes = left_bytes.saturating_sub(bytes);
            let work = began.elapsed();
            self.rest(match self.shards.bytes_per_second {
                Some(rate) => {
                    Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(work)
                }
                None => {
                    work.min(WORK_MAX).mul_f64((page.load as f64 / LOAD_PER_REST).min(RESTS_MAX))
                }
            })?;
            began = Instant::now();
        }
        self.shards.progress.advance(left_bytes);
        Ok(())
    }

    /// One round: a step for the first bucket, and for as many others as fit.
    fn fetch(&mut self) -> Result<(), Stop> {
        let ((asked, is_full), began) = (self.plan(), Instant::now());
        let mut commands = std::mem::take(&mut self.ends);
        let end_count = commands.len();
        commands.extend(asked.iter().map(|&(at, skipped)| self.buckets[at].command(skipped)));
        let replies = self.shards.round(&commands, Resend::Always)?;
        let wanted = self.shards.round_trip.saturating_mul(ROUND_TRIPS_PER_ROUND);
        self.round_bytes = match (began.elapsed(), wanted.max(ROUND_TIME_MIN)) {
            (took, wanted) if took < wanted && is_full => 2 * self.round_bytes,
            (took, wanted) if took / 3 > wanted => self.round_bytes / 2,
            _ => self.round_bytes,
        }
        .clamp(ROUND_BYTES_MIN, ROUND_BYTES_MAX);
        for ((position, skipped), reply) in
            asked.into_iter().zip(replies.into_iter().skip(end_count))
        {
            let bucket = &mut self.buckets[position];
            if bucket.is_received() || (skipped > 0 && !self.shards.may_skip_ahead) {
                continue;
            }
            match bucket.take(reply) {
                Ok(bytes) => self.waiting_bytes += bytes,
                // Nothing of it was given yet, so it can begin again with another view.
                Err(_) if position > 0 && self.cut.is_empty() => {
                    self.reset(position);
                    continue;
                }
                // The leader may still have that page as its next.
                Err(_) if skipped > 0 => self.shards.may_skip_ahead = false,
                Err(lost) => {
                    self.shards.may_skip_ahead = false;
                    return Err(lost.into());
                }
            }
            self.ends.extend(bucket.own_view().filter(|_| bucket.is_received()).map(ViewHead::end));
        }
        Ok(())
    }

    /// The steps of the next round, each a bucket and the pages that it skips, and whether the
    /// round's size has kept others out.
    fn plan(&self) -> (Vec<(usize, u64)>, bool) {
        let size = self.round_bytes.min(self.shards.bytes_per_second.unwrap_or(u64::MAX));
        let views_max = if self.cut.is_empty() { VIEWS_PER_SHARD } else { 1 };
        let mut views = vec![0; self.shards.map.group_count() as usize];
        let (mut asked, mut asked_bytes, mut open_bytes, mut is_full) = (Vec::new(), 0, 0, false);
        for (position, bucket) in self.buckets.iter().enumerate().filter(|it| !it.1.is_received()) {
            views[bucket.shard as usize] += 1;
            if views[bucket.shard as usize] > views_max {
                continue;
            }
            let is_open = bucket.view.is_some();
            let bytes = if is_open { bucket.left_bytes } else { self.mean_bytes };
            let bytes = COMMAND_BYTES + bytes.min(PAGE_BYTES);
            // Views are opened one round before their pages are wanted.
            let fits = if is_open { asked_bytes < size } else { open_bytes < 2 * size };
            if position == 0 || (fits && self.waiting_bytes + asked_bytes < WAITING_BYTES_MAX) {
                asked.push((position, 0));
                asked_bytes += if is_open { bytes } else { 0 };
            }
            open_bytes += bytes;
            is_full |= !fits;
        }
        let Bucket { pages, left_bytes, page_bytes, .. } = &self.buckets[0];
        if pages.is_some() && self.shards.may_skip_ahead {
            let room = size.saturating_sub(asked_bytes);
            asked.extend((1..=room.min(*left_bytes) / page_bytes).map(|skipped| (0, skipped)));
            is_full |= *left_bytes > room + page_bytes;
        }
        (asked, is_full)
    }

    /// Forgets the view and the pages of a bucket.
    fn reset(&mut self, position: usize) {
        let Bucket { wanted, shard, .. } = self.buckets[position];
        let old = std::mem::replace(&mut self.buckets[position], Bucket::new(wanted, shard));
        self.waiting_bytes -= old.waiting.iter().map(|it| it.bytes() as u64).sum::<u64>();
        self.ends.extend(old.own_view().filter(|_| !old.is_received()).map(ViewHead::end));
    }

    /// Sleeps, and keeps the views meanwhile.
    fn rest(&mut self, time: Duration) -> Result<(), Stop> {
        let end = Instant::now() + time;
        loop {
            if self.kept_at.elapsed() >= KEEP_INTERVAL {
                self.kept_at = Instant::now();
                let own = self.buckets.iter().filter(|it| !it.is_received());
                let views = own.filter_map(Bucket::own_view).chain(self.cut);
                let keeps = views.map(ViewHead::keep).chain(std::mem::take(&mut self.ends));
                self.shards.round(&keeps.collect::<Vec<_>>(), Resend::Always)?;
            }
            match end.checked_duration_since(Instant::now()) {
                Some(left) => thread::sleep(left.min(KEEP_INTERVAL)),
                None => return Ok(()),
            }
        }
    }
}

impl Drop for Reader<'_, '_> {
    /// Views that cannot be reached end by themselves.
    fn drop(&mut self) {
        (0..self.buckets.len()).for_each(|position| self.reset(position));
        let _ = self.shards.round(&self.ends, Resend::Never);
    }
}

impl<'r> Bucket<'r> {
    const fn new(wanted: Wanted, shard: u32) -> Self {
        Self {
            wanted,
            shard,
            view: None,
            pages: None,
            left_bytes: 0,
            page_bytes: PAGE_BYTES,
            waiting: VecDeque::new(),
        }
    }

    fn open(&mut self, view: Cow<'r, ViewHead>, at: usize) {
        let head = &view.buckets[at];
        // An empty bucket has the digest 0.
        let is_known = head.digest().is_some_and(|it| it == 0 || Some(it) == self.wanted.digest);
        self.pages = (!is_known).then(|| Pages::new(&view, head, self.wanted.since));
        self.left_bytes = head.bytes;
        self.view = Some((view, at));
    }

    const fn is_received(&self) -> bool {
        self.view.is_some() && self.pages.is_none()
    }

    fn own_view(&self) -> Option<&ViewHead> {
        if let Some((Cow::Owned(view), _)) = &self.view { Some(view) } else { None }
    }

    fn command(&self, skipped: u64) -> Words {
        self.pages.as_ref().map_or_else(|| open(self.wanted.slot), |it| it.command(skipped))
    }

    /// Takes the reply to [`Self::command`]. Returns the bytes that it keeps.
    fn take(&mut self, reply: Reply) -> Result<u64, Lost> {
        let Some(pages) = &mut self.pages else {
            self.open(Cow::Owned(ViewHead::parse(&reply)?), 0);
            return Ok(0);
        };
        if pages.take(&reply)?.is_last {
            self.pages = None;
        }
        let bytes = reply.bytes() as u64;
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
        self.page_bytes = bytes.max(PAGE_BYTES);
        self.waiting.push_back(reply);
        Ok(bytes)
    }
}
