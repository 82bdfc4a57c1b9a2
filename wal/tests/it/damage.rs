//! Damage in several places or segments: recovery reports every loss, and returns no records of an
//! earlier use of a file.

use std::io::ErrorKind;

use crate::common::{
    Models, Rig, bare, entry, group, options, purge, reset, same_but_lost, value, vote, wide,
};
use coracle_raft::Record;
use coracle_wal::{DiskOp, MemDisk, Options, recover};

fn name(segment: u64) -> String {
    format!("{segment:010}.seg")
}

/// Two segments were prepared ahead from recycled files, and the headers of both are lost: the old
/// content of the files is not part of the log.
#[test]
fn unused_segments_without_their_headers_bring_nothing_back() {
    let options = || Options { spare_max: 2, ..options() };
    let mut rig = Rig::open(MemDisk::new(), options()).expect("an empty disk is a log");
    let mut used_before = 0;
    for at in 1..160 {
        rig.commit(&[entry(1, 1, at, 700), vote(2, at, 1)]);
        if at % 8 == 0 {
            rig.commit(&[purge(1, 1, at)]);
        }
        rig.idle();
        let whole = Rig::open(rig.disk.fork(), options()).expect("opens");
        let unused = [1, 2].map(|ahead| name(whole.report.newest_segment + ahead));
        let is_used_before = |name: &String| {
            let bytes = rig.disk.contents(name);
            bytes.is_some_and(|bytes| bytes[4096..].iter().any(|&byte| byte != 0))
        };
        used_before += usize::from(unused.iter().all(is_used_before));
        let disk = rig.disk.fork();
        unused.iter().for_each(|name| disk.make_unreadable(name, 0..4096));
        let again = Rig::open(disk, options()).expect("opens");
        assert!(again.report.is_clean(), "{at}: {:?}", again.report);
        assert_eq!(again.recovered, whole.recovered, "{at}");
        assert_eq!(again.report.end, whole.report.end, "{at}");
    }
    assert!(used_before > 5, "{used_before}");
}

/// A log whose last batch before a restart and first batch after it cannot be read. The next batch
/// has copies of their headers.
fn lost_around_a_restart(before: Record, last: &[Record], first: &[Record]) -> MemDisk {
    let mut rig = Rig::new();
    rig.commit(&[vote(1, 3, 1), before]);
    rig.commit(last);
    let mut again = Rig::reopen(&rig.disk);
    again.commit(first);
    again.idle();
    again.disk.make_unreadable(&name(1), 4096 * 2..64 << 10);
    again.disk.make_unreadable(&name(2), 4096..4096 * 2);
    again.disk
}

/// A reset ends the damage before it, however many records are lost there, and no other damage.
#[test]
fn a_lost_reset_ends_many_lost_entries() {
    let last: Vec<Record> = (1..=60).map(|at| entry(1, 3, at, 9)).collect();
    let first = [reset(1, 9, 1), purge(1, 8, 50), entry(1, 9, 51, 9)];
    let again = Rig::reopen(&lost_around_a_restart(entry(2, 3, 1, 9), &last, &first));
    assert!(again.report.damaged.is_empty(), "{:?}", again.report);
    let want = Models::of(&first).group(1);
    assert_eq!(same_but_lost(&again.models().group(1), &want), Ok(1));
}

/// A segment with losses at its end is kept, so that every later start reports them too.
#[test]
fn entries_lost_at_the_end_of_a_segment_stay_known() {
    let last: Vec<Record> = (1..=5).map(|at| entry(1, 3, at, 9)).collect();
    let disk = lost_around_a_restart(vote(2, 3, 1), &last, &[entry(1, 3, 6, 9)]);
    let mut rig = Rig::reopen(&disk);
    for start in 1..=6 {
        let report = &rig.report;
        assert!(report.damaged.is_empty(), "start {start}: {report:?}");
        let lost: Vec<_> = report.lost_entries[&group(1)].iter().collect();
        assert_eq!(lost.len(), 6, "start {start}: {report:?}");
        assert_eq!(lost[0].damage.file, name(1), "start {start}");
        assert_eq!(lost[0].damage.offset, 4096 * 2, "start {start}");
        assert_eq!(lost[5].damage.file, name(2), "start {start}");
        rig.commit(&[vote(2, 3 + start, 1)]);
        rig.idle();
        rig = Rig::reopen(&rig.disk);
    }
}

