//! Compares every key that the replay has written, while it goes on, and mends those that differ.
//!
//! Invariant: a key differs only if it waits here, or if the server has changed it without telling
//! its replicas. A written key of up to 2 MiB waits until it was compared whole at least once.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use ahash::RandomState;
use coracle_setup::fatal::Fatal;

use super::agenda::{Agenda, Item};
use super::extent::Extent;
use super::marker::{Commands, Key, Marker, Position};
use super::pair::{Pair, Scan};
use super::round::Round;
use super::task::Difference;
use crate::Progress;
use crate::load::hold::{Hold, random_id};
use crate::load::named;
use crate::redis::query::Query;
use crate::redis::server::Server;

/// With more waiting, it forgets them and compares all keys.
const WRITTEN_BYTES_MAX: usize = 512 << 20;
const LARGE_BYTES_MAX: usize = 64 << 20;
/// With more large keys it forgets them, which costs each another whole comparison.
const KNOWN_MAX: usize = 3_000_000;
/// The time between two rounds that leave nothing over. A key is read once for all writes in it.
const INTERVAL: Duration = Duration::from_millis(50);
const ERROR_PAUSE: Duration = Duration::from_secs(1);
/// A round for [`Verifier::large`] is followed by so many times its time without one.
const REST_FACTOR: u32 = 2;
/// The most bytes of names in [`Marker::large_keys`].
const NAMES_BYTES_MAX: usize = 64 << 10;
/// A pause compares so many keys in about a tenth of a second.
const ABREAST_KEYS_MAX: usize = 10_000;
const WARNINGS_MAX: u64 = 20;

