//! A sender and a receiver, with the pieces carried between them by hand.

use ahash::RandomState;
use coracle_raft::{
    BatchSeq, Config, Drain, GroupId, LogIndex, LogPosition, Membership, NodeId, Payload, Raft,
    Ready, Recovered, SnapshotAck, SnapshotPiece,
};

use crate::group::blocked::BlockedBuckets;
use crate::group::checks::Checks;
use crate::group::signal_queue::SignalQueue;
use crate::group::snapshots::receiver::{Received, SnapshotReceiver};
use crate::group::snapshots::sender::{SnapshotSender, Source, WINDOW_PIECES};
use crate::group::time::clocks::Clocks;
use crate::group::turn::{OpenBatch, Turn};
use crate::snapshot::consistency_state::ConsistencyState;
use crate::store::{Item, Pair, Store, Value};
use crate::testing::map_of;
use crate::values::cache::Cache;
use crate::{ClusterMap, SlotId};

const GROUP: GroupId = GroupId::new(0);
const LEADER: NodeId = NodeId::new(1);
const FOLLOWER: NodeId = NodeId::new(2);
const BUCKETS: u16 = 4;

fn map() -> ClusterMap {
    map_of(2, 1, BUCKETS, 1)
}

fn empty_store() -> Store {
    Store::new(GROUP, &map(), &RandomState::with_seed(1))
}

fn full_store() -> Store {
    let mut store = empty_store();
    for key in (0..100).map(|number| format!("key:{number}").into_bytes()) {
        let at = store.index_of_slot(SlotId::of_key(&key)).expect("the group has all slots");
        let pair = Pair::new(&key, Value::Memory(b"value".to_vec()));
        let item = Item { pair, version: LogIndex::ZERO, expires_at: 0, checksum: 0 };
        store.change(at, |bucket| bucket.insert(item));
    }
    store
}