/// Two batches are lost at the end of a segment, and there are header copies of the second one
/// only.
#[test]
fn a_batch_lost_before_those_with_header_copies_is_missed() {
    let mut rig = Rig::new();
    rig.commit(&[vote(1, 1, 1), entry(2, 1, 1, 9)]);
    rig.commit(&wide());
    rig.commit(&[entry(1, 1, 1, 9)]);
    let mut rig = Rig::reopen(&rig.disk);
    rig.commit(&[entry(1, 1, 2, 9)]);
    rig.idle();
    rig.disk.make_unreadable(&name(1), 4096 * 2..4096 * 4);
    rig.disk.make_unreadable(&name(2), 4096..4096 * 2);
    let again = Rig::reopen(&rig.disk);
    assert_eq!(again.report.unattributed.len(), 1, "{:?}", again.report);
    assert_eq!(again.report.unattributed[0].offset, 4096 * 2);
    for record in wide() {
        assert!(again.report.is_damaged(record.group()), "{:?}", again.report);
    }
}

/// Two batches, and the first block of a third one, which is the only proof that both were durable.
fn two_and_a_torn_one(one: &[Record], two: &[Record]) -> MemDisk {
    let mut rig = Rig::new();
    rig.commit(&[vote(1, 1, 1), vote(2, 1, 1)]);
    rig.commit(one);
    rig.commit(two);
    rig.append(&[entry(2, 1, 100, 9000)]);
    let op = rig.wal.next_write().expect("a batch waits");
    let file = rig.wal.file(op.segment).expect("it is open").clone();
    rig.disk.write_dsync(&file, op.offset, &op.buffer[..4096]).expect("its first block");
    rig.disk
}

/// The first batch of a hole may be readable. Groups that lost records after it are damaged anyway.
#[test]
fn a_loss_after_readable_records_of_a_hole_is_reported() {
    // The third group has nothing that is written again at the start of a segment.
    let one = [entry(1, 1, 1, 40), entry(3, 1, 1, 40)];
    let disk = two_and_a_torn_one(&one, &[vote(1, 5, 1), entry(3, 1, 2, 40)]);
    disk.flip(&name(1), 4096 * 2 + 20, 1);
    disk.flip(&name(1), 4096 * 3 + 20, 1);
    for start in 1..=3 {
        let again = Rig::open(disk.clone(), options()).expect("opens");
        for of in [1, 3] {
            assert!(again.report.is_damaged(group(of)), "{of}, start {start}: {:?}", again.report);
        }
    }
}

/// The same within one batch of three blocks, if only the second one can be read.
#[test]
fn a_loss_after_readable_records_of_a_batch_is_reported() {
    let one = [entry(2, 1, 1, 3984), entry(1, 1, 1, 40), entry(2, 1, 2, 3960), vote(1, 5, 1)];
    let disk = two_and_a_torn_one(&one, &[vote(2, 2, 1)]);
    disk.make_unreadable(&name(1), 4096 * 2..4096 * 3);
    disk.make_unreadable(&name(1), 4096 * 4..4096 * 5);
    // Nor does the next batch have copies of its headers.
    disk.flip(&name(1), 4096 * 5 + 20, 1);
    let again = Rig::reopen(&disk);
    assert!(again.report.is_damaged(group(1)), "{:?}", again.report);
}

