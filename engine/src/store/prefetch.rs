//! Prefetches keys into the CPU cache before commands need them.
//!
//! A lookup is a chain of dependent memory reads, most of which miss the cache. The chains of
//! different keys are independent: taken step by step for many keys, their misses overlap.

use std::hint::black_box;

use smallvec::SmallVec;

use crate::command::encoding::Op;
use crate::command::{Access, Command};
use crate::store::Store;
use crate::store::bucket::Bucket;
use crate::store::item::SMALL_VALUE_BYTES;
use crate::store::pair::ValueRef;
use crate::store::table::SlotTable;
use crate::{Database, SlotId};

const CACHE_LINE_BYTES: usize = 64;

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

/// Prefetches keys, which are to be read soon.
pub(crate) fn prefetch_keys<'a>(mut keys: impl Iterator<Item = (&'a Bucket, SlotId, &'a [u8])>) {
    loop {
        let some: Found<_> = keys.by_ref().take(PREFETCHED_KEYS).collect();
        if some.len() > 1 {
            look_for_items(&some);
        }
        if some.len() < PREFETCHED_KEYS {
            return;
        }
    }
}

/// Each step reads what the one before has found, and does little else, so that many reads are
/// under way at once.
fn look(commands: &[(&Store, &Command)]) {
    for (_, command) in commands {
        black_box(command.payload().bytes().first());
    }
    let mut keys = Found::new();
    let (mut has_tags, mut has_steps) = (false, false);
    for (store, command) in commands {
        let view = command.view();
        if view.op.is_two_phase() {
            has_steps = true;
        } else if let Some((bucket, key)) = store.bucket(view.slot).zip(view.first_key()) {
            if command.access() == Access::Write {
                bucket.prefetch_sums(view.has_forward_tag());
            }
            has_tags |= command.has_tag();
            keys.push((bucket, view.slot, key));
        }
    }
    look_for_items(&keys);
    if has_tags {
        look_for_sessions(commands);
    }
    if has_steps {
        look_for_transactions(commands);
    }
}

fn look_for_items(keys: &[(&Bucket, SlotId, &[u8])]) {
    for (bucket, slot, key) in keys {
        black_box(bucket.slot(Database::of_key(key), *slot).map(SlotTable::is_empty));
    }
    let mut probes = Found::new();
    probes.extend(keys.iter().filter_map(|(bucket, slot, key)| bucket.probe(*slot, key)));
    let mut items = Found::new();
    items.extend(
        probes.iter().filter_map(|probe| Some(&**probe.table.iter_hash(probe.hash).next()?)),
    );
    items.iter().for_each(|&item| prefetch_value(item));
    for item in &items {
        if let ValueRef::Memory(bytes) = item.value() {
            prefetch_line(bytes.as_ptr());
            prefetch_line(bytes.as_ptr().wrapping_add(bytes.len().min(SMALL_VALUE_BYTES)));
        }
    }
}

/// An outcome changes the keys of its prepare, which the store has.
fn look_for_transactions(commands: &[(&Store, &Command)]) {
    let prepares = commands.iter().flat_map(|&(store, command)| {
        let view = command.view();
        let finished = view.txn_id().filter(|_| view.op == Op::Finish);
        let kept = finished.into_iter().flat_map(|txn_id| {
            let buckets = store.buckets().iter();
            buckets.filter_map(move |it| it.transactions().prepared().get(&txn_id))
        });
        let own = (view.op == Op::Apply).then_some(command);
        kept.map(|it| &it.command).chain(own).map(move |command| (store, command))
    });
    let prepares: Found<_> = prepares.collect();
    for (_, command) in &prepares {
        prefetch_line(command.payload().bytes().as_ptr());
    }
    prefetch_keys(prepares.iter().flat_map(|&(store, command)| {
        let parts = command.view().parts().filter(|part| part.op != Op::Receipt);
        parts.filter_map(|part| Some((store.bucket(part.slot)?, part.slot, part.key())))
    }));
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

/// Asks the CPU to load all of a value, without waiting for it.
pub(crate) fn prefetch_value<T>(value: *const T) {
    let start = value.cast::<u8>();
    for line in 0..size_of::<T>().div_ceil(CACHE_LINE_BYTES) {
        prefetch_line(start.wrapping_add(line * CACHE_LINE_BYTES));
    }
    prefetch_line(start.wrapping_add(size_of::<T>() - 1));
}

/// As [`prefetch_value`], for one cache line. Any address will do.
pub(crate) fn prefetch_line(address: *const u8) {
    branches::prefetch_read_data::<_, 0>(address);
}
