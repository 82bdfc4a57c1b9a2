//! Crash recovery of a core: loads its checkpoints, then replays its write-ahead log.
//!
//! Damage is logged here with its file, its offset and its consequences. Groups that lost only
//! contents of entries fetch them later; other damaged groups are rebuilt from other replicas. Not
//! here: what the bytes mean (`wal`, `engine`).

use std::path::Path;
use std::time::Instant;

use coracle_driver::RecoveryVisitor;
use coracle_engine::{ClusterMap, Core, CoreAddr, CoreConfig, Recovery};
use coracle_net::rollback::{Records, Timeline};
use coracle_setup::data_dir::{Starts, TimelinesFile};
use coracle_setup::fatal::{Exit, Fatal};
use coracle_wal::{CheckpointReport, Identity, OpenError, Options, RealDisk, RecoveryReport, Wal};

use crate::shared::Shared;
use crate::storage::Newest;

/// Log writes in flight per core: four instead of two gave 6 % more writes/s at saturation.
const WRITES_IN_FLIGHT: usize = 4;
/// A batch takes at most this fraction of a core's memory, because the log keeps a buffer of that
/// size for each write in flight.
const BATCH_PART: u64 = 64;
/// The segments of a nearly empty log. They take the largest command.
const SHORT_SEGMENT_BYTES: u64 = 16 << 20;
/// Memory of a record header that recovery caches.
const HEADER_BYTES: usize = 64;
/// The end of the log whose entries stay in memory, if the core has room for it.
const TAIL_BYTES_MAX: u64 = 32 << 20;

/// Reads the files of a core. Returns the core, its log, its newest checkpoint, and its timelines.
/// On a disk that replaces a lost one, groups without any data are rebuilt from other replicas.
pub(super) fn recover(
    shared: &Shared,
    map: &ClusterMap,
    me: CoreAddr,
    dir: &Path,
    starts: &Starts,
    timelines: &TimelinesFile,
) -> Result<(Core, Wal<RealDisk>, Option<Newest>, Records), Fatal> {
    let config = &shared.config;
    let disk = match RealDisk::open(dir, config.tries_direct_io()) {
        Err(OpenError::DirectRefused { filesystem, .. }) if !config.requires_direct_io() => {
            let core = me.core.0;
            tracing::info!(target: "wal", core, filesystem, "no O_DIRECT: using the page cache");
            RealDisk::open(dir, false)?
        }
        opened => opened?,
    };
    let identity =
        Identity { cluster: shared.cluster_id, node: me.node, core: u32::from(me.core.0) };
    let segment_bytes = config.values().wal_segment_size.0;
    let usual = Options { identity, segment_bytes, ..Options::default() };
    // The controller comes on top, and every shard may move here.
    let groups_max = usual.groups_max.max(map.clone().grouped(false).groups_for(me).count());
    let replay_bytes = config.replay_per_core_bytes();
    let recovery_headers_max = usual.recovery_headers_max.min(replay_bytes as usize / HEADER_BYTES);
    let batch_bytes = config.memory_per_core_bytes() / BATCH_PART;
    let batch_bytes_max = usual.batch_bytes_max.min(batch_bytes as usize);
    let options = Options {
        batch_bytes_max,
        inflight_max: WRITES_IN_FLIGHT,
        groups_max,
        recovery_headers_max,
        ..usual
    };
    let mut recovery = Recovery::new(map.clone(), me)
        .with_seed(seed())
        .on_replacement(starts.is_replacement())
        .with_tail_of(replay_bytes.min(TAIL_BYTES_MAX));
    let began = Instant::now();
    let newest = read_checkpoints(shared, &disk, identity, me, &mut recovery)?;
    let log_began = Instant::now();
    let visitor = &mut RecoveryVisitor(&mut recovery);
    let (mut wal, report) = coracle_wal::recover(disk, options, visitor)?;
    if config.values().wal_min_size.0 == 0 {
        wal.start_small(SHORT_SEGMENT_BYTES);
    }
    log_recovery(me, &report, seconds(log_began));
    if !report.is_clean() || !report.values_damaged.is_empty() {
        shared.publish_damage();
    }
    starts.check_log(report.records)?;
    complete(map, me, &report, &mut recovery);
    // Replicas that know of their loss break no promise, so peers need not refuse them.
    let end = if recovery.distrust_short_log() { Timeline::OPEN } else { wal.found_end().get() };
    refuse_damage(map, me, &recovery, &report)?;
    let records = record_end(starts, end, timelines)?;
    let write_bytes_max = wal.options().payload_bytes_max();
    let core = Core::new(CoreConfig { write_bytes_max, ..core_config(shared, map, me) }, recovery);
    tracing::info!(
        target: "wal",
        core = me.core.0,
        keys = core.keys_hosted(),
        seconds = seconds(began),
        "recovered from checkpoint and log"
    );
    let recalling = core.stats().recalling;
    if recalling > 0 {
        tracing::warn!(
            target: "raft", core = me.core.0, groups = recalling,
            "replicas are built anew from their groups, and do not vote yet"
        );
    }
    Ok((core, wal, newest, records))
}