/// A batch that lost only its header still gives all its records, and no group lost any.
#[test]
fn a_batch_without_its_header_damages_none_of_its_groups() {
    let two = [vote(1, 5, 1), entry(2, 1, 1, 9000), entry(3, 1, 1, 40)];
    let disk = two_and_a_torn_one(&[entry(1, 1, 1, 40)], &two);
    disk.flip(&name(1), 4096 * 3 + 20, 1);
    let want = Models::of(&two);
    for start in 1..=3 {
        let again = Rig::open(disk.clone(), options()).expect("opens");
        assert!(again.report.damaged.is_empty(), "start {start}: {:?}", again.report);
        assert_eq!(again.models().group(1).hard_state, want.group(1).hard_state);
        assert_eq!(again.models().group(2).entries, want.group(2).entries);
        assert_eq!(again.models().group(3), want.group(3));
    }
}

/// A restart continues in a new segment. Only the first block of the first batch there was written.
/// It is the only proof that the last batch before the restart was durable, which is damaged in the
/// byte `at`.
fn proof_in_the_next_segment(at: usize) -> MemDisk {
    let mut rig = Rig::new();
    rig.commit(&[vote(1, 1, 1), vote(2, 1, 1)]);
    rig.commit(&[vote(1, 5, 1), entry(1, 5, 1, 40)]);
    let mut again = Rig::reopen(&rig.disk);
    again.append(&[entry(2, 1, 1, 9000)]);
    let op = again.wal.next_write().expect("a batch waits");
    assert_eq!((op.segment.number(), op.offset), (2, 4096));
    let file = again.wal.file(op.segment).expect("it is open").clone();
    again.disk.write_dsync(&file, op.offset, &op.buffer[..4096]).expect("its first block");
    again.disk.flip(&name(1), 4096 * 2 + at, 1);
    again.disk
}

/// The proof of damage stays until it is written again, wherever a start ends or fails.
#[test]
fn no_start_destroys_the_proof_of_damage() {
    let ops = [
        DiskOp::Write,
        DiskOp::SyncData,
        DiskOp::SyncDir,
        DiskOp::Rename,
        DiskOp::Truncate,
        DiskOp::Open,
    ];
    let (mut refused, mut without_space) = (0, 0);
    for (op, after) in ops.iter().flat_map(|&op| (0..8).map(move |after| (op, after))) {
        for kind in [ErrorKind::Other, ErrorKind::StorageFull] {
            for lose in [false, true] {
                let disk = proof_in_the_next_segment(70);
                disk.fail(op, after, kind);
                match recover(disk.clone(), options(), &mut |_, _| {}) {
                    Ok((_, report)) => {
                        assert!(report.is_damaged(group(1)), "{op:?} {after}: {report:?}");
                        without_space += usize::from(kind == ErrorKind::StorageFull);
                    }
                    Err(_) => refused += 1,
                }
                disk.heal();
                disk.crash(&mut |_| !lose);
                for start in 1..=3 {
                    let mut again = Rig::open(disk.clone(), options()).expect("opens");
                    let report = &again.report;
                    assert!(report.is_damaged(group(1)), "{op:?} {after}, {start}: {report:?}");
                    again.commit(&[vote(2, 1 + start, 1)]);
                    again.idle();
                }
            }
        }
    }
    assert!(refused > 10 && without_space > 10, "{refused} {without_space}");
}

/// The segment that held the proof stays, but is empty: no group misses records there, even if the
/// next batch loses its header.
#[test]
fn a_segment_that_was_emptied_is_no_damage() {
    let disk = proof_in_the_next_segment(70);
    let mut rig = Rig::open(disk, options()).expect("opens");
    assert_eq!(rig.disk.contents(&name(2)).map(|bytes| bytes.len()), Some(4096));
    rig.commit(&[vote(3, 2, 1), entry(3, 2, 1, 40)]);
    rig.idle();
    let whole = Rig::reopen(&rig.disk);
    assert_eq!(whole.report.unattributed.len(), 1, "{:?}", whole.report);
    rig.disk.flip(&name(3), 4096 + 20, 1);
    let again = Rig::reopen(&rig.disk);
    assert!(again.report.damaged.keys().eq(whole.report.damaged.keys()), "{:?}", again.report);
    assert_eq!(again.models(), whole.models());
}

