//! Lease reads (thesis §6.4.1). A step is 5 ms, and clocks advance by 50 ms in every tenth.

use coracle_driver::testing::{Cluster, ClusterOptions};
use coracle_engine::command::decode;
use coracle_engine::testing::{addr, show};
use coracle_engine::{CoreConfig, Input, PROMISE_MS, PeerMessage, ReadMode, Reply, Via};
use coracle_raft::{Body, GroupId, LogPosition, Message, NodeId, Payload, Raft, Role, Term};

const SHARD: GroupId = GroupId::new(0);
const STEP_MS: u64 = 5;

fn options() -> ClusterOptions {
    let (net_steps, disk_steps) = (1..=1, 1..=1);
    ClusterOptions { groups: 1, net_steps, disk_steps, ..Default::default() }
}

const fn with_leases(config: &mut CoreConfig) {
    config.has_leases = true;
}

/// Node 1 leads the first shard, and nothing has been read.
fn started(options: ClusterOptions, configure: fn(&mut CoreConfig)) -> Cluster {
    let mut cluster = Cluster::with_config(options, configure);
    cluster.configuration();
    // Until the lease for the read of the first configuration is over.
    cluster.run(15_000 / STEP_MS);
    assert!(cluster.run_until(10_000, |cluster| cluster.leader(0) == Some(addr(1, 0))));
    assert_eq!(cluster.call(addr(1, 0), "SET {b}k old"), Reply::OK);
    cluster
}

fn read_and_rest(cluster: &mut Cluster) {
    assert_eq!(show(&cluster.call(addr(1, 0), "GET {b}k")), "$old");
    cluster.run(100);
}

/// Node 1 has a lease for the first shard.
fn leased(options: ClusterOptions, configure: fn(&mut CoreConfig)) -> Cluster {
    let mut cluster = started(options, configure);
    read_and_rest(&mut cluster);
    assert!(has_lease(&cluster));
    cluster
}

fn has_lease(cluster: &Cluster) -> bool {
    cluster.core(addr(1, 0)).has_lease(SHARD, cluster.boot_ms(1))
}

fn raft(cluster: &Cluster, node: u32) -> &Raft {
    cluster.core(addr(node, 0)).raft(SHARD).expect("a replica")
}

/// Hands a core a message whose term is so far ahead of its own.
fn tell(cluster: &mut Cluster, (from, to): (u32, u32), group: GroupId, ahead: u64, body: Body) {
    let core = cluster.core_mut(addr(to, 0));
    let term = Term::new(core.raft(group).expect("a replica").term().get() + ahead);
    let message = Message { from: NodeId::new(from), to: NodeId::new(to), term, body };
    core.handle(Input::Peer { from: addr(from, 0), message: PeerMessage::Raft { group, message } });
}

/// Node 3 asks node 2 for its vote in the next term. Returns whether it gets it.
fn gets_vote(cluster: &mut Cluster, transfer: bool) -> bool {
    let (term, index) = (raft(cluster, 2).term(), raft(cluster, 2).last_index());
    tell(cluster, (3, 2), SHARD, 1, Body::Vote { last: LogPosition { term, index }, transfer });
    raft(cluster, 2).vote() == Some(NodeId::new(3)) && raft(cluster, 2).term() > term
}

#[test]
fn reads_ask_nobody_while_they_keep_coming() {
    let mut cluster = leased(options(), with_leases);
    for round in 1..=3 {
        // Long enough for the group to become quiescent.
        cluster.run(1000);
        let token = cluster.submit(addr(1, 0), &[b"GET", b"{b}k"]);
        cluster.step();
        assert_eq!(cluster.answer(token).map(show).as_deref(), Some("$old"));
        assert_eq!(cluster.core(addr(1, 0)).stats().lease_reads, round);
    }
    cluster.run(11_000 / STEP_MS);
    assert!(!has_lease(&cluster), "an idle core renews nothing");
}

#[test]
fn a_read_sees_the_write_before_it_in_its_pipeline() {
    let mut cluster = leased(options(), with_leases);
    let lines: [&[&[u8]]; 2] = [&[b"SET", b"{b}k", b"new"], &[b"GET", b"{b}k"]];
    let commands = lines.map(|args| decode(args, cluster.wall()).expect("a command")).to_vec();
    let tokens = cluster.submit_all(addr(1, 0), Via::Plain, ReadMode::Leader, None, commands);
    assert_eq!(show(&cluster.wait(tokens[1])), "$new");
    assert_eq!(cluster.core(addr(1, 0)).stats().lease_reads, 1);
}

#[test]
fn a_lease_needs_the_setting_on_a_quorum() {
    let mut cluster = leased(options(), |config| config.has_leases = config.addr.node.get() < 3);
    cluster.kill(2);
    cluster.run(PROMISE_MS / STEP_MS);
    read_and_rest(&mut cluster);
    assert!(!has_lease(&cluster));
}

#[test]
pub(crate) fn a_leader_that_stood_still_serves_no_read() {
    let mut cluster = started(options(), with_leases);
    read_and_rest(&mut cluster);
    cluster.isolate(1);
    cluster.pause(1, true);
    cluster.run(1000);
    assert_eq!(cluster.call(addr(2, 0), "SET {b}k new"), Reply::OK);
    cluster.pause(1, false);
    assert_ne!(show(&cluster.call(addr(1, 0), "GET {b}k")), "$old", "a stale read");
}

