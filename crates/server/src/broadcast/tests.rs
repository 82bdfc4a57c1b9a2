//! Cores on links that lose frames, with pauses and restarts. Each core has one subscriber, which
//! subscribes as soon as it may, and again whenever it is closed or has left.

use std::collections::BTreeSet;
use std::sync::Arc;

use coracle_control::{Change, Configuration, FeatureLevel, Node};
use coracle_engine::testing::{addr, map_of};
use coracle_raft::NodeId;
use fastrand::Rng;

use super::*;

const CORES_MAX: usize = 6;
/// The cores of each node.
const SHAPES: [&[u16]; 5] = [&[1, 1, 1, 1], &[2, 2], &[2, 3], &[1, 3, 2], &[4, 2]];
const CHANNEL: &[u8] = b"news";
const LIMITS: Limits = Limits {
    patience_ticks: 6,
    start_ticks: 10,
    kept_ticks: 40,
    kept_bytes: 30 * ITEM_BYTES,
    open_bytes: 10 * ITEM_BYTES,
    open_bytes_max: 25 * ITEM_BYTES,
};
const ITEM_BYTES: usize = EACH_BYTES + 26;

/// The bugs that the random test must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A subscription enters the filter a turn after its confirmation.
    SubscribedBeforeFilter,
    /// An item is acknowledged before the siblings have it.
    NodeAcknowledgesEarly,
    /// A sibling is skipped while it still has earlier items.
    FilterLeavesGap,
}

/// That of a core in the first shape.
fn address(core: usize) -> CoreAddr {
    addr(core as u32 + 1, 0)
}

struct Core {
    /// Its waiters are the numbers of items.
    broadcast: Broadcast<usize>,
    is_paused: bool,
    /// The item that it is working on.
    current: Option<Item>,
    /// The number of the first item that was sent after its subscriber came.
    subscribed_at: Option<usize>,
    is_in_filter: bool,
    /// By epoch, the first item that this subscriber has got.
    first_got: BTreeMap<u64, usize>,
    got: BTreeSet<usize>,
    /// The items that it has sent and that are not finished.
    open: VecDeque<usize>,
}

/// An item, as its sender knows it.
struct Record {
    epoch: u64,
    kind: Kind,
    /// The cores whose answers it has got when it was finished.
    answers: Option<Vec<u8>>,
}

struct World {
    map: ClusterMap,
    addresses: Vec<CoreAddr>,
    bug: Option<Bug>,
    cores: Vec<Core>,
    /// By sender and receiver.
    links: [[VecDeque<PeerMessage>; CORES_MAX]; CORES_MAX],
    is_cut: [[bool; CORES_MAX]; CORES_MAX],
    items: Vec<Record>,
    epochs: u64,
    losses: usize,
    frames: usize,
}

impl World {
    /// Cores that have met.
    fn new() -> Self {
        Self::of(SHAPES[0], None)
    }

    fn of(shape: &[u16], bug: Option<Bug>) -> Self {
        let first = Configuration::first([(1, Node::default())].into(), shape[0], 8, 8);
        let mut all = Configuration { level: FeatureLevel::NEWEST, ..first };
        for (id, &cores) in (2..).zip(&shape[1..]) {
            all = all.changed(&Change::Register { id, node: Node::default(), cores }).unwrap();
        }
        let map = ClusterMap::of(all.into());
        let mut world = Self {
            addresses: map.cores().collect(),
            map,
            bug,
            cores: Vec::new(),
            links: Default::default(),
            is_cut: Default::default(),
            items: Vec::new(),
            epochs: 0,
            losses: 0,
            frames: 0,
        };
        world.cores =
            (1..=shape.len() as u32).flat_map(|id| world.start(NodeId::new(id))).collect();
        world.run(4);
        assert!(world.cores.iter().all(|core| core.subscribed_at.is_some()), "a start is quick");
        world
    }

