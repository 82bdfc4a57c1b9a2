//! A log that begins with short segments.

use coracle_wal::{MemDisk, Options};

use crate::common::{Rig, entry, lose_everything, options, purge};

const SHORT: u64 = 128 << 10;
const FULL: u64 = 4 * SHORT;

fn open(disk: &MemDisk) -> Rig {
    let options = Options { segment_bytes: FULL, spare_max: 2, ..options() };
    Rig::open_small(disk.clone(), options, SHORT).expect("the log opens")
}

#[test]
fn restarts_of_a_nearly_empty_log_keep_it_small() {
    let disk = MemDisk::new();
    for at in 1..=3 {
        let mut rig = open(&disk);
        rig.commit(&[entry(1, 1, at, 100)]);
        rig.wal.prepare_segments().expect("the disk has room");
        assert!((3 * SHORT..3 * SHORT + SHORT / 4).contains(&rig.wal.disk_bytes()), "start {at}");
    }
}

#[test]
fn full_segments_are_ready_early_and_replace_the_short_ones() {
    let mut rig = open(&MemDisk::new());
    for at in 1..=400 {
        rig.commit(&[entry(1, 1, at, 7000), purge(1, 1, at)]);
        rig.wal.prepare_segments().expect("the disk has room");
        assert!(at < 4 || rig.wal.free_bytes() >= 2 * (FULL - 4096), "entry {at}");
    }
    assert!(rig.wal.disk_bytes().is_multiple_of(FULL));
}

/// The disk is full before the first full-size segment is made.
#[test]
fn a_restart_needs_no_new_file() {
    let mut rig = open(&MemDisk::new());
    rig.append(&[entry(1, 1, 1, SHORT as usize / 2)]);
    while let Some(op) = rig.wal.next_write() {
        rig.write(&op);
        rig.done(op);
    }
    rig.disk.bound_files(Some(SHORT));
    let options = rig.wal.options().clone();
    let (mut wal, _) = coracle_wal::recover(rig.disk, options, &mut |_, _| {}).expect("it opens");
    wal.start_small(SHORT);
    assert!(wal.prepare_segments().is_err_and(|error| error.is_passing()) && wal.can_seal());
}

/// Also records that fit into no short segment.
#[test]
fn records_of_any_length_survive_restarts_at_any_point() {
    for len in [100, 30_000, 120_000, 131_072, 400_000] {
        for count in 1..=5 {
            let disk = MemDisk::new();
            for start in 0..4 {
                let mut rig = open(&disk);
                assert!(rig.report.is_clean(), "{:?}", rig.report);
                assert_eq!(rig.recovered.len() as u64, start * count, "{count} of {len} bytes");
                (1..=count).for_each(|at| rig.commit(&[entry(1, 1, start * count + at, len)]));
                lose_everything(&disk);
            }
        }
    }
}
