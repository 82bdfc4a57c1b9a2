//! Programs that were written for a release still compile.

#![expect(deprecated, reason = "the old names are what is tested")]

use std::io;
use std::path::Path;

use coracle_engine::{PeerMessage, Reply, ShardId, SlotId, offline};
use coracle_net::frame::RefusalKind;
use coracle_net::peers::{Amnesia, Lineage, Meeting, PeerBook, Start};
use coracle_raft::{Body, GroupId, NodeId, Payload, Place};
use coracle_script::Sha;
use coracle_wal::{Checkpoint, CheckpointWriter, Identity, MemDisk, Seen, Wal, open_checkpoints};

use super::{all_files, read, root, short};

/// The examples of releases, with their SHA-1. A test binary of each crate has them as modules.
/// `echo.rs` is also the only example of 20e0d2e.
const FROZEN: &[(&str, &str)] = &[
    ("client/tests/released/876ff7b/bank.rs", "0f1a23c705d2db64720a2e3986d33c5ad63685b0"),
    ("raft/tests/released/876ff7b/counter.rs", "afc0bc2b65c23239996c0f0214b81ff1b29e98e8"),
    ("replica/tests/released/876ff7b/lock_service.rs", "3a1147d4ebd99fdfc987239a22d3110c9e0b43d8"),
    (
        "replica/tests/released/876ff7b/replicated_counter.rs",
        "71347364d7633af964340532deca8938a139be4c",
    ),
    ("crates/ring/tests/released/876ff7b/echo.rs", "c8950ff02e9e0a7521ea14b365e570b76036f8b5"),
];

pub(super) fn is_frozen(path: &Path) -> bool {
    short(path).contains("/tests/released/")
}

#[test]
fn examples_of_releases_are_never_edited() {
    let paths = all_files(root(), "rs").into_iter().filter(|path| is_frozen(path));
    let found: Vec<_> =
        paths.map(|path| (short(&path), Sha::of(read(&path).as_bytes()).to_string())).collect();
    let found: Vec<_> = found.iter().map(|(path, sum)| (path.as_str(), sum.as_str())).collect();
    assert_eq!(found, FROZEN, "if one does not compile, change the library and not the example");
}

#[test]
fn names_of_20e0d2e_work_in_raft_and_engine() {
    assert_eq!(Place::from_raw(Place::new(3, 4096).get()).map(Place::segment), Some(3));
    assert!(matches!(Body::Recovery, Body::Forgotten));

    let (map, slot) = (coracle_engine::testing::map_of(3, 1, 64, 4), SlotId::of_key(b"foo"));
    let ShardId(shard) = map.shard_of(slot);
    assert_eq!((shard, map.shard_count()), (47, 64));
    assert_eq!(slot.shard(64), ShardId(47));
    assert_eq!(map.group_of(ShardId(47)), GroupId::new(2));
    assert!(matches!(PeerMessage::ShardsHeld(Payload::empty()), PeerMessage::BucketsHeld(_)));
    let described: Option<offline::Described<'_>> = offline::command(b"");
    assert!(described.is_none());
}

#[test]
fn names_of_20e0d2e_work_in_net() {
    let (mut book, node) = (PeerBook::default(), NodeId::new(2));
    assert!(matches!(book.meet(node, &Lineage::new(7, vec![], 9)), Ok(Meeting::News)));
    assert_eq!(book.known(node), Some(Start { disk: 7, count: 1, nonce: 9 }));
    let other_disk: Result<Meeting, Amnesia> = book.meet(node, &Lineage::new(8, vec![], 9));
    assert!(other_disk.is_err());
    assert!(matches!(RefusalKind::StaleDisk, RefusalKind::Amnesia));
}

#[test]
fn names_of_20e0d2e_work_in_wal() {
    let _: fn(&mut Wal<MemDisk>, bool) = Wal::be_thrifty;
    let _: fn(&Seen<'_>) -> bool = |seen| seen.is_command;

    let (disk, group) = (MemDisk::new(), GroupId::new(1));
    let identity = Identity { cluster: 1, node: NodeId::new(1), core: 0 };
    for number in 1..=3 {
        let mut writer = CheckpointWriter::create(disk.clone(), identity, number).expect("create");
        writer.add(group, 5, b"damaged").expect("add");
        writer.add(group, 4, &[number as u8]).expect("add");
        writer.finish().expect("finish");
    }
    let file = disk.contents("0000000003.ckp").expect("the newest");
    let at = file.windows(7).position(|bytes| bytes == b"damaged").expect("the section");
    disk.flip("0000000003.ckp", at, 1);

    let (found, report) = open_checkpoints(&disk, identity).expect("open");
    assert_eq!(found.iter().map(Checkpoint::number).collect::<Vec<_>>(), [3, 2]);
    let damaged = report.damaged_sections[0].clone();
    assert_eq!(found[0].file(), damaged.file);
    let sections: Vec<_> = found[0].sections().collect();
    assert_eq!(sections, [(group, 4, Ok(&[3][..])), (group, 5, Err(damaged))]);
    assert_eq!(found[1].section(group, 5), Some(Ok(&b"damaged"[..])));
    assert_eq!(found[1].section(group, 6), None);
}

/// `cargo-semver-checks` does not follow a re-export into another crate.
#[test]
fn names_of_328ad74b_that_moved_to_another_crate_work() {
    use coracle_backup::Connection;
    use coracle_setup::error_kind::ErrorKind::{self, *};

    let _: fn(&mut Connection, &[&[u8]]) = Connection::send;
    let _: fn(&mut Connection) -> io::Result<Reply> = Connection::receive;
    let _: fn(&mut Connection, &[&[u8]]) -> io::Result<Reply> = Connection::call;

    // Without a wildcard, so that a new variant does not compile.
    let kind = ErrorKind::of("MOVED 12 db:7101");
    let detail = match kind {
        Moved { owner: detail } | WrongArity { command: detail } => detail,
        TryAgain | ClusterDown | Uncertain | Outdated | CrossSlot | OutOfMemory | Loading => None,
        BusyKey | NoAuth | WrongPass | NoPermission | UnexpectedPassword | UnknownCommand => None,
        Syntax | Other => None,
    };
    assert_eq!(detail, Some("db:7101"));
    assert!(!kind.is_retryable() && !kind.needs_password());
}