/// Records where the log ended before this start.
fn record_end(starts: &Starts, end: u64, file: &TimelinesFile) -> Result<Records, Fatal> {
    let mut records = file.read()?;
    if let Some(before) = starts.before() {
        records.end_starts(before, end);
    }
    match file.write(&records) {
        // An older version has reserved no space for the file.
        Err(error) if error.is_full_disk => {
            tracing::warn!(target: "node", %error, "the end of the last start is not recorded yet");
        }
        written => written?,
    }
    Ok(records)
}

/// What a core would recover if the node were started now. Changes nothing.
pub fn rehearse(
    map: &ClusterMap,
    me: CoreAddr,
    disk: &RealDisk,
    identity: Identity,
) -> Result<Recovery, Fatal> {
    let mut recovery = Recovery::new(map.clone(), me).with_tail_of(0);
    coracle_wal::read_checkpoints(disk, identity, &mut |section| {
        recovery.section(section.checkpoint, section.bytes, section.release_pages);
    })?;
    let visitor = &mut RecoveryVisitor(&mut recovery);
    let report = coracle_wal::inspect(disk, Some(identity), visitor)?;
    complete(map, me, &report, &mut recovery);
    Ok(recovery)
}

/// Gives the recovery the findings about the log as a whole.
fn complete(map: &ClusterMap, me: CoreAddr, report: &RecoveryReport, recovery: &mut Recovery) {
    recovery.log_ends_in(report.newest_segment);
    for group in map.clone().grouped(false).groups_for(me) {
        if report.is_damaged(group) {
            recovery.mark_damaged(group, "its part of the log is damaged");
        }
    }
}

/// Gives all readable sections to the recovery, those of the newest file first. Returns the newest
/// file.
fn read_checkpoints(
    shared: &Shared,
    disk: &RealDisk,
    identity: Identity,
    me: CoreAddr,
    recovery: &mut Recovery,
) -> Result<Option<Newest>, Fatal> {
    let began = Instant::now();
    let (checkpoints, report) = coracle_wal::read_checkpoints(disk, identity, &mut |section| {
        recovery.section(section.checkpoint, section.bytes, section.release_pages);
    })?;
    let CheckpointReport { newest_number, damaged_files, damaged_sections } = report;
    if !damaged_files.is_empty() || !damaged_sections.is_empty() {
        shared.publish_damage();
    }
    for damaged in damaged_files {
        tracing::warn!(target: "wal", core = me.core.0, "checkpoint not used: {damaged}");
    }
    for damaged in damaged_sections {
        tracing::warn!(target: "wal", core = me.core.0, "part of a checkpoint not used: {damaged}");
    }
    recovery.taken_numbers(newest_number);
    let newest = checkpoints.first();
    tracing::info!(
        target: "wal",
        core = me.core.0,
        checkpoint = newest.map_or(0, |newest| newest.number),
        bytes = newest.map_or(0, |newest| newest.section_bytes),
        bytes_read = checkpoints.iter().map(|checkpoint| checkpoint.file_bytes).sum::<u64>(),
        seconds = seconds(began),
        "checkpoints read"
    );
    Ok(newest.map(|newest| Newest { number: newest.number, bytes: newest.section_bytes }))
}