/// Runs `test` with a leader's sender, which has begun a transfer of [`full_store`].
fn with_transfer(test: impl FnOnce(&mut SnapshotSender, &mut Source<'_>, &mut Turn<'_, '_>)) {
    let (map, membership) = (map(), Membership::of_voters([LEADER, FOLLOWER]));
    let mut source = Source {
        raft: &mut Raft::new(
            Config::new(LEADER, 1),
            Recovered { membership, ..Recovered::default() },
        ),
        store: &mut full_store(),
        applied: LogIndex::ZERO,
        blocked: &BlockedBuckets::default(),
        checks: &Checks::resumed(LEADER, ConsistencyState::default()),
    };
    let mut turn = Turn {
        commits: &Default::default(),
        mode: Drain::All,
        log: &mut OpenBatch {
            has_many_shards: false,
            log: &mut crate::testing::Nowhere,
            number: BatchSeq::default(),
            count: 0,
            newest_segment: 0,
            next_checkpoint: 1,
            groups: Vec::new(),
        },
        clocks: &Clocks::new(LEADER, &map),
        ready: &mut Ready::default(),
        contexts: &mut 0,
        effects: &mut Default::default(),
        out: &mut Default::default(),
        signals: &mut SignalQueue::new(),
        tally: &mut Default::default(),
        polls: &mut Default::default(),
        cache: &mut Cache::new(0, RandomState::with_seed(1)),
        values_wanted: &mut Vec::new(),
        state: &mut Default::default(),
        events: &mut Default::default(),
        drops: &mut Default::default(),
        pace: &mut Default::default(),
        map: &map,
        tick: 0,
    };
    let mut sender = SnapshotSender::default();
    sender.begin(FOLLOWER, &mut source, &mut turn);
    test(&mut sender, &mut source, &mut turn);
    assert_eq!(turn.log.count, 0, "a transfer only queues records");
}

fn window(sender: &SnapshotSender) -> Vec<SnapshotPiece> {
    let piece = |(piece, done, payload): (u64, bool, Payload)| SnapshotPiece {
        from: LEADER,
        base: LogPosition::default(),
        membership: Membership::default(),
        piece,
        done,
        payload,
        round: 0,
    };
    sender.unacknowledged(FOLLOWER).into_iter().map(piece).collect()
}

fn numbers(sender: &SnapshotSender) -> Vec<u64> {
    window(sender).iter().map(|it| it.piece).collect()
}

fn ack(next_piece: u64) -> SnapshotAck {
    SnapshotAck { from: FOLLOWER, base: LogPosition::default(), next_piece }
}

fn receiver() -> SnapshotReceiver {
    SnapshotReceiver::new(GROUP, RandomState::with_seed(2))
}

#[test]
fn a_window_of_pieces_brings_every_bucket_though_each_piece_comes_twice() {
    with_transfer(|sender, source, turn| {
        let (mut receiver, mut store, mut buckets) = (receiver(), empty_store(), 0);
        while let Some(piece) = window(sender).first() {
            assert!(window(sender).len() <= WINDOW_PIECES);
            for _ in 0..2 {
                match receiver.receive(piece, &store, LogIndex::ZERO, turn) {
                    Received::Bucket(bucket) => {
                        store.replace_bucket(*bucket, turn.drops);
                        buckets += 1;
                    }
                    other => assert!(matches!(other, Received::Piece), "piece {}", piece.piece),
                }
            }
            assert_eq!(turn.tally.arriving_bytes, receiver.arriving_bytes());
            sender.acknowledged(ack(piece.piece + 1), source, turn);
        }
        assert_eq!((buckets, store.digest()), (BUCKETS, source.store.digest()));
    });
}

#[test]
fn only_an_acknowledgement_of_the_same_base_moves_the_window() {
    with_transfer(|sender, source, turn| {
        let base = LogPosition { index: LogIndex::new(9), ..LogPosition::default() };
        sender.acknowledged(SnapshotAck { base, ..ack(2) }, source, turn);
        assert_eq!(numbers(sender), [0, 1, 2, 3]);
        sender.acknowledged(ack(2), source, turn);
        assert_eq!(numbers(sender), [2, 3, 4, 5]);
    });
}

#[test]
fn an_interrupted_transfer_begins_again_without_the_buckets_that_are_held() {
    with_transfer(|sender, source, turn| {
        sender.acknowledged(ack(2), source, turn);
        let held = source.store.buckets()[..3].iter().map(|it| (it.id, LogPosition::default()));
        sender.interrupted(FOLLOWER, held.collect());
        sender.resume(source, turn);
        assert_eq!((numbers(sender)[0], turn.tally.buckets_spared), (0, 3));
        assert!(window(sender).iter().any(|it| it.done), "one bucket fits into the window");
    });
}

#[test]
fn a_replica_that_does_not_lead_ends_its_transfers() {
    with_transfer(|sender, source, turn| {
        assert_eq!(sender.oldest_base(), Some(LogIndex::ZERO));
        let ended = sender.tick(1, source.raft, source.store, turn.drops);
        assert_eq!((ended, sender.oldest_base()), (vec![(FOLLOWER, LogIndex::ZERO)], None));
    });
}

#[test]
fn the_middle_of_an_unknown_transfer_is_declined_once_and_a_gap_is_ignored() {
    with_transfer(|sender, _, turn| {
        let (mut receiver, store, pieces) = (receiver(), empty_store(), window(sender));
        let mut receive = |at: usize| receiver.receive(&pieces[at], &store, LogIndex::ZERO, turn);
        assert!(matches!(receive(1), Received::Declined(_)));
        assert!(matches!(receive(1), Received::Ignored));
        assert!(matches!(receive(0), Received::Piece));
        assert!(matches!(receive(2), Received::Ignored));
        assert!(matches!(receive(1), Received::Piece));
    });
}

#[test]
fn a_malformed_piece_ends_the_transfer_and_frees_its_memory() {
    with_transfer(|sender, _, turn| {
        let (mut receiver, store, mut pieces) = (receiver(), empty_store(), window(sender));
        pieces[2].payload = Payload::new(vec![0xff], 0);
        for piece in &pieces[..2] {
            receiver.receive(piece, &store, LogIndex::ZERO, turn);
        }
        assert!(turn.tally.arriving_bytes > 0);
        let received = receiver.receive(&pieces[2], &store, LogIndex::ZERO, turn);
        assert!(matches!(received, Received::Ignored));
        assert_eq!((receiver.base(), turn.tally.arriving_bytes), (None, 0));
    });
}