/// An empty entry has no content to lose: it can be read although its batch cannot.
#[test]
fn lost_empty_entries_are_read_back() {
    let mut rig = Rig::new();
    let all = [entry(1, 5, 1, 9), vote(1, 6, 1), entry(1, 6, 2, 0), entry(1, 6, 3, 0)];
    rig.commit(&all[..1]);
    rig.commit(&all[1..]);
    rig.commit(&[entry(1, 6, 4, 9)]);
    rig.idle();
    rig.disk.make_unreadable(&name(1), 4096 * 2..4096 * 3);
    let again = Rig::reopen(&rig.disk);
    assert!(again.report.is_clean(), "{:?}", again.report);
    assert_eq!(again.try_load(1, 3, 3), Ok(vec![bare(&all[3])]));
    let whole = [bare(&all[0]), bare(&all[2]), bare(&all[3]), bare(&entry(1, 6, 4, 9))];
    assert_eq!(again.try_load(1, 1, 4), Ok(whole.to_vec()));
}

/// The first batch of a segment lost its header, and has too many groups for header copies. All
/// groups wrote again, which proves that none lost anything. That must stay so when the older
/// segments are not needed any more.
#[test]
fn groups_that_were_proven_whole_stay_so() {
    let votes = |term| (11..=45).map(|of| vote(of, term, 1)).collect::<Vec<_>>();
    let mut rig = Rig::new();
    rig.commit(&votes(1));
    rig.commit(&[entry(1, 1, 1, 40)]);
    let mut rig = Rig::reopen(&rig.disk);
    rig.commit(&[entry(1, 1, 2, 40)]);
    rig.commit(&[votes(2), vec![entry(1, 1, 3, 40)]].concat());
    rig.idle();
    rig.disk.flip(&name(2), 4096 + 20, 1);
    let check = |rig: &Rig, when: &str| {
        let report = &rig.report;
        assert!(report.damaged.is_empty(), "{when}: {report:?}");
        report.unattributed.len()
    };
    let mut rig = Rig::reopen(&rig.disk);
    assert_eq!(check(&rig, "at first"), 1);
    let mut seen = 0;
    for (purged, at) in [(1, 4), (1, 5), (2, 6), (3, 7), (3, 8), (8, 9), (9, 10)] {
        rig.commit(&[entry(1, 1, at, 40)]);
        rig.append(&[purge(1, 1, purged)]);
        let op = rig.wal.next_write().expect("a batch waits");
        rig.write(&op);
        rig.done(op);
        // Files are removed one at a time, and the process may end between two.
        while let Some(task) = rig.wal.wanted_segment() {
            let done = task.run(&rig.disk);
            rig.wal.segment_ready(done).expect("the disk has room");
            check(&Rig::reopen(&rig.disk), &format!("purged {purged}, files go"));
        }
        for filler in 0..6 {
            let when = format!("purged {purged}, entry {at}, {filler}");
            seen += check(&Rig::reopen(&rig.disk), &when);
            rig.commit(&[value(1, &[7; 9000])]);
        }
        rig = Rig::reopen(&rig.disk);
    }
    assert!(seen > 10, "{seen}");
    assert_eq!(check(&rig, "at last"), 0);
    assert!(rig.live()[0] > 2, "{:?}", rig.live());
}

/// The same with the header of that batch: every start reads its records anyway.
#[test]
fn the_last_batch_before_a_restart_is_read_without_its_header() {
    let disk = proof_in_the_next_segment(20);
    let want = Models::of(&[vote(1, 5, 1), entry(1, 5, 1, 40)]);
    for start in 1..=3 {
        let again = Rig::open(disk.clone(), options()).expect("opens");
        assert!(!again.report.is_damaged(group(1)), "start {start}: {:?}", again.report);
        assert_eq!(again.models().group(1), want.group(1), "start {start}");
    }
}
