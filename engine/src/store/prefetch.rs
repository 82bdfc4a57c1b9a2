//! Looks for keys before they are needed.
//!
//! A command finds its key by a chain of reads of memory that is rarely in a near cache, each of
//! which needs the one before. Chains of different keys need not wait for each other: step by step
//! for many keys, most of that time is spent once.

use std::hint::black_box;

use crate::SlotId;
use crate::command::Command;
use crate::store::Store;
use crate::store::bucket::Bucket;
use crate::store::item::Item;
use crate::store::table::{Probe, SlotTable};

/// Keys that are looked for at once: what they touch must still be near when they are needed.
pub(crate) const PREFETCHED_KEYS: usize = 32;

/// Brings near what commands will touch in their stores.
pub(crate) fn prefetch<'a>(next: impl Iterator<Item = (&'a Store, &'a Command)>) {
    let mut next = next.peekable();
    while next.peek().is_some() {
        let mut commands = [None; PREFETCHED_KEYS];
        for (command, next) in commands.iter_mut().zip(&mut next) {
            *command = Some(next);
        }
        // A single lookup has no others to overlap with.
        if commands[1].is_none() {
            return;
        }
        look(&commands);
    }
}

/// Each step reads what the one before has found, and does little else, so that many reads are
/// under way at once.
fn look(commands: &[Option<(&Store, &Command)>; PREFETCHED_KEYS]) {
    for (_, command) in commands.iter().flatten() {
        black_box(command.payload().bytes().first());
    }
    let mut keys: [Option<(&Bucket, SlotId, &[u8])>; PREFETCHED_KEYS] = [None; PREFETCHED_KEYS];
    for (key, command) in keys.iter_mut().zip(commands) {
        *key = command.and_then(|(store, command)| {
            let view = command.view();
            Some((store.bucket(view.slot)?, view.slot, view.first_key()?))
        });
    }
    for (bucket, ..) in keys.iter().flatten() {
        bucket.touch();
    }
    for (bucket, slot, _) in keys.iter().flatten() {
        black_box(bucket.slot(*slot).map(SlotTable::is_empty));
    }
    look_for_sessions(commands);
    let mut probes: [Option<Probe<'_>>; PREFETCHED_KEYS] = [None; PREFETCHED_KEYS];
    for (probe, key) in probes.iter_mut().zip(&keys) {
        *probe = key.and_then(|(bucket, slot, key)| bucket.probe(slot, key));
    }
    for probe in probes.iter().flatten() {
        black_box(probe.table.len());
    }
    let mut items: [Option<&Item>; PREFETCHED_KEYS] = [None; PREFETCHED_KEYS];
    for (item, probe) in items.iter_mut().zip(&probes) {
        let found = probe.and_then(|probe| probe.table.iter_hash(probe.hash).next());
        *item = found.map(|item| &**item);
    }
    for item in items.iter().flatten() {
        black_box((item.key.bytes().first(), item.version, item.sum));
    }
}

fn look_for_sessions(commands: &[Option<(&Store, &Command)>; PREFETCHED_KEYS]) {
    let mut tagged = commands.iter().flatten().filter(|(_, command)| command.has_tag()).peekable();
    if tagged.peek().is_none() {
        return;
    }
    let mut clients = [None; PREFETCHED_KEYS];
    for (client, (store, command)) in clients.iter_mut().zip(tagged) {
        let id = command.view().tag().map(|(tag, _)| tag.client);
        *client = store.bucket(command.slot()).map(Bucket::sessions).zip(id);
    }
    for (sessions, _) in clients.iter().flatten() {
        black_box((sessions.len(), sessions.bytes()));
    }
    let found = clients.map(|it| it.and_then(|(sessions, client)| sessions.probe(client)));
    for session in found.into_iter().flatten() {
        black_box(*session);
    }
}