#[test]
pub(crate) fn short_election_timeouts_wait_for_the_lease() {
    for seed in 0..8 {
        let mut cluster = leased(ClusterOptions { seed, ..options() }, |config| {
            with_leases(config);
            (config.election_timeout_ticks, config.heartbeat_ticks) = (2, 1);
        });
        cluster.isolate(1);
        let is_led = |cluster: &Cluster| (2..=3).any(|it| raft(cluster, it).role() == Role::Leader);
        let campaigns = |cluster: &Cluster| (2..=3).any(|it| raft(cluster, it).leader().is_none());
        let lease_end = cluster.boot_ms(1) + 150;
        assert!(cluster.core(addr(1, 0)).has_lease(SHARD, lease_end - 1));
        assert!(cluster.run_until(1000, campaigns));
        assert!(cluster.boot_ms(1) > lease_end, "an early campaign");
        assert!(cluster.run_until(1000, is_led));
    }
}

#[test]
pub(crate) fn a_lease_leaves_room_for_drift() {
    let mut cluster = leased(options(), with_leases);
    // Until the promise of this tick has come.
    let now = cluster.boot_ms(1);
    cluster.run_until(10, |cluster| cluster.boot_ms(1) > now);
    cluster.run(5);
    // What the slowest clock shows when the fastest one has measured a promise that begins now.
    let late = cluster.boot_ms(1) + PROMISE_MS * 90 / 110;
    assert!(!cluster.core(addr(1, 0)).has_lease(SHARD, late), "too long");
}

#[test]
pub(crate) fn promises_that_take_too_long_give_no_lease() {
    let mut cluster = started(ClusterOptions { net_steps: 20..=20, ..options() }, with_leases);
    (0..5).for_each(|_| read_and_rest(&mut cluster));
    assert_eq!(cluster.core(addr(1, 0)).stats().lease_reads, 0, "too long");
}

/// The target of a transfer needs no consent, and its message may be late by any time.
#[test]
pub(crate) fn a_transfer_ends_the_leases_of_its_term() {
    let mut cluster = leased(options(), with_leases);
    let term = raft(&cluster, 1).term();
    cluster.cut(1, 2);
    assert!(cluster.core_mut(addr(1, 0)).transfer_leadership(SHARD, NodeId::new(2)));
    cluster.kill(2);
    for _ in 0..5 {
        assert!(!has_lease(&cluster), "a lease is left");
        read_and_rest(&mut cluster);
    }
    assert!(raft(&cluster, 1).accepts_proposals() && raft(&cluster, 1).term() == term);
}

#[test]
fn promises_do_not_delay_a_transfer() {
    let mut cluster = leased(options(), with_leases);
    assert!(cluster.core_mut(addr(1, 0)).transfer_leadership(SHARD, NodeId::new(2)));
    assert!(cluster.run_until(100 / STEP_MS, |cluster| raft(cluster, 2).can_read()));
}

#[test]
pub(crate) fn a_promise_outlives_its_term_and_its_process() {
    for restarts in [false, true] {
        let mut cluster = leased(options(), with_leases);
        cluster.isolate(2);
        if restarts {
            cluster.kill(2);
            cluster.start(2);
        } else {
            tell(&mut cluster, (3, 2), SHARD, 1, Body::PreVoteResponse { granted: false });
        }
        cluster.run(100 / STEP_MS);
        assert_eq!(raft(&cluster, 2).leader(), None);
        assert!(!gets_vote(&mut cluster, false), "an early vote");
        cluster.run(PROMISE_MS / STEP_MS);
        assert!(gets_vote(&mut cluster, false));
    }
}

/// The vote has not left the core, so the epoch is still the one that the leader knows.
#[test]
pub(crate) fn no_promise_follows_a_vote_in_the_same_turn() {
    for votes in [false, true] {
        let mut cluster = started(options(), with_leases);
        cluster.run(100);
        assert!(!votes || gets_vote(&mut cluster, true));
        // A `Signal::Lease`.
        let bytes = [&[11][..], &[1; 16]].concat();
        let message = PeerMessage::Signals(Payload::new(&bytes[..], coracle_crc::crc32c(&bytes)));
        let now = cluster.boot_ms(2) + PROMISE_MS - 1;
        let core = cluster.core_mut(addr(2, 0));
        assert!(!core.is_bound(SHARD, now));
        core.handle(Input::Peer { from: addr(1, 0), message });
        assert_eq!(core.is_bound(SHARD, now), !votes, "a false promise");
    }
}

#[test]
pub(crate) fn a_lost_disk_takes_its_promise_with_it() {
    let mut cluster = leased(options(), with_leases);
    tell(&mut cluster, (2, 1), SHARD, 0, Body::Recovery);
    assert!(has_lease(&cluster), "one follower is enough");
    tell(&mut cluster, (3, 1), SHARD, 0, Body::MembershipQuery { context: 1, is_lost: true });
    assert!(!has_lease(&cluster), "a lease is left");
}

/// Promises are given to a core, which goes on renewing them for its other groups.
#[test]
pub(crate) fn a_group_whose_leader_steps_down_elects_another() {
    let mut cluster = leased(ClusterOptions { groups: 4, ..options() }, with_leases);
    let other = (1..4).find(|&group| cluster.leader(group) == Some(addr(1, 0))).expect("one");
    let id = GroupId::new(other);
    tell(&mut cluster, (2, 1), id, 1, Body::HeartbeatResponse { round: 0 });
    let leads =
        |cluster: &Cluster, node| cluster.core(addr(node, 0)).raft(id).expect("here").can_read();
    let is_led = |cluster: &Cluster| (1..=3).any(|node| leads(cluster, node));
    assert!(cluster.run_until(6000 / STEP_MS, is_led), "no election");
    read_and_rest(&mut cluster);
    assert!(has_lease(&cluster));
}
