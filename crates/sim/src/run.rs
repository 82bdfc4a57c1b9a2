//! Runs one seed: a safety phase, a liveness phase, and the final checks.
//!
//! In the first phase faults are injected everywhere, and no invariant may be violated. In the
//! second, the faults of one quorum end, and everything outside it stays as it is; the quorum must
//! serve every group again within a bound. Then all faults are healed, all replicas must converge,
//! and the history of all clients must be linearizable.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Write;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::testing::{set_step_limits, set_tree_limits};
use coracle_engine::{SlotId, set_tiny_limits};
use coracle_raft::{GroupId, plant_named};

use crate::checker;
use crate::client::{Call, Client, op};
use crate::history::{Bytes, Op, OpKind};
use crate::host::Service;
use crate::lifecycle::Crash;
use crate::phantom_key;
use crate::plan::{ELECTION_TIMEOUT_MAX, Fault, MS, Plan, Profile, SECOND};
use crate::queue::Micros;
use crate::report::{Activity, Counters, Failure};
use crate::trace::Trace;
use crate::{keyspace_ops, world::World};

/// Limits of the linearizability check: bursts on few keys are expensive.
const CHECK: checker::Limits = checker::Limits { states_per_step: 5_000_000, states: 200_000_000 };

/// Keys that are read at once at the end.
const LAST_LOOK: usize = 16;

/// Options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The fault profile.
    pub profile: Profile,
    /// Simulated seconds of the first phase.
    pub seconds: u64,
    /// The cluster keeps its nodes and its layout.
    pub fixed: bool,
    /// The name of a bug that is planted for the run.
    pub bug: Option<&'static str>,
}

/// The result of one seed.
#[derive(Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The plan drawn from the seed.
    pub plan: Plan,
    /// The event counts.
    pub counters: Counters,
    /// The failure, if any.
    pub failure: Option<Failure>,
    /// The last events of every node, if the run failed.
    pub story: String,
    /// Hash of all events, for checking determinism.
    pub trace_hash: u64,
    /// Simulated time.
    pub simulated: Micros,
    /// Real time.
    pub took: Duration,
    /// The history of all clients.
    pub history: Vec<Op>,
    /// Time that the fault-free quorum took to serve every group again.
    pub recovery: Option<Micros>,
    /// The activity of the first and the second phase, as far as the run came.
    pub phases: Vec<Activity>,
}

/// Runs a seed. All events go to `file` as well.
pub fn run(seed: u64, options: &Options, file: Option<Box<dyn Write>>) -> Outcome {
    let started = Instant::now();
    let unsplit = options.profile.without_splits(seed);
    let chosen = unsplit.without_pops(seed);
    let timeless = chosen.without_full_disks(seed).without_waits(seed).without_field_times(seed);
    let replicated = timeless.without_sole_replicas(seed);
    let base = replicated.without_walks(seed);
    let uniform = base.without_limits().without_restores().without_core_counts(seed);
    let sharded = uniform.without_events(seed).without_failover(seed).without_colocation(seed);
    let whole = sharded.without_small_steps(seed);
    let profile = whole.without_backups(seed).without_pipelines(seed).with_hashes(chosen);
    let plan = Plan::draw(seed, profile, options.seconds).with_full_disks(chosen);
    let plan = if options.fixed { plan } else { plan.with_changes(profile) };
    let plan = plan.with_sessions(profile).with_leases(profile).with_transactions(profile);
    let plan = plan.with_collections(profile).with_backups(whole);
    let plan = plan.with_pipelines(whole).with_small_steps(sharded).with_colocation(uniform);
    let plan = plan.with_failover(uniform).with_events(uniform).with_core_counts(chosen);
    let plan = plan.with_limits(chosen).with_restores(chosen);
    let plan = plan.with_walks(replicated).with_field_times(chosen).with_sole_replicas(timeless);
    let plan = plan.with_waits(chosen).with_pops(unsplit).with_split(options.profile);
    let mut world = None;
    plant_named(options.bug);
    coracle_engine::testing::tap_events(plan.has_events);
    set_tiny_limits(plan.has_tiny_limits());
    let result = panic::catch_unwind(AssertUnwindSafe(|| {
        let trace = Trace::new(plan.all_nodes(), file);
        let world = world.insert(World::new(plan.clone(), trace)?);
        phases(world)
    }));
    plant_named(None);
    set_tree_limits(None);
    set_step_limits(None);
    set_tiny_limits(false);
    let failure = match result {
        Ok(Ok(())) => None,
        Ok(Err(failure)) => Some(failure),
        Err(_) => {
            let at = world.as_ref().map_or(0, |world: &World| world.now);
            Some(Failure { kind: "panic", text: last_panic(), at })
        }
    };
    let Some(mut world) = world else {
        return Outcome {
            seed,
            plan,
            counters: Counters::default(),
            failure,
            story: String::new(),
            trace_hash: 0,
            simulated: 0,
            took: started.elapsed(),
            history: Vec::new(),
            recovery: None,
            phases: Vec::new(),
        };
    };
    let story = if failure.is_some() { world.trace.story() } else { String::new() };
    // What cannot be written does not change the verdict.
    let _ = world.trace.finish();
    Outcome {
        seed,
        plan,
        counters: world.totals(),
        failure,
        story,
        trace_hash: world.trace.hash(),
        simulated: world.now,
        took: started.elapsed(),
        history: world.history,
        recovery: world.recovery,
        phases: world.phases,
    }
}

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Installs a panic hook that keeps panics for the reports of runs instead of printing them.
pub fn catch_panics() {
    panic::set_hook(Box::new(|info| {
        LAST_PANIC.with_borrow_mut(|last| *last = info.to_string());
    }));
}