/// The settings of the engine of a core.
fn core_config(shared: &Shared, map: &ClusterMap, me: CoreAddr) -> CoreConfig {
    let (config, defaults) = (&shared.config, CoreConfig::new(me, map.clone()));
    let values = config.values();
    let ticks = |seconds: u32| u64::from(seconds) * 1000 / u64::from(values.raft_tick_ms);
    CoreConfig {
        // A command must outlast two elections, each of which may take twice the timeout.
        forward_timeout_ticks: defaults.forward_timeout_ticks.max(5 * values.raft_election_ticks),
        election_timeout_ticks: values.raft_election_ticks,
        heartbeat_ticks: values.raft_heartbeat_ticks,
        founds_alone: config.founds_alone(),
        has_leases: values.raft_lease_reads,
        check_interval_ticks: ticks(values.raft_check_interval),
        scrub_interval_ticks: ticks(values.wal_scrub_interval),
        inflight_bytes_max: config.inflight_per_core_bytes(),
        value_cache_bytes_max: usize::try_from(config.value_cache_per_core_bytes())
            .unwrap_or(usize::MAX),
        segment_bytes: values.wal_segment_size.0,
        seed: seed(),
        ..defaults
    }
}

/// Randomness for election timeouts and hash seeds, from the operating system.
fn seed() -> u64 {
    use std::hash::{BuildHasher as _, RandomState};
    RandomState::new().hash_one(std::process::id())
}

/// Seconds since `began`, in whole milliseconds.
fn seconds(began: Instant) -> f64 {
    (began.elapsed().as_secs_f64() * 1e3).round() / 1e3
}

/// Logs which groups are rebuilt. Without other replicas the node cannot start with damage.
fn refuse_damage(
    map: &ClusterMap,
    me: CoreAddr,
    recovery: &Recovery,
    report: &RecoveryReport,
) -> Result<(), Fatal> {
    let mut damaged = recovery.damaged();
    for (group, why) in &damaged {
        // With two replicas, both are needed for a majority.
        let then = match map.replicas(*group).count() {
            0..=2 => {
                "this replica takes no part: it needs two others that remember; `coracle backup \
                 create --from-data` gets the data out"
            }
            _ => "this replica is built anew from the others",
        };
        tracing::error!(target: "wal", core = me.core.0, %group, why, "{then}");
    }
    damaged.extend(report.lost_entries.keys().map(|&group| (group, String::new())));
    if damaged.is_empty() || map.nodes().len() > 1 {
        return Ok(());
    }
    Err(Fatal::new(
        Exit::DataDamaged,
        "the log is damaged, and no other replica has its content",
        format!("groups affected: {}; see the log lines for files and offsets", damaged.len()),
        "restore a backup; `coracle backup create TARGET --from-data DIR --allow-missing` makes \
         one of what is left",
    ))
}

fn log_recovery(me: CoreAddr, report: &RecoveryReport, seconds: f64) {
    let RecoveryReport { segments, value_segments, batches, records, bytes, bytes_read, .. } =
        *report;
    tracing::info!(
        target: "wal",
        core = me.core.0,
        segments,
        value_segments,
        batches,
        records,
        bytes,
        bytes_read,
        healed = report.healed,
        unreadable_blocks = report.unreadable_blocks,
        restored_batches = report.restored,
        restored_headers = report.headers_restored,
        seconds,
        "log read"
    );
    if let Some(torn) = &report.torn {
        tracing::info!(target: "wal", core = me.core.0, "{torn}");
    }
    for damage in &report.unattributed {
        tracing::warn!(target: "wal", core = me.core.0, "damaged, of unknown groups: {damage}");
    }
    for damage in &report.values_damaged {
        tracing::warn!(target: "wal", core = me.core.0, "values lost: {damage}");
    }
    for (group, damages) in &report.damaged {
        for damage in damages {
            tracing::error!(target: "wal", core = me.core.0, %group, "damaged: {damage}");
        }
    }
    for (group, lost) in &report.lost_entries {
        let Some(first) = lost.first() else { continue };
        tracing::warn!(
            target: "wal",
            core = me.core.0,
            %group,
            entries = lost.len(),
            first_index = first.position.index.get(),
            first_term = first.position.term.get(),
            "contents of entries are lost: {}",
            first.damage
        );
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, BuildHasherDefault};
    use std::process::Command;

    /// The engine's tables of script passes use this hasher. The test runs itself to see another
    /// process.
    #[test]
    fn the_default_hasher_has_other_seeds_in_each_process() {
        const VARIABLE: &str = "HASH_OF_PARENT";
        let hash = BuildHasherDefault::<ahash::AHasher>::default().hash_one("key").to_string();
        if let Ok(of_parent) = std::env::var(VARIABLE) {
            return assert_ne!(hash, of_parent);
        }
        let mut again = Command::new(std::env::current_exe().expect("it runs"));
        let output = again.arg("the_default_hasher_has").env(VARIABLE, hash).output().expect("run");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(" 1 passed"), "{text}");
    }
}
