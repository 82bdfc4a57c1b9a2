//! Parts: what a backup has of one bucket. The index of a backup is the list of its parts, as JSON.

use coracle_engine::backup::ShardClock;
use coracle_rdb::{Record, Timed};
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
    pub(crate) keys: u64,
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
        self.layers.iter().flat_map(|it| it.ids.iter().chain(&it.records)).chain(&self.live)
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
        take: &mut dyn FnMut(Timed<Record>) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let live = frames.read_all(&self.live)?;
        let counts = |n: u64| {
            let byte = usize::try_from(n / 8).ok().and_then(|at| live.get(at));
            self.live.is_empty() || byte.is_some_and(|byte| byte >> (n % 8) & 1 == 1)
        };
        let clock = ShardClock { log_ms: self.clock.0, ahead_ms: self.clock.1 };
        let (mut number, mut live_keys, mut decoder) = (0, 0, Decoder::default());
        for layer in &self.layers {
            let (first, mut is_in_key) = (number, false);
            frames.read(&layer.records, |mut rest, stored_bytes| {
                while !rest.is_empty() {
                    let next = Stored::take(&mut rest).filter(|it| it.is_first() != is_in_key);
                    let Some(stored) = next else { return Ok(None) };
                    is_in_key = !stored.is_last();
                    if counts(number) && !clock.is_past(stored.expiry) {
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
