//! Reads all keys of a cluster that nobody writes to, as fast as it can.

use std::collections::BTreeSet;
use std::thread;

use coracle_engine::SlotId;
use coracle_engine::backup::{Lost, ViewHead};
use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;

use super::{FIRST_PAUSE, Reader, Shards, Stop, Wanted, bucket_order};
use crate::format::layer::{Decoder, Malformed, Stored};
use crate::{Cluster, Progress};

/// A leader has nothing to do while its page travels and is decoded.
const THREADS: usize = 4;
const WHAT: &str = "cannot read the keys of the cluster";

/// The records of each bucket are `add`ed to an `empty` value, which is `done` when the bucket is
/// whole. It reads under a cut, which names the empty buckets at once.
pub(crate) fn scan<T>(
    cluster: &Cluster,
    progress: &dyn Progress,
    empty: impl Fn() -> T + Sync,
    add: impl Fn(&mut T, &Record) + Sync,
    done: impl Fn(T) + Sync,
) -> Result<(), Fatal> {
    let mut shards = Shards::new(cluster, Some(u64::MAX), progress)?;
    progress.begin("comparing", shards.retry(WHAT, Shards::size)?);
    let read_bucket = |reader: &mut Reader<'_, '_>| {
        let (clock, mut bucket) = (reader.next()?.clock, empty());
        let mut decoder = Decoder::default();
        reader.entries(&mut |entry| {
            if let Some(stored) = Stored::of(entry).filter(|_| !clock.is_past(entry.expiry)) {
                let malformed = |Malformed| Lost("a node has sent a malformed value".to_owned());
                let record = decoder.record(stored, clock).map_err(malformed)?;
                record.inspect(|record| add(&mut bucket, record));
            }
            Ok(())
        })?;
        done(bucket);
        Ok::<_, Stop>(())
    };
    // Takes the buckets that it has read off the end of `left`.
    let read_views = |mut shards: Shards<'_>, views: &[ViewHead], left: &mut Vec<SlotId>| {
        let wanted = left.iter().rev().map(|&slot| Wanted { slot, since: 0, digest: None });
        let mut reader = Reader::of_cut(&mut shards, wanted, views)?;
        while !left.is_empty() {
            read_bucket(&mut reader)?;
            left.pop();
        }
        Ok::<_, Stop>(())
    };
    let all = bucket_order(&shards.map).into_iter().rev().collect();
    shards.work_off(WHAT, all, |shards, left| {
        let views = shards.cut(FIRST_PAUSE)?;
        let outcome = thread::scope(|scope| {
            let start = |views| {
                let (shards, mut own) = (shards.sibling(), take_those_of(views, left));
                scope.spawn(move || (read_views(shards, views, &mut own), own))
            };
            let threads: Vec<_> = views.chunks(views.len().div_ceil(THREADS)).map(start).collect();
            let mut outcome = if left.is_empty() { Ok(()) } else { Err(super::malformed().into()) };
            for thread in threads {
                let (own_outcome, unread) = thread.join().expect("a reader does not panic");
                left.extend(unread);
                shards.may_skip_ahead &= own_outcome.is_ok();
                outcome = outcome.and(own_outcome);
            }
            outcome
        });
        shards.end(&views);
        outcome
    })
}

fn take_those_of(views: &[ViewHead], slots: &mut Vec<SlotId>) -> Vec<SlotId> {
    let buckets = views.iter().flat_map(|view| &view.buckets);
    let theirs: BTreeSet<_> = buckets.map(|bucket| bucket.slot.get()).collect();
    slots.extract_if(.., |slot| theirs.contains(&slot.get())).collect()
}
