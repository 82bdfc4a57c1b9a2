use coracle_engine::testing::addr;
use coracle_raft::NodeId;

use super::*;
use crate::admission::Refused;
use crate::frame::{self, Decoder, FrameBuf, Incoming};
use crate::peers::{STARTS_MAX, StartHistory};

/// A node of one core, whose disk has its id.
#[derive(Clone)]
struct Node {
    id: u32,
    history: StartHistory,
    witness: Witness,
}

impl Node {
    fn new(id: u32) -> Self {
        let history = StartHistory::new(id.into(), Vec::new(), 0);
        Self { id, witness: Witness::new(Records::default(), &[], &history), history }
    }

    /// Starts again on a log that ends at `end`.
    fn restart(&mut self, end: u64, nonce: u64) {
        let (mut records, mut trailer) = (self.witness.records().clone(), Vec::new());
        self.witness.trailer(&mut trailer);
        records.end_starts(&self.history, end);
        self.history.start(nonce);
        self.witness = Witness::new(records, &trailer, &self.history);
    }

    fn admit(&mut self, peer: &Self, lsn: u64) {
        let (core, start) = (addr(peer.id, 0), peer.history.last());
        self.witness.meet(core, start.disk, Some(peer.witness.timeline()));
        self.witness.hear(Position { core, start, lsn });
    }

    fn dial(&mut self, peer: &Self) -> Finding {
        let evidence = peer.witness.evidence(addr(self.id, 0), &self.history, None);
        self.witness.judge(addr(self.id, 0), addr(peer.id, 0), peer.history.disk(), &evidence)
    }
}

#[test]
fn a_log_that_ends_early_is_found_at_every_later_start() {
    for (end, is_old) in [(99, true), (100, false), (101, false), (Timeline::OPEN, false)] {
        let [mut peer, mut node] = [1, 2].map(Node::new);
        peer.admit(&node, 100);
        peer.admit(&node, 50);
        assert_eq!(node.dial(&peer), Finding::Nothing, "the start runs");
        node.restart(end, 1);
        for nonce in 2..100 {
            peer.restart(0, nonce);
            assert_eq!(node.dial(&peer) != Finding::Nothing, is_old, "{end} at start {nonce}");
            node.restart(1000 * nonce, nonce);
        }
    }
}

/// Versions without timelines count their starts, and record no ends.
#[test]
fn starts_of_an_older_version_end_where_the_log_does() {
    let [mut peer, mut node] = [1, 2].map(Node::new);
    node.restart(10, 1);
    peer.admit(&node, 100);
    (2..5).for_each(|nonce| node.history.start(nonce));
    node.restart(100, 5);
    assert_eq!(node.dial(&peer), Finding::Nothing);
}

#[test]
fn a_fork_lasts_until_one_side_has_a_new_disk() {
    for has_restarted in [false, true] {
        let [mut one, mut two, mut three] = [1, 2, 3].map(Node::new);
        let mut copy = three.clone();
        if has_restarted {
            three.restart(50, 7);
        }
        one.admit(&three, 100);
        copy.restart(50, 8);
        two.admit(&copy, 200);
        assert_eq!(two.dial(&one), Finding::NewFork(NodeId::new(3)));

        // Neither a restart nor a new disk in place of the copy decides anything.
        two.admit(&Node { id: 3, ..Node::new(30) }, 1);
        two.restart(0, 1);
        assert_eq!((two.dial(&one), one.dial(&two)), (Finding::Fork, Finding::Fork));
        assert!(one.witness.knows_fork() && two.witness.knows_fork());

        let mut removed = two.witness.clone();
        removed.forget(|node| node.get() == 1);
        assert!(!removed.knows_fork());
        let mut replaced = Node { id: 1, ..Node::new(10) };
        assert_eq!(
            (replaced.dial(&two), two.dial(&replaced)),
            (Finding::Nothing, Finding::Nothing)
        );
        two.admit(&replaced, 1);
        assert!(!two.witness.knows_fork());
    }
}