pub(super) struct Verifier<'a> {
    server: &'a Server,
    hold: &'a Hold<'a>,
    progress: &'a dyn Progress,
    pair: Option<Pair<'a>>,
    written: Agenda,
    /// Hashes of such keys that were compared whole, or wait for that in `written`.
    known: HashSet<u64>,
    hasher: RandomState,
    /// Large keys of which only the written parts were compared. They are compared whole as time
    /// allows, which finds what the server has changed in silence.
    large: Agenda,
    /// While all keys are being compared: the scan, once it has begun.
    all: Option<Option<Scan>>,
    /// The round that waits for the replay, and when it began if it is one for `large`.
    round: Option<(Round, Option<Instant>)>,
    /// When the next round may begin, for `written` and for `large`.
    due: [Instant; 2],
    is_abreast: bool,
    rounds: u64,
    differences: u64,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(
        server: &'a Server,
        hold: &'a Hold<'a>,
        progress: &'a dyn Progress,
        marker: &Marker,
    ) -> Self {
        let mut large = Agenda::new();
        large.put_first(marker.large_keys.clone());
        Self {
            server,
            hold,
            progress,
            pair: None,
            written: Agenda::new(),
            known: HashSet::new(),
            hasher: RandomState::with_seed(random_id() as usize),
            large,
            all: None,
            round: None,
            due: [Instant::now(); 2],
            is_abreast: false,
            rounds: marker.rounds,
            differences: marker.differences,
        }
    }

    /// Takes the keys of writes that were replayed from `since` on.
    pub(super) fn note(&mut self, changed: Vec<(Key, Extent)>, since: Position) {
        for (key, extent) in changed {
            self.written.push_back(Item { key, extent, since: Some(since) });
        }
        if self.written.size_bytes() > WRITTEN_BYTES_MAX {
            self.compare_all("too many keys were written");
        }
    }

    pub(super) fn compare_all(&mut self, why: &str) {
        if self.all.is_none() {
            self.progress.warn(&format!("{why}, so all keys are compared again"));
        }
        (self.written, self.all, self.round) = (Agenda::new(), Some(None), None);
        self.is_abreast = false;
    }

    /// The offset that the replay must not pass before it calls [`Self::end_round`].
    pub(super) fn stop(&self) -> Option<u64> {
        self.round.as_ref().map(|it| it.0.offset)
    }

    /// How long it has nothing to do; `None` until the replay has gone on.
    pub(super) fn idle_time(&self) -> Option<Duration> {
        let has_work = [self.has_work(), self.large.len() > 0];
        let due = self.due.iter().zip(has_work).filter(|it| it.1 && self.round.is_none());
        due.map(|it| it.0.saturating_duration_since(Instant::now())).min()
    }

    /// The keys that wait.
    pub(super) fn count(&self) -> u64 {
        self.written.len() as u64
    }

    /// Whether a pause would leave it little to do.
    pub(super) fn is_abreast(&self) -> bool {
        (self.is_abreast && self.written.len() <= ABREAST_KEYS_MAX)
            || (!self.has_work() && self.round.is_none())
    }

    /// Records in the next marker how far it is. `fresh` is where the writes begin that it has not
    /// noted, or the position of the marker if there are none.
    pub(super) fn record(&mut self, marker: &mut Marker, fresh: Position) {
        let round = self.round.as_ref().filter(|it| it.1.is_none()).and_then(|it| it.0.oldest());
        let all = self.all.as_ref().map(|_| None);
        let oldest = [round, self.written.oldest(), all, Some(Some(fresh))];
        marker.compared = oldest.into_iter().flatten().min().flatten();
        (marker.rounds, marker.differences) = (self.rounds, self.differences);
    }

    /// For the cut-over, which spends some of the pause on them.
    pub(super) fn large_keys(&self) -> Vec<Key> {
        let round = self.round.iter().filter(|it| it.1.is_some()).flat_map(|it| it.0.keys());
        let mut room = NAMES_BYTES_MAX;
        let fits = |key: &&Key| room.checked_sub(8 + key.name.len()).map(|it| room = it).is_some();
        round.chain(self.large.keys()).take_while(fits).cloned().collect()
    }

    /// Reads the server, if a round is due. An error is the server's, and a later call tries again.
    pub(super) fn begin_round(&mut self, marker: &Marker) -> Result<(), Fatal> {
        let now = Instant::now();
        let is_for_large =
            self.large.len() > 0 && now >= self.due[1] && (self.is_abreast || !self.has_work());
        let is_for_written = self.has_work() && now >= self.due[0];
        if self.round.is_some() || !(is_for_written || is_for_large) {
            return Ok(());
        }
        let round = self.read_server(marker, !is_for_written).inspect_err(|_| {
            (self.pair, self.due) = (None, [Instant::now() + ERROR_PAUSE; 2]);
        })?;
        self.round = Some((round, (!is_for_written).then_some(now)));
        Ok(())
    }

    /// Reads the cluster, if it has reached the round. Returns the commands that mend what differs,
    /// which must be committed at this very marker or not at all.
    pub(super) fn end_round(&mut self, marker: &Marker) -> Result<Option<Commands>, Fatal> {
        let Some((round, large_since)) = self.round.take_if(|it| marker.offset >= it.0.offset)
        else {
            return Ok(None);
        };
        let agenda = if large_since.is_some() { &mut self.large } else { &mut self.written };
        // Another server may have taken its place.
        if (&round.id, round.offset) != (&marker.id, marker.offset) {
            round.give_back(agenda);
            self.due = [Instant::now() + INTERVAL; 2];
            return Ok(None);
        }
        if self.known.len() > KNOWN_MAX {
            self.known.clear();
        }
        let pair = self.pair.as_mut().expect("it has read the server");
        let outcome =
            round.end(pair, agenda, &mut |it| self.known.insert(self.hasher.hash_one(it)))?;
        match large_since {
            Some(began) => self.due[1] = Instant::now() + began.elapsed() * REST_FACTOR,
            None => {
                self.is_abreast = outcome.is_abreast && self.all.is_none();
                let pause = if self.is_abreast { INTERVAL } else { Duration::ZERO };
                self.due[0] = Instant::now() + pause;
                self.rounds += u64::from(outcome.differences.is_empty());
                outcome.equal.iter().for_each(|key| drop(self.large.remove(key)));
            }
        }
        for key in outcome.partly_equal {
            if self.large.extent(&key).is_none() && self.large.size_bytes() < LARGE_BYTES_MAX {
                self.large.push_back(Item { key, extent: Extent::Whole, since: None });
            }
        }
        for (key, what) in outcome.differences {
            // The replay asks such a server for its times, and may get later ones.
            let is_of_time = matches!(what, Difference::Expiry | Difference::Surplus);
            if !(is_of_time && marker.has_relative_times) {
                self.warn(&key, what.text());
            }
            // No write explains it, so the marker cannot say from where to read again.
            if let Some(extent) = large_since.and_then(|_| self.large.remove(&key)) {
                self.written.push_front(Item { key, extent, since: None });
            }
        }
        Ok(Some(outcome.mends).filter(|it| it.count() > 0))
    }

    fn has_work(&self) -> bool {
        self.written.len() > 0 || self.all.is_some()
    }

    fn read_server(&mut self, marker: &Marker, is_for_large: bool) -> Result<Round, Fatal> {
        let pair = match self.pair.take() {
            Some(pair) => pair,
            None => {
                Pair::new(Query::open(self.server)?, self.hold.link()?, marker.databases.clone())?
            }
        };
        let pair = self.pair.insert(pair);
        if is_for_large {
            return Round::begin(pair, &mut self.large);
        }
        if let Some(scan) = self.all.as_mut().filter(|_| self.written.oldest() != Some(None)) {
            let scan = match scan {
                Some(scan) => scan,
                None => scan.insert(Scan::begin(pair)?),
            };
            self.written.put_first(scan.next(&mut pair.query)?);
            if scan.is_over() {
                self.all = None;
            }
        }
        Round::begin(pair, &mut self.written)
    }

    fn warn(&mut self, key: &Key, what: &str) {
        self.differences += 1;
        let key = named(key.database, &key.name);
        match self.differences {
            ..WARNINGS_MAX => self.progress.warn(&format!("{key}: {what}; copying it")),
            WARNINGS_MAX => self.progress.warn("more keys differ; copying them, without a word"),
            _ => {}
        }
    }
}