fn last_panic() -> String {
    LAST_PANIC.with_borrow_mut(std::mem::take)
}

type Step = Result<(), Failure>;

fn phases(world: &mut World) -> Step {
    world.run_until(world.plan.faulty)?;
    let first = end_phase(world, &Counters::default())?;
    let quorum = leave_in_peace(world);
    prove_progress(world, &quorum)?;
    end_phase(world, &first)?;
    heal_everything(world);
    world.await_last_commands()?;
    world.expect_refusals()?;
    world.settle()?;
    world.wake_sleepers()?;
    world.expect_progress_when_slow()?;
    world.expect_stable_masters()?;
    world.drain_jobs()?;
    world.drain_pops()?;
    world.check_key_events()?;
    world.repeat_everything()?;
    world.read_all_sets()?;
    world.expect_backups()?;
    world.abandon_backup()?;
    world.expect_no_leftovers()?;
    world.fill_disks()?;
    read_everything(world)?;
    read_phantom_key(world)?;
    world.deep_check()?;
    restart_all(world)?;
    world.repeat_everything()?;
    world.read_all_sets()?;
    world.expect_backups()?;
    world.check_transactions()?;
    let (keyspace_ops, clients) =
        (std::mem::take(&mut world.keyspace_ops), world.clients.len() as u64);
    keyspace_ops::spread(keyspace_ops, &mut world.history, clients)
        .map_err(|text| world.failure("answers", text))?;
    check_history(world)?;
    world.restore_volumes()
}

/// Ends a phase. It fails if too little happened, because such a phase shows nothing.
fn end_phase(world: &mut World, before: &Counters) -> Result<Counters, Failure> {
    let now = world.totals();
    let seen = Activity::between(before, &now);
    world.phases.push(seen);
    // The second phase always has a quorum. The first has to show as much as its faults left it
    // time for, and that the plan's faults happened.
    let least = if world.phases.len() == 1 { least_of_first(world) } else { 1 };
    if seen.commits.min(seen.writes).min(seen.reads) < least {
        let text = format!("too little happened, at least {least} of each: {seen:?}");
        return Err(world.failure("idle", text));
    }
    // These faults may never be possible: a silent error needs a write, and an idle core has none;
    // a value must be old, and a checkpoint must exist.
    let perhaps = |fault: &Fault| {
        matches!(
            fault,
            Fault::Misdirect
                | Fault::StaleBlock
                | Fault::OldValue
                | Fault::BadCheckpoint
                | Fault::LostEntry
                | Fault::LostLog
                | Fault::LostCheckpoints
                | Fault::Destroy
        )
    };
    if !world.plan.faults.iter().all(perhaps) && now.faults.is_empty() {
        return Err(world.failure("idle", "no fault of the plan has happened".to_owned()));
    }
    Ok(now)
}

/// Commits, writes and reads that the first phase must show: one of each for every two clients
/// and second in which all groups had a quorum at a stretch, the time of an election apart. Runs
/// show five times that at least.
const fn least_of_first(world: &World) -> u64 {
    // Clients may still wait for answers of processes that are gone.
    let settling = ELECTION_TIMEOUT_MAX + world.plan.load.timeout;
    let quorum_uptime = world.quorum_uptime.longest().saturating_sub(settling);
    quorum_uptime * world.plan.load.clients as u64 / (4 * SECOND)
}

