//! Space that is freed in the middle of the log.

use coracle_raft::LogLocation;
use coracle_wal::{Disk, LoadError};

use crate::common::store::{Store, len, name};
use crate::common::{entry, purge, value};

fn file_bytes(store: &Store, segment: u64) -> usize {
    store.rig.disk.contents(&name(segment)).expect("it exists").len()
}

fn release(store: &mut Store, segment: u64) {
    store.rig.wal.release_segment(segment);
    store.rig.flush();
}

fn check_all_but(store: &Store, segment: u64) {
    for (location, record) in store.all.iter().filter(|it| it.0.segment() != segment) {
        assert_eq!(store.rig.read(*location, len(record)).as_ref(), Ok(record), "{location}");
    }
}

#[test]
fn a_released_segment_is_cut_to_its_header_and_the_others_stay() {
    let mut store = Store::aged();
    let (before, models) = (store.rig.wal.disk_bytes(), store.reopen().rig.models());
    release(&mut store, 2);
    assert_eq!((file_bytes(&store, 2), before - store.rig.wal.disk_bytes()), (4096, 28 << 10));
    for store in [&store, &store.reopen()] {
        let gone = store.rig.read(LogLocation::new(2, 4160), 1);
        assert_eq!(gone, Err(LoadError::Recycled { file: name(2) }));
        check_all_but(store, 2);
    }
    let again = store.reopen();
    assert!(again.rig.report.is_clean() && again.rig.models() == models);
}

/// The next recovery would take it for damage.
#[test]
fn a_segment_is_kept_until_a_start_on_disk_is_behind_it() {
    let mut store = Store::aged();
    store.commit(&[purge(1, 3, 14), purge(2, 4, 14)]);
    let segment = store.rig.wal.recorded_log_start().number();
    assert!(segment < store.rig.log_start());
    release(&mut store, segment);
    assert_eq!(file_bytes(&store, segment), 32 << 10);
    assert!(store.rig.wal.record_log_start());
    store.rig.flush();
    release(&mut store, segment);
    assert_eq!(file_bytes(&store, segment), 4096);
    store.commit(&[value(1, &[1; 20])]);
    store.rig.idle();
    let models = store.reopen().rig.models();

    // Without that start, recovery goes by the one before, which names the segment.
    let newest = *store.rig.live().last().expect("some");
    store.rig.disk.flip(&name(newest), 4096 + 64 + 8, 1);
    let again = store.reopen();
    assert!(again.rig.report.groups.iter().all(|&it| !again.rig.report.is_damaged(it)));
    assert!(again.rig.log_start() > segment && again.rig.models() == models);
}

#[test]
fn the_unused_end_of_a_complete_segment_is_cut_off() {
    let mut store = Store::new();
    store.commit(&[entry(1, 1, 1, 3000)]);
    assert!(store.rig.wal.record_log_start());
    store.rig.wal.cut_unused_ends();
    store.commit(&[entry(1, 1, 2, 3000)]);
    store.rig.wal.cut_unused_ends();
    store.rig.flush();
    assert_eq!([1, 2].map(|it| file_bytes(&store, it)), [8 << 10, 32 << 10]);
    store.reopen().check_from(1);
}

/// A write into the missing part of such a file could find the disk full, which is fatal.
#[test]
fn a_file_that_is_retired_while_it_is_cut_is_not_recycled() {
    let mut store = Store::aged();
    store.rig.wal.keep_files(100);
    store.rig.wal.release_segment(2);
    let task = store.rig.wal.wanted_segment().expect("the cut");
    store.rig.wal.release_values_before(3);
    let done = task.run(&store.rig.disk);
    store.rig.wal.segment_ready(done).expect("it is cut");
    for at in 15..40 {
        store.commit(&[entry(1, 3, at, 3000)]);
        let names = store.rig.disk.list().expect("names");
        let lengths = names.iter().map(|it| store.rig.disk.contents(it).expect("listed").len());
        assert_eq!(lengths.sum::<usize>() as u64, store.rig.wal.disk_bytes(), "entry {at}");
    }
}