    fn start(&mut self, node: NodeId) -> Vec<Core> {
        let filter = Arc::new(Filter::new(self.map.core_count_of(node).into()));
        let start = |me| {
            self.epochs += 1;
            let mut siblings = Siblings::new(Arc::clone(&filter), |_| Some(CHANNEL));
            siblings.planted = self.bug;
            let mut broadcast = Broadcast::new(me, self.epochs, LIMITS, siblings);
            broadcast.follow(&self.map);
            let (is_in_filter, first_got, got, open) = Default::default();
            Core {
                broadcast,
                is_paused: false,
                current: None,
                subscribed_at: None,
                is_in_filter,
                first_got,
                got,
                open,
            }
        };
        self.map.cores_of(node).map(start).collect()
    }

    /// Restarts the node of a core.
    fn restart(&mut self, core: usize) {
        for new in self.start(self.addresses[core].node) {
            let at = self.addresses.binary_search(&new.broadcast.me).unwrap();
            self.cores[at] = new;
            for other in (0..self.cores.len())
                .filter(|&it| self.addresses[it].node == self.addresses[at].node)
            {
                self.links[at][other].clear();
            }
        }
    }

    fn is_remote(&self, one: usize, other: usize) -> bool {
        self.addresses[one].node != self.addresses[other].node
    }

    fn update_filter(&mut self, at: usize) {
        let Core { broadcast, subscribed_at, is_in_filter, .. } = &mut self.cores[at];
        let (filter, core) = (&broadcast.siblings.filter, broadcast.me.core);
        // Some subscribe to a pattern.
        let name = Some(CHANNEL).filter(|_| at != 3);
        match (std::mem::replace(is_in_filter, subscribed_at.is_some()), *is_in_filter) {
            (false, true) => filter.add(core, name),
            (true, false) => filter.remove(core, name),
            _ => {}
        }
    }

    fn isolate(&mut self, core: usize, is_cut: bool) {
        for other in 0..self.cores.len() {
            let is_cut = is_cut && self.is_remote(core, other);
            (self.is_cut[core][other], self.is_cut[other][core]) = (is_cut, is_cut);
        }
    }

    fn send(&mut self, from: usize, kind: Kind) -> usize {
        let (number, core) = (self.items.len(), &mut self.cores[from]);
        self.items.push(Record { epoch: core.broadcast.epoch, kind, answers: None });
        core.open.push_back(number);
        core.broadcast.send(kind, &number.to_le_bytes(), number);
        number
    }

    fn tick(&mut self, at: usize) {
        let (core, is_cut) = (&mut self.cores[at], self.is_cut[at]);
        core.broadcast.follow(&self.map);
        core.broadcast.tick(|to| !is_cut[self.addresses.binary_search(&to).unwrap()]);
        if !core.broadcast.is_starting() {
            core.subscribed_at.get_or_insert(self.items.len());
        }
        if self.bug != Some(Bug::SubscribedBeforeFilter) {
            self.update_filter(at);
        }
    }

    /// One turn of a core, which takes so many frames of each link, and so many events.
    fn turn(&mut self, at: usize, frames: usize, events: usize) {
        self.update_filter(at);
        for from in 0..self.cores.len() {
            let link = &mut self.links[from][at];
            for frame in link.drain(..frames.min(link.len())) {
                assert!(is_frame(&frame));
                self.cores[at].broadcast.receive(self.addresses[from], frame);
            }
        }
        for _ in 0..events {
            let core = &mut self.cores[at];
            if let Some(item) = core.current.take() {
                core.broadcast.answer(&item, vec![at as u8]);
                continue;
            }
            match core.broadcast.next_event() {
                Some(Event::Item(item)) => {
                    self.check_arrival(at, usize::from_le_bytes(item.body().try_into().unwrap()));
                    self.cores[at].current = Some(item);
                }
                Some(Event::Loss(_)) => {
                    self.losses += usize::from(core.subscribed_at.is_some());
                    core.subscribed_at = core.subscribed_at.map(|_| self.items.len());
                    core.first_got.clear();
                }
                None => break,
            }
        }
        let core = &mut self.cores[at];
        core.broadcast.acknowledge();
        for (to, frame) in core.broadcast.take_sends() {
            let to = self.addresses.binary_search(&to).unwrap();
            self.frames += 1;
            if !self.is_cut[at][to] {
                self.links[at][to].push_back(frame);
            }
        }
        while let Some((number, answers)) = core.broadcast.take_finished() {
            assert_eq!(core.open.pop_front(), Some(number), "items finish once, in order");
            let mut answers = answers.concat();
            answers.sort_unstable();
            assert!(answers.is_sorted_by(|a, b| a < b), "a core is counted twice: {answers:?}");
            self.items[number].answers = Some(answers);
        }
        assert!(core.broadcast.bytes() <= LIMITS.kept_bytes + LIMITS.open_bytes_max);
    }

