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
use crate::store::item::{Item, SMALL_VALUE_BYTES};
use crate::store::pair::ValueRef;
use crate::store::table::SlotTable;
use crate::{Database, SlotId};

const CACHE_LINE_BYTES: usize = 64;

/// Keys that are prefetched at once: they must still be in the cache when they are needed.
pub(crate) const PREFETCHED_KEYS: usize = 32;

/// What one step has found, for the next one.
type Found<T> = SmallVec<[T; PREFETCHED_KEYS]>;

/// Prefetches the keys and sessions that commands will touch in their stores.
#[derive(Default)]
pub(crate) struct Prefetch<'a>(Found<(&'a Store, &'a Command)>);

impl<'a> Prefetch<'a> {
    #[inline]
    pub(crate) fn add(&mut self, store: &'a Store, command: &'a Command) {
        self.0.push((store, command));
        if self.0.len() == PREFETCHED_KEYS {
            look(&self.0);
            self.0.clear();
        }
    }

    #[inline]
    pub(crate) fn finish(&mut self) {
        // A single lookup has no others to overlap with.
        if self.0.len() > 1 || self.0.first().is_some_and(|(_, it)| it.op() == Op::Apply) {
            look(&self.0);
        }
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
    if !keys.is_empty() {
        look_for_items(&keys);
    }
    if has_tags {
        look_for_sessions(commands);
    }
    if has_steps {
        look_for_transactions(commands);
    }
}

fn look_for_items(keys: &[(&Bucket, SlotId, &[u8])]) {
    let mut tables = [None; PREFETCHED_KEYS];
    for (table, (bucket, slot, key)) in tables.iter_mut().zip(keys) {
        *table = bucket.slot(Database::of_key(key), *slot);
        black_box(table.map(SlotTable::is_empty));
    }
    let mut items = [None; PREFETCHED_KEYS];
    for ((item, table), (bucket, _, key)) in items.iter_mut().zip(&tables).zip(keys) {
        *item = table.and_then(|it| it.table(key).iter_hash(bucket.hasher.hash_one(key)).next());
    }
    let items = items[..keys.len()].iter().flatten();
    items.clone().for_each(|&item| prefetch_value::<Item>(&**item));
    for item in items {
        if let ValueRef::Memory(bytes) = item.value() {
            prefetch_line(bytes.as_ptr());
            prefetch_line(bytes.as_ptr().wrapping_add(bytes.len().min(SMALL_VALUE_BYTES)));
        }
    }
}

/// An outcome changes the keys of its prepare, which the store has.
fn look_for_transactions(commands: &[(&Store, &Command)]) {
    let mut prepares = Found::new();
    for &(store, command) in commands {
        if command.op() == Op::Apply {
            prepares.push((store, command));
        } else if command.op() == Op::Finish
            && let Some(txn_id) = command.view().txn_id()
        {
            for prepare in store.prepares(txn_id) {
                prefetch_line(prepare.command.payload().bytes().as_ptr());
                prepares.push((store, &prepare.command));
            }
        }
    }
    let mut keys = Found::new();
    for (store, command) in prepares {
        // A condition was looked up when its entry was admitted.
        for part in
            command.view().parts().filter(|it| !matches!(it.op, Op::Receipt | Op::Unchanged))
        {
            if let Some(bucket) = store.bucket(part.slot) {
                keys.push((bucket, part.slot, part.key()));
            }
            if keys.len() == PREFETCHED_KEYS {
                look_for_items(&keys);
                keys.clear();
            }
        }
    }
    if keys.len() > 1 {
        look_for_items(&keys);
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
