//! Brings the part of one bucket up to a view: copies what is new, and marks what still counts.

use std::collections::HashMap;

use coracle_engine::SlotId;
use coracle_engine::backup::EntryId;
use coracle_setup::fatal::Exit;

use crate::format::frames::FrameReader;
use crate::format::layer::{Layer, LayerWriter, Stored, Writers};
use crate::format::part::Part;
use crate::shards::{Opened, Reader, Stop, Wanted};

/// Layers of a part, from which all but the oldest are copied again as one.
const LAYERS_MAX: usize = 16;

/// What a bucket is copied from before the cut, if it is: an empty part, or its oldest layer.
/// Under a cut only little is to be copied, because its views keep the old data of all shards.
pub(super) fn fresh_start(part: Option<&Part>) -> Option<Part> {
    let Some(part) = part else { return Some(Part::default()) };
    if part.layers.iter().map(|layer| layer.bytes / 2).sum::<u64>() > part.bytes {
        return Some(Part::default());
    }
    let oldest = part.layers.first().filter(|_| part.layers.len() >= LAYERS_MAX)?;
    Some(Part { index: oldest.index, layers: vec![oldest.clone()], ..Part::default() })
}

/// What [`update`] reads of a bucket.
pub(super) const fn wanted(slot: SlotId, old: &Part) -> Wanted {
    Wanted { slot, since: old.index, digest: old.digest }
}

/// The part for the reader's next bucket, with as much of `old` as is still true.
///
/// `None` if `old` is of no use: its ids are damaged, or it is of another history of the shard, as
/// after the data directories were replaced by older copies.
pub(super) fn update(
    old: &Part,
    reader: &mut Reader<'_, '_>,
    (frames, writers): (&mut FrameReader<'_>, &mut Writers<'_>),
) -> Result<Option<Part>, Stop> {
    let Opened { index, clock, head } = reader.next()?;
    let (digest, clock) = (head.digest(), (clock.log_ms, clock.ahead_ms));
    if digest.is_some() && digest == old.digest {
        reader.shards.progress.advance(head.bytes);
        return Ok(Some(Part { index, clock, ..old.clone() }));
    }
    // The position and the bytes of each key that the layers have.
    let mut known: HashMap<EntryId, (usize, u64), ahash::RandomState> =
        HashMap::with_hasher(ahash::RandomState::with_seeds(index, 1, 2, 3));
    let mut live = Vec::new();
    for layer in &old.layers {
        let read = layer.read_ids(frames, &mut |id, bytes| {
            known.insert(id, (live.len(), bytes));
            live.push(false);
        });
        match read {
            Err(error) if error.exit == Exit::DataDamaged => {
                reader.shards.progress.warn(&format!("{}: {}", error.what, error.cause));
                return Ok(None);
            }
            other => other?,
        }
    }
    let (mut new, mut bytes, mut is_whole) = (LayerWriter::default(), 0, true);
    reader.entries(&mut |entry| {
        if let Some(stored) = Stored::of(entry) {
            new.add(entry.id, &stored, writers)?;
        } else if let Some(&(position, size)) = known.get(&entry.id) {
            live[position] = true;
            bytes += size;
        } else {
            is_whole = false;
        }
        Ok(())
    })?;
    if !is_whole {
        return Ok(None);
    }
    let new = new.finish(index, writers)?;
    live.resize(live.len() + new.keys as usize, true);
    bytes += new.bytes;
    let (layers, live) = without_dead(old.layers.iter().cloned().chain([new]), &live);
    let keys = live.iter().filter(|&&is_live| is_live).count();
    let byte = |bits: &[bool]| bits.iter().rev().fold(0, |byte, &bit| byte << 1 | u8::from(bit));
    let bitmap: Vec<u8> = live.chunks(8).map(byte).filter(|_| keys < live.len()).collect();
    let live = writers.lists.append_all(&bitmap)?;
    Ok(Some(Part { index, digest, clock, keys: keys as u64, bytes, layers, live }))
}

/// The layers that have a live key, and the marks of their keys.
fn without_dead(layers: impl Iterator<Item = Layer>, mut live: &[bool]) -> (Vec<Layer>, Vec<bool>) {
    let (mut kept, mut marks) = (Vec::new(), Vec::new());
    for layer in layers {
        let own = live.split_off(..layer.keys as usize).expect("each key has a mark");
        if own.contains(&true) {
            kept.push(layer);
            marks.extend(own);
        }
    }
    (kept, marks)
}