/// Chooses a quorum without damage and ends all faults inside it.
fn leave_in_peace(world: &mut World) -> Vec<usize> {
    world.faulty = false;
    let belongs =
        |&node: &usize| world.nodes[node].service != Service::Unlisted && !world.is_removed(node);
    let mut whole: Vec<usize> = (0..world.nodes.len()).filter(belongs).collect();
    let nodes = whole.len();
    whole.retain(|&node| {
        world.is_in_service(node) && !world.nodes[node].damaged && !world.is_recalling(node)
    });
    whole.sort_by_key(|_| world.rng.next());
    whole.sort_by_key(|node| !world.keepers.contains(node));
    // Any two nodes may be the majority of a group of three, and a smaller group needs all. So does
    // one with a diverged replica, which cannot help another one to catch up.
    let needs_all = world.operators.has_shrunk || world.phantom_key.is_some();
    whole.truncate(nodes - usize::from(!needs_all));
    whole.sort_unstable();
    world.net.spared = whole.iter().copied().collect();
    // No fault begins any more, one that was armed included.
    for storage in world.hosts.iter_mut().filter_map(|host| host.storage.as_mut()) {
        storage.end_silent_errors();
    }
    for &node in &whole {
        end_faults(world, node);
    }
    for (from, to) in world.net.cuts() {
        if whole.contains(&from) && whole.contains(&to) {
            world.heal(from, to);
        }
    }
    world.end_silence(&whole);
    world.open_hosts = whole.iter().flat_map(|&node| world.hosts_of(node)).collect();
    let detail = format!("{:?}", whole.iter().map(|node| node + 1).collect::<Vec<_>>());
    world.trace.cluster(world.now, "LeftInPeace", detail);
    whole
}

/// Ends all faults of one node.
fn end_faults(world: &mut World, node: usize) {
    world.set_full(node, false);
    world.set_unreadable(node, false);
    world.release_disk(node);
    world.net.set_slow(node, 0);
    let state = &mut world.nodes[node];
    state.slowness = 1;
    (state.crash_loops, state.death) = (0, None);
    if state.paused_until > world.now {
        state.paused_until = world.now;
    }
    for host in world.hosts_of(node) {
        let state = &mut world.hosts[host];
        state.disk_slowness = 1;
        state.write_fails = false;
        if state.core.is_some() {
            state.turn_planned = false;
            world.wake(host);
        }
    }
    if !world.nodes[node].up {
        world.plan_start(node, 100 * MS);
    }
}

/// A key that belongs to a group.
fn key_of(world: &World, group: GroupId) -> Vec<u8> {
    let key = |number: u64| format!("probe{number}").into_bytes();
    let here = |key: &Vec<u8>| world.map.group_of_slot(SlotId::of_key(key)) == group;
    (0..).map(key).find(here).expect("every group has slots")
}

/// Every group must serve a write and a read through the quorum.
fn prove_progress(world: &mut World, quorum: &[usize]) -> Step {
    let begin = world.now;
    // Elections take a time that is bounded, once for all groups. A leader outside the quorum may
    // stay, behind bad links, and then each command takes several attempts.
    let mut served_at = begin;
    let groups: Vec<GroupId> = (0..world.plan.groups).map(GroupId::new).collect();
    let hosts: Vec<usize> = quorum.iter().flat_map(|&node| world.hosts_of(node)).collect();
    let mut left: Vec<(GroupId, bool)> =
        groups.iter().flat_map(|&group| [(group, true), (group, false)]).collect();
    let prober = world.clients.len();
    let client = Client::new(prober as u64, hosts[0], &mut world.rng);
    world.clients.push(client);
    while let Some(&(group, write)) = left.first() {
        if world.now > served_at + world.plan.recovery_max {
            let text = format!(
                "{} s after the faults around nodes {:?} ended, group {group} serves no {}{}",
                (world.now - begin) / SECOND,
                quorum.iter().map(|node| node + 1).collect::<Vec<_>>(),
                if write { "write" } else { "read" },
                world.status(group),
            );
            return Err(world.failure("progress", text));
        }
        let key = key_of(world, group);
        let kind = if write { OpKind::Set(b"probe".as_slice().into()) } else { OpKind::Get };
        if ask(world, prober, vec![op(&key, kind)])? {
            left.remove(0);
            served_at = world.now;
        }
    }
    world.recovery = Some(world.now - begin);
    // The other clients go on for a while, so that more than probes is seen.
    let end = world.now + 2 * SECOND / world.plan.haste.pow(2);
    world.run_until(end)
}

/// Sends commands and waits until they are answered or given up. Returns whether all were done.
fn ask(world: &mut World, prober: usize, calls: Vec<Call>) -> Result<bool, Failure> {
    // In turn, not by chance: a node that is cut off from a leader outside the quorum does not
    // serve, and may come up many times in a row.
    let open = &world.open_hosts;
    let at = open.iter().position(|&host| host == world.clients[prober].host);
    let next = open[at.map_or(0, |at| (at + 1) % open.len())];
    world.reconnect(prober, Some(next));
    world.probed = false;
    world.clients[prober].probing = true;
    world.client_send(prober, calls);
    while !world.clients[prober].open.is_empty() {
        world.run_until(world.now + MS)?;
    }
    if !world.probed {
        world.run_until(world.now + 20 * MS)?;
    }
    Ok(world.probed)
}

