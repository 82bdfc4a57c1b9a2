//! Trailers, and the ends of the log that peers compare.

use coracle_wal::{BLOCK_BYTES, TRAILER_BYTES_MAX};

use crate::common::{Rig, entry};

fn recovered(rig: &Rig) -> Vec<u8> {
    Rig::reopen(&rig.disk.fork()).wal.trailer().to_vec()
}

#[test]
fn a_trailer_costs_no_write_and_no_byte() {
    let (mut plain, mut rig) = (Rig::new(), Rig::new());
    let (mut newest, mut skipped) = (Vec::new(), 0);
    for at in 1..60 {
        let trailer = vec![at as u8; 500];
        rig.wal.set_trailer(&trailer);
        assert!(rig.wal.next_write().is_none());
        for rig in [&mut plain, &mut rig] {
            rig.commit(&[entry(1, 1, at, 100 * at as usize)]);
        }
        assert_eq!(rig.wal.durable(), plain.wal.durable());
        let found = recovered(&rig);
        assert!(found == trailer || found == newest, "{at}");
        skipped += u32::from(found != trailer);
        newest = found;
    }
    assert!((1..15).contains(&skipped), "{skipped} batches had no room");
}

#[test]
fn a_flushed_trailer_is_written_once_and_outlasts_restarts() {
    let (mut rig, trailer) = (Rig::new(), [7; TRAILER_BYTES_MAX]);
    rig.commit(&[entry(1, 1, 1, 100)]);
    let end = rig.wal.records_end();
    rig.idle();
    rig.wal.set_trailer(&trailer);
    assert!(!rig.wal.idle_watermark());
    for is_new in [true, false] {
        rig.wal.set_trailer(&trailer);
        rig.wal.flush_trailer();
        assert_eq!(rig.wal.idle_watermark(), is_new);
        rig.flush();
    }
    assert_eq!(rig.wal.records_end(), end, "peers have nothing new to store");
    let mut again = Rig::reopen(&rig.disk.fork());
    again.commit(&[entry(1, 1, 2, 100)]);
    assert_eq!(recovered(&again), trailer);
}

/// The loss of such a log leaves no trace, and must not look like a rollback.
#[test]
fn a_log_with_only_a_trailer_has_no_position() {
    let mut rig = Rig::new();
    rig.wal.set_trailer(b"peers");
    rig.wal.flush_trailer();
    rig.idle();
    assert_eq!(recovered(&rig), b"peers");
    for rig in [Rig::reopen(&rig.disk.fork()), rig] {
        assert_eq!(rig.wal.records_end().get(), 0);
    }
}

#[test]
fn rot_in_the_last_batch_neither_hides_its_end_nor_alters_its_trailer() {
    let mut rig = Rig::new();
    for (at, trailer) in [(1, [1; 99]), (2, [2; 99])] {
        rig.wal.set_trailer(&trailer);
        rig.commit(&[entry(1, 1, at, 100)]);
    }
    for offset in (0..600).step_by(7) {
        let disk = rig.disk.fork();
        disk.flip("0000000001.seg", 2 * BLOCK_BYTES + offset, 1);
        let wal = Rig::reopen(&disk).wal;
        assert!(wal.found_end() >= rig.wal.records_end(), "{offset}");
        assert!(wal.trailer() == [1; 99] || wal.trailer() == [2; 99], "{offset}");
    }
}