#[test]
fn a_peer_does_not_object_to_a_start_that_is_too_old_to_remember() {
    let mut node = Node::new(2);
    let objects = |history: &StartHistory, known| {
        let refusal = history.check(NodeId::new(2), known).map_err(Refused::Disk).unwrap_err();
        Witness::default().evidence(addr(2, 0), history, Some(refusal)).knows_other_start
    };
    let copy = node.history.clone();
    (1..=STARTS_MAX as u64).for_each(|nonce| node.history.start(nonce));
    assert!(objects(&copy, node.history.last()));
    assert!(!objects(&node.history, copy.last()));
}

#[test]
fn a_full_trailer_has_every_node_and_the_evidence_every_asker() {
    let Node { mut witness, history, .. } = Node::new(1);
    for (node, core) in (2..=30).flat_map(|node| (0..32).map(move |core| (node, core))) {
        witness.hear(Position { core: addr(node, core), start: history.last(), lsn: 1 });
    }
    let knows = |witness: &Witness, core| {
        witness.evidence(core, &history, None).positions.iter().any(|it| it.core == core)
    };
    assert!(knows(&witness, addr(30, 31)));
    let mut trailer = Vec::new();
    witness.trailer(&mut trailer);
    assert_eq!(trailer.len(), 2040);
    let restarted = Witness::new(Records::default(), &trailer, &history);
    assert!((2..=30).all(|node| knows(&restarted, addr(node, 0))));
}

#[test]
fn an_inquiry_waits_for_silent_peers_from_the_first_answer_on() {
    let [one, two] = [addr(1, 0), addr(2, 0)];
    let standing = |inquiry: &Inquiry| inquiry.standing([one, two].into_iter());
    let mut inquiry = Inquiry::new(100);
    inquiry.failed(one);
    assert_eq!(standing(&inquiry), Standing::Asking);
    (0..8).for_each(|_| inquiry.tick());
    assert_eq!(standing(&inquiry), Standing::Alone);
    assert!(inquiry.answered(two, false));
    let mut down = inquiry.clone();
    down.failed(one);
    assert_eq!(standing(&down), Standing::Cleared);
    for _ in 0..8 {
        assert_eq!(standing(&inquiry), Standing::Asking);
        inquiry.tick();
    }
    assert_eq!(standing(&inquiry), Standing::Cleared);
    assert!(!inquiry.answered(one, true));
    inquiry.failed(one);
    assert_eq!(standing(&inquiry), Standing::Refused);
}

#[test]
fn frames_carry_evidence_timelines_and_positions() {
    let [mut peer, mut node] = [1, 2].map(Node::new);
    node.restart(5, 6);
    peer.admit(&node, 7);
    peer.witness.fence();
    let evidence = peer.witness.evidence(addr(2, 0), &node.history, None);
    let timeline = node.witness.timeline();
    let bytes = |words: &[u64]| words.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<_>>();
    assert_eq!(evidence.encode(), [vec![2], bytes(&[2, 2, 2, 6, 7])].concat());
    assert_eq!(timeline.encode(), bytes(&[2, 2, 0, 5, 6, u64::MAX]));
    for len in 2..16 {
        assert_eq!(Evidence::decode(&evidence.encode()[..len]), None);
        assert_eq!(Timeline::decode(&timeline.encode()[..16 + len]), None);
    }

    let (mut frames, mut decoder) = (FrameBuf::new(), Decoder::new());
    frame::encode_evidence(&evidence, &mut frames);
    frame::encode_timeline(&timeline, &mut frames);
    frame::encode_for(None, 9, &[], &mut frames).expect("it is short");
    frames.parts().iter().for_each(|part| decoder.push(part.bytes()));
    assert_eq!(decoder.next(), Ok(Some(Incoming::Messages(Vec::new()))));
    assert_eq!(decoder.take_evidence(), Some(evidence));
    assert_eq!(decoder.take_timeline(), Some(timeline));
    assert_eq!(decoder.durable_lsn(), 9);
}