    fn check_arrival(&mut self, at: usize, number: usize) {
        let epoch = self.items[number].epoch;
        let mut later = self.cores[at].got.range(number..);
        assert!(!later.any(|&it| self.items[it].epoch == epoch), "{number} is late, or came twice");
        self.check_complete(at, epoch, number);
        self.cores[at].got.insert(number);
        if self.cores[at].subscribed_at.is_some() {
            self.cores[at].first_got.entry(epoch).or_insert(number);
        }
    }

    /// The subscriber has all messages of a stream from its subscription, or from its first one,
    /// up to item `end`.
    fn check_complete(&self, at: usize, epoch: u64, end: usize) {
        let core = &self.cores[at];
        let first = core.first_got.get(&epoch).copied().unwrap_or(end);
        for number in core.subscribed_at.unwrap_or(end).min(first)..end {
            let is_due =
                self.items[number].epoch == epoch && self.items[number].kind == Kind::Message;
            assert!(!is_due || core.got.contains(&number), "{at} has silently missed {number}");
        }
    }

    /// Lets the frames arrive, while no time passes.
    fn settle(&mut self) {
        let count = self.cores.len();
        for at in (0..8 * count).map(|turn| turn % count) {
            if !self.cores[at].is_paused {
                self.turn(at, usize::MAX, usize::MAX);
            }
        }
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            for at in 0..self.cores.len() {
                if !self.cores[at].is_paused {
                    self.tick(at);
                }
            }
            self.settle();
        }
    }

    /// Publishes on core 0. Returns the cores that have answered, if it is finished at once.
    fn publish(&mut self) -> Option<Vec<u8>> {
        let number = self.send(0, Kind::Message);
        self.settle();
        self.items[number].answers.clone()
    }

    /// Ends all faults, and checks that everything arrives and all goes quiet.
    fn heal(&mut self) {
        self.is_cut = Default::default();
        self.cores.iter_mut().for_each(|core| core.is_paused = false);
        self.run(LIMITS.start_ticks + 4 * PROBE_TICKS);
        for (at, core) in self.cores.iter().enumerate() {
            let state = (core.open.len(), core.broadcast.bytes(), core.broadcast.lagging());
            assert_eq!(state, (0, 0, 0), "open items, bytes and lagging cores of {at}");
            (0..self.cores.len())
                .for_each(|to| self.check_complete(to, core.broadcast.epoch, self.items.len()));
        }
        let frames = self.frames;
        self.run(2 * PROBE_TICKS);
        assert_eq!(self.frames, frames, "idle cores send nothing");
        let end = self.cores[0].broadcast.end();
        let is_in_step = |core: &Core| {
            let peer = core.broadcast.peers.get(&address(0));
            peer.is_none_or(|it| !it.is_source || it.sender.next == end)
        };
        let needs_probe = !self.cores.iter().all(is_in_step);
        let number = self.send(0, Kind::Message);
        self.settle();
        if needs_probe {
            self.run(PROBE_TICKS);
        }
        let all = (0..self.cores.len() as u8).collect();
        assert_eq!(self.items[number].answers, Some(all), "an answer is missing");
    }

    fn random_step(&mut self, rng: &mut Rng, faults: u32) {
        let (at, other) = (rng.usize(..self.cores.len()), rng.usize(..self.cores.len()));
        match rng.u32(..1000 + faults) {
            0..1000 if self.cores[at].is_paused => self.cores[at].is_paused = rng.u8(..60) > 0,
            0..500 => self.turn(at, rng.usize(..12), rng.usize(..30)),
            500..750 => self.tick(at),
            750..960 if self.cores[at].broadcast.has_room() => {
                self.send(at, if rng.u8(..4) == 0 { Kind::Query } else { Kind::Message });
            }
            // Scripts do not wait for room.
            960..964 => (0..rng.u8(..30)).for_each(|_| _ = self.send(at, Kind::Message)),
            964..980 => {
                (self.cores[at].subscribed_at, self.cores[at].first_got) = Default::default();
                self.update_filter(at);
            }
            750..1000 => self.is_cut[at][other] = false,
            _ => match rng.u8(..8) {
                0 => self.restart(at),
                1 | 2 => self.cores[at].is_paused = true,
                3 => self.isolate(at, true),
                _ if self.is_remote(at, other) => {
                    let link = &mut self.links[at][other];
                    link.truncate(rng.usize(..=link.len()));
                    self.is_cut[at][other] = rng.bool();
                }
                _ => {}
            },
        }
    }
}

