//! Brings the part of one bucket up to a view: copies what is new, and marks what still counts.

use std::collections::{BTreeSet, HashMap};

use coracle_engine::SlotId;
use coracle_engine::backup::EntryId;
use coracle_setup::fatal::{Exit, Fatal};

use crate::Progress;
use crate::format::frames::FrameReader;
use crate::format::layer::{Layer, LayerWriter, Stored, Writers};
use crate::format::manifest::is_chosen;
use crate::format::part::{Part, sum_by_database};
use crate::shards::{Opened, Reader, Stop, Wanted};

/// Layers of a part, from which all but the oldest are copied again as one.
const LAYERS_MAX: usize = 16;
const AGAIN: &str = "copying its bucket again";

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

/// The part for the reader's next bucket, with as much of `old` as is still true. It has the keys
/// of `only` these databases, unless there are none.
///
/// `None` if `old` is of no use: its ids are damaged, or it is of another history of the shard, as
/// after the data directories were replaced by older copies.
pub(super) fn update(
    (old, only): (&Part, &BTreeSet<u8>),
    reader: &mut Reader<'_, '_>,
    (frames, writers): (&mut FrameReader<'_>, &mut Writers<'_>),
) -> Result<Option<Part>, Stop> {
    let Opened { index, clock, head } = reader.next()?;
    let (digest, clock) = (head.digest(), (clock.log_ms, clock.ahead_ms));
    let progress = reader.shards.progress;
    if digest.is_some() && digest == old.digest {
        progress.advance(head.bytes);
        let counts = unless_damaged(old.count_keys(frames), progress, AGAIN)?;
        return Ok(counts.map(|it| Part { index, clock, databases: Some(it), ..old.clone() }));
    }
    // The position and the bytes of each key that the layers have.
    let mut known: HashMap<EntryId, (usize, u64), ahash::RandomState> =
        HashMap::with_hasher(ahash::RandomState::with_seeds(index, 1, 2, 3));
    let (mut live, mut databases) = (Vec::new(), Vec::new());
    for layer in &old.layers {
        let read = layer.read_ids(frames, &mut |id, bytes| {
            known.insert(id, (live.len(), bytes));
            live.push(false);
        });
        let read = read.and_then(|()| layer.read_databases(frames));
        let Some(own) = unless_damaged(read, progress, AGAIN)? else { return Ok(None) };
        databases.extend(own);
    }
    let (mut new, mut bytes, mut is_whole) = (LayerWriter::default(), 0, true);
    reader.entries(&mut |entry| {
        if let Some(stored) = Stored::of(entry) {
            databases.extend(stored.is_last().then_some(stored.database));
            if is_chosen(only, stored.database) {
                new.add(entry.id, &stored, writers)?;
            } else if stored.is_last() {
                new.add(entry.id, &stored.left_out(), writers)?;
            }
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
    let counts =
        sum_by_database(databases.iter().zip(&live).filter(|it| *it.1).map(|it| (*it.0, 1)));
    let layers = old.layers.iter().cloned().chain([new]);
    let (layers, live) = without_dead(layers, (&live, &databases), writers)?;
    let keys = live.iter().filter(|&&is_live| is_live).count();
    let byte = |bits: &[bool]| bits.iter().rev().fold(0, |byte, &bit| byte << 1 | u8::from(bit));
    let bitmap: Vec<u8> = live.chunks(8).map(byte).filter(|_| keys < live.len()).collect();
    let (live, databases) = (writers.lists.append_all(&bitmap)?, Some(counts));
    Ok(Some(Part { index, digest, clock, keys: keys as u64, databases, bytes, layers, live }))
}

/// `None` for damage in the previous backup, with a warning that ends in `remedy`.
pub(super) fn unless_damaged<T>(
    read: Result<T, Fatal>,
    progress: &dyn Progress,
    remedy: &str,
) -> Result<Option<T>, Fatal> {
    match read {
        Err(error) if error.exit == Exit::DataDamaged => {
            progress.warn(&format!("{}: {}; {remedy}", error.what, error.cause));
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// The layers that have a live key, each with its databases noted, and the marks of their keys.
fn without_dead(
    layers: impl Iterator<Item = Layer>,
    (mut live, mut databases): (&[bool], &[u8]),
    writers: &mut Writers<'_>,
) -> Result<(Vec<Layer>, Vec<bool>), Fatal> {
    let (mut kept, mut marks) = (Vec::new(), Vec::new());
    for mut layer in layers {
        let keys = ..layer.keys as usize;
        let own = live.split_off(keys).expect("each key has a mark");
        let own_databases = databases.split_off(keys).expect("each key has a database");
        if own.contains(&true) {
            layer.note_databases(own_databases, writers)?;
            kept.push(layer);
            marks.extend(own);
        }
    }
    Ok((kept, marks))
}
