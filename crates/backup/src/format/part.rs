//! Parts: what a backup has of one bucket. The index of a backup is the list of its parts, as JSON.

use std::collections::BTreeMap;

use coracle_engine::backup::ShardClock;
use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::Progress;
use crate::format::frames::{Extent, FrameReader};
use crate::format::layer::{Decoder, Layer, Stored};

/// One bucket as of one log entry: some of the keys of its layers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// That entry.
    pub(crate) index: u64,
    /// The leader's digest of the bucket. While it stays the same, so does the part.
    pub(crate) digest: Option<u64>,
    /// The fields of a [`ShardClock`].
    pub(crate) clock: (u64, Option<i64>),
    /// With those that the backup leaves out.
    pub(crate) keys: u64,
    /// The same by database; `None` in backups up to release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) databases: Option<BTreeMap<u8, u64>>,
    /// Bytes of their names and values.
    pub(crate) bytes: u64,
    /// The oldest first.
    pub(crate) layers: Vec<Layer>,
    /// For each key of the layers a bit that says whether it counts, the lowest bit first. Without
    /// any extents, all do.
    pub(crate) live: Vec<Extent>,
}

impl Part {
    pub(crate) fn extents(&self) -> impl Iterator<Item = &Extent> {
        self.layers.iter().flat_map(Layer::extents).chain(&self.live)
    }

    /// Its keys by database. If it does not say, its records are read.
    pub(crate) fn count_keys(
        &self,
        frames: &mut FrameReader<'_>,
    ) -> Result<BTreeMap<u8, u64>, Fatal> {
        if let Some(known) = &self.databases {
            return Ok(known.clone());
        }
        let (counts, mut all) = (self.read_live(frames)?, Vec::new());
        for layer in &self.layers {
            all.extend(layer.read_databases(frames)?);
        }
        Ok(sum_by_database((0..).zip(all).filter(|it| counts(it.0)).map(|it| (it.1, 1))))
    }

    /// Whether the key at a position of the layers counts.
    fn read_live(
        &self,
        frames: &mut FrameReader<'_>,
    ) -> Result<impl Fn(u64) -> bool + use<>, Fatal> {
        let (live, are_all) = (frames.read_all(&self.live)?, self.live.is_empty());
        Ok(move |n: u64| {
            let byte = usize::try_from(n / 8).ok().and_then(|at| live.get(at));
            are_all || byte.is_some_and(|byte| byte >> (n % 8) & 1 == 1)
        })
    }

    /// What [`Self::read`] adds to the progress.
    pub(crate) fn record_bytes(&self) -> u64 {
        let extents = self.layers.iter().flat_map(|layer| &layer.records);
        extents.fold(0, |sum, extent| extent.2.saturating_add(sum))
    }

    /// Gives `take` the records of the keys that count and had not expired.
    pub(crate) fn read(
        &self,
        frames: &mut FrameReader<'_>,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let counts = self.read_live(frames)?;
        let clock = ShardClock { log_ms: self.clock.0, ahead_ms: self.clock.1 };
        let (mut number, mut live_keys, mut decoder) = (0, 0, Decoder::default());
        for layer in &self.layers {
            let (first, mut is_in_key) = (number, false);
            frames.read(&layer.records, |mut rest, stored_bytes| {
                while !rest.is_empty() {
                    let next = Stored::take(&mut rest).filter(|it| it.is_first() != is_in_key);
                    let Some(stored) = next else { return Ok(None) };
                    is_in_key = !stored.is_last();
                    if counts(number) && !stored.is_left_out() && !clock.is_past(stored.expiry) {
                        let Ok(record) = decoder.record(stored, clock) else { return Ok(None) };
                        record.map(&mut *take).transpose()?;
                    }
                    live_keys += u64::from(stored.is_last() && counts(number));
                    number += u64::from(stored.is_last());
                }
                progress.advance(stored_bytes);
                Ok(Some(()))
            })?;
            if is_in_key || number - first != layer.keys {
                return Err(frames.misfit(&layer.records, "begins a layer that is not whole"));
            }
        }
        match live_keys == self.keys {
            true => Ok(()),
            false => Err(frames.misfit(&self.live, "marks another number of keys than it should")),
        }
    }
}

/// Adds up numbers of keys.
pub(crate) fn sum_by_database(counts: impl IntoIterator<Item = (u8, u64)>) -> BTreeMap<u8, u64> {
    let mut sums = BTreeMap::<_, u64>::new();
    for (database, keys) in counts {
        let sum = sums.entry(database).or_default();
        *sum = sum.saturating_add(keys);
    }
    sums
}