/// Returns whether subscribers were closed.
fn run_seed(seed: u64, bug: Option<Bug>) -> std::thread::Result<bool> {
    std::panic::catch_unwind(|| {
        let mut rng = Rng::with_seed(seed);
        let (mut world, faults) = (World::of(rng.choice(SHAPES).unwrap(), bug), rng.u32(..25));
        (0..1500).for_each(|_| world.random_step(&mut rng, faults));
        world.heal();
        world.losses > 0
    })
}

#[test]
fn the_random_test_finds_planted_bugs() {
    for (bug, want) in [
        (Bug::SubscribedBeforeFilter, "silently missed"),
        (Bug::FilterLeavesGap, "silently missed"),
        (Bug::NodeAcknowledgesEarly, "an answer is missing"),
    ] {
        let failure =
            (0..50).find_map(|seed| run_seed(seed, Some(bug)).err()?.downcast::<String>().ok());
        assert!(failure.as_ref().is_some_and(|text| text.contains(want)), "{bug:?}: {failure:?}");
    }
}

#[test]
fn a_message_goes_once_to_each_node_and_on_to_cores_with_subscribers() {
    let mut world = World::of(&[3, 3], None);
    for at in [1, 2, 4] {
        world.cores[at].subscribed_at = None;
        world.update_filter(at);
    }
    let before = world.frames;
    assert_eq!(world.publish(), Some(vec![0, 3, 5]));
    assert_eq!(world.frames - before, 4, "two items and their acknowledgements");
}

#[test]
fn messages_arrive_in_order_and_once_or_their_loss_is_told() {
    let soak = std::env::var("SOAK_SEED").ok().map(|seed| seed.parse::<u64>().expect("a number"));
    let (first, count) = soak.map_or((0, 50), |seed| (seed, 2000));
    let mut with_losses = 0;
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        let has_losses = run_seed(seed, None).unwrap_or_else(|_| panic!("seed {seed}"));
        with_losses += u64::from(has_losses);
    }
    assert!((count / 10..count).contains(&with_losses), "{with_losses} of {count} had losses");
}

#[test]
fn a_core_without_a_link_is_not_waited_for() {
    let mut world = World::new();
    world.isolate(3, true);
    world.run(1);
    assert_eq!(world.publish(), Some(vec![0, 1, 2]));
    world.heal();
    assert_eq!(world.losses, 0, "the message was kept");
}

#[test]
fn a_paused_core_is_waited_for_once_and_gets_each_item_once_more_at_most() {
    let mut world = World::new();
    world.cores[3].is_paused = true;
    assert_eq!(world.publish(), None);
    world.run(LIMITS.patience_ticks + 1);
    assert_eq!(world.items[0].answers, Some(vec![0, 1, 2]));
    for _ in 0..20 {
        assert_eq!(world.publish(), Some(vec![0, 1, 2]));
        world.run(1);
    }
    world.cores[3].is_paused = false;
    world.turn(3, usize::MAX, usize::MAX);
    world.turn(0, usize::MAX, usize::MAX);
    assert!(world.links[0][3].len() <= 22, "{} frames", world.links[0][3].len());
    world.heal();
    assert_eq!(world.losses, 0);
}