/// Ends all faults, everywhere.
fn heal_everything(world: &mut World) {
    for node in 0..world.nodes.len() {
        end_faults(world, node);
    }
    for (from, to) in world.net.cuts() {
        world.heal(from, to);
    }
    world.net.corrupting = false;
    world.net.spared = (0..world.nodes.len()).collect();
    world.open_hosts =
        world.nodes_in_service().into_iter().flat_map(|node| world.hosts_of(node)).collect();
    world.clients_run = false;
    world.upgrade();
    world.trace.cluster(world.now, "Healed", String::new());
}

/// Reads every key a last time: a lost acknowledged write shows here.
fn read_everything(world: &mut World) -> Step {
    let prober = world.clients.len() - 1;
    // Also those that a pipeline alone has ever used.
    let keys: BTreeSet<Bytes> = world.history.iter().map(|op| Arc::clone(&op.key)).collect();
    let keys: Vec<Bytes> = keys.into_iter().collect();
    read_all(world, prober, &keys)?;
    let damaged = world.nodes.iter().any(|node| node.damaged);
    let repaired = |fault: &Fault| matches!(fault, Fault::OldValue | Fault::LostEntry);
    if !damaged && !world.plan.faults.iter().any(repaired) {
        return Ok(());
    }
    // What was damaged at one replica must be whole there again.
    world.clients[prober].stays_with_replica = true;
    let nodes: Vec<usize> = (0..world.nodes.len()).filter(|&node| world.is_whole(node)).collect();
    for node in nodes {
        world.open_hosts = world.hosts_of(node).collect();
        match read_all(world, prober, &keys) {
            // The policy can still replace a node whose links are slow to return.
            Err(failure) if failure.kind == "progress" && world.is_removed(node) => {
                let nodes = world.nodes_in_service().into_iter();
                world.open_hosts = nodes.flat_map(|node| world.hosts_of(node)).collect();
            }
            result => result?,
        }
    }
    Ok(())
}

/// Checks that a replica that is known to have diverged does not serve the phantom key.
fn read_phantom_key(world: &mut World) -> Step {
    let Some(node) = world.lone_holder()? else { return Ok(()) };
    // Nor after a restart.
    if world.rng.chance(0.5) && world.may_crash(node) {
        world.crash(node, Crash::Process);
        world.start_node(node)?;
    }
    let prober = world.clients.len() - 1;
    world.clients[prober].stays_with_replica = true;
    world.open_hosts = world.hosts_of(node).collect();
    // Nobody has ever written it, as the history knows.
    read_all(world, prober, &[Bytes::from(phantom_key::KEY)])
}

/// Repairs diverged replicas as the manual tells operators to.
pub(crate) fn overwrite_phantom_key(world: &mut World) -> Step {
    let write = op(phantom_key::KEY, OpKind::Set(b"repaired".as_slice().into()));
    let prober = world.clients.len() - 1;
    ask(world, prober, vec![write])?;
    world.run_until(world.now + SECOND)
}

/// Restarts all nodes after a power loss: data that was not durable is missed only at a start.
fn restart_all(world: &mut World) -> Step {
    for node in 0..world.nodes.len() {
        if world.is_whole(node) && world.may_crash(node) {
            world.crash(node, Crash::Power);
            world.start_node(node)?;
        }
    }
    Ok(())
}

/// Reads keys until all are answered.
fn read_all(world: &mut World, prober: usize, keys: &[Bytes]) -> Step {
    for some in keys.chunks(LAST_LOOK) {
        let mut tries = 0;
        while !ask(world, prober, some.iter().map(|key| op(key, OpKind::Get)).collect())? {
            tries += 1;
            if tries > 100 {
                let first = String::from_utf8_lossy(&some[0]).into_owned();
                let text =
                    format!("a healthy cluster does not answer GET {first} and what follows");
                return Err(world.failure("progress", text));
            }
        }
    }
    Ok(())
}

fn check_history(world: &World) -> Step {
    match checker::check_within(&world.history, CHECK) {
        Ok(_) => Ok(()),
        Err(why @ checker::Failure::NotLinearizable(_)) => {
            Err(world.failure("linearizability", why.to_string()))
        }
        Err(why @ checker::Failure::Undecided(_)) => {
            Err(world.failure("undecided", why.to_string()))
        }
    }
}
