//! Prefetches keys into the CPU cache before commands need them.
//!
//! A lookup is a chain of dependent memory reads, most of which miss the cache. The chains of
//! different keys are independent: taken step by step for many keys, their misses overlap.

use std::hint::black_box;

use smallvec::SmallVec;

use crate::Database;
use crate::command::Command;
use crate::store::Store;
use crate::store::bucket::Bucket;
use crate::store::table::SlotTable;

/// Keys that are prefetched at once: they must still be in the cache when they are needed.
pub(crate) const PREFETCHED_KEYS: usize = 32;

/// What one step has found, for the next one.
type Found<T> = SmallVec<[T; PREFETCHED_KEYS]>;

/// Prefetches the keys and sessions that commands will touch in their stores.
pub(crate) fn prefetch<'a>(next: impl Iterator<Item = (&'a Store, &'a Command)>) {
    let mut commands = Found::new();
    next.for_each(|command| {
        commands.push(command);
        if commands.len() == PREFETCHED_KEYS {
            look(&commands);
            commands.clear();
        }
    });
    // A single lookup has no others to overlap with.
    if commands.len() > 1 {
        look(&commands);
    }
}

/// Each step reads what the one before has found, and does little else, so that many reads are
/// under way at once.
fn look(commands: &[(&Store, &Command)]) {
    for (_, command) in commands {
        black_box(command.payload().bytes().first());
    }
    let mut keys = Found::new();
    keys.extend(commands.iter().filter_map(|(store, command)| {
        let view = command.view();
        Some((store.bucket(view.slot)?, view.slot, view.first_key()?))
    }));
    for (bucket, ..) in &keys {
        bucket.touch();
    }
    for (bucket, slot, key) in &keys {
        black_box(bucket.slot(Database::of_key(key), *slot).map(SlotTable::is_empty));
    }
    if commands.iter().any(|(_, command)| command.has_tag()) {
        look_for_sessions(commands);
    }
    let mut probes = Found::new();
    probes.extend(keys.iter().filter_map(|(bucket, slot, key)| bucket.probe(*slot, key)));
    for probe in &probes {
        black_box(probe.table.len());
    }
    let mut items = Found::new();
    items.extend(
        probes.iter().filter_map(|probe| Some(&**probe.table.iter_hash(probe.hash).next()?)),
    );
    for item in &items {
        black_box((item.key.bytes().first(), item.version, item.checksum));
    }
}

fn look_for_sessions(commands: &[(&Store, &Command)]) {
    let tagged = commands.iter().filter(|(_, command)| command.has_tag());
    let clients: Found<_> = tagged
        .filter_map(|(store, command)| {
            let id = command.view().tag().map(|(tag, _)| tag.client);
            store.bucket(command.slot()).map(Bucket::sessions).zip(id)
        })
        .collect();
    for (sessions, _) in &clients {
        black_box((sessions.len(), sessions.bytes()));
    }
    let found: Found<_> =
        clients.iter().filter_map(|(sessions, client)| sessions.probe(*client)).collect();
    for session in found {
        black_box(*session);
    }
}