#[test]
fn a_long_outage_is_a_loss_only_if_a_message_was_missed() {
    for (kind, losses) in [(Kind::Message, 1), (Kind::Query, 0)] {
        let mut world = World::new();
        world.publish();
        world.isolate(3, true);
        world.send(0, kind);
        world.run(LIMITS.kept_ticks + 1);
        assert_eq!(world.cores[0].broadcast.bytes(), 0, "{kind:?}");
        world.heal();
        assert_eq!(world.losses, losses, "{kind:?}");
    }
}

#[test]
fn a_restart_closes_no_subscriber() {
    let mut world = World::new();
    world.send(3, Kind::Message);
    world.settle();
    world.isolate(3, true);
    world.publish();
    world.run(LIMITS.kept_ticks + 1);
    world.restart(3);
    world.send(3, Kind::Message);
    world.run(LIMITS.start_ticks / 2);
    world.heal();
    assert_eq!(world.losses, 0);
}

/// Seed 1428955863: a core that hears nothing of an idle stream while it starts learns its position
/// only from the probe that follows the next message.
#[test]
fn the_first_message_after_an_unnoticed_restart_waits_for_one_probe() {
    let mut world = World::new();
    world.publish();
    world.restart(3);
    world.is_cut[3][0] = true;
    world.run(LIMITS.start_ticks);
    world.is_cut[3][0] = false;
    world.run(2 * PROBE_TICKS);
    assert_eq!(world.publish(), None);
    world.run(PROBE_TICKS);
    assert_eq!(world.items[1].answers, Some(vec![0, 1, 2, 3]));
    world.heal();
    assert_eq!(world.losses, 0);
}

#[test]
fn a_removed_core_is_not_waited_for() {
    let mut world = World::new();
    world.cores[3].is_paused = true;
    assert_eq!(world.publish(), None);
    world.cores[0].broadcast.follow(&map_of(3, 1, 8, 8));
    world.settle();
    assert_eq!(world.items[0].answers, Some(vec![0, 1, 2]));
    assert_eq!(world.cores[0].broadcast.bytes(), 0);
}

/// These bytes travel between versions.
#[test]
fn frames_keep_their_bytes() {
    let number = |number: u64| number.to_le_bytes().to_vec();
    let cases = [
        (Frame::Item { position: 2, body: b"hi" }, 0, vec![number(2), b"hi".to_vec()]),
        (Frame::Probe { round: 2, end: 3, is_starting: true }, 1, [2, 3, 1].map(number).into()),
        (Frame::Resume { from: 3, lost_end: 2 }, 2, [3, 2].map(number).into()),
        (
            Frame::Ack { next: 3, answers: vec![(2, b"a")] },
            3,
            vec![number(3), number(2), b"\x01\0\0\0a".to_vec()],
        ),
        (Frame::Want { round: 2, next: 3 }, 4, [2, 3].map(number).into()),
    ];
    for (frame, kind, fields) in cases {
        let bytes = [vec![0xFF, kind], number(7), fields.concat()].concat();
        assert_eq!(frame.encode(7).bytes(), bytes, "{frame:?}");
        let whole = Some((7, frame));
        assert_eq!(Frame::decode(&bytes), whole);
        (0..bytes.len()).for_each(|len| assert_ne!(Frame::decode(&bytes[..len]), whole));
    }
}

#[test]
fn messages_do_not_wait_for_a_slow_core_and_still_reach_it() {
    let mut world = World::new();
    world.cores[0].broadcast.set_slow(|core| core == address(3));
    world.cores[3].is_paused = true;
    let [message, query] = [Kind::Message, Kind::Query].map(|kind| world.send(0, kind));
    world.run(2);
    assert!(world.items[message].answers.is_some() && world.items[query].answers.is_none());
    world.cores[3].is_paused = false;
    world.run(2);
    assert!(world.cores[3].got.contains(&message) && world.losses == 0);
}
