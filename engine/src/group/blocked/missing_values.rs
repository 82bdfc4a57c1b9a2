//! Missing values: a replica applies commands without bytes that it cannot read, and fills them in
//! later.
//!
//! A command that changes a value needs its old bytes. If they cannot be read, the bucket waits,
//! and other replicas are asked. By then those have mostly applied the command, and have its result
//! or that of a later one, not the old bytes. Then the bucket goes on without them: the commands up
//! to that later version change length, version and checksum of the value as everywhere, and its
//! bytes are put in when the version is reached that they belong to.
//!
//! That is right only for commands whose effect follows from the length. Before any other, the
//! bucket waits until the bytes are there, or until a snapshot from the leader replaces it.
//!
//! Nobody sees such a value: it is read from no replica, and its bucket is in no checkpoint and no
//! snapshot. A process that ends meanwhile begins again with the old bytes, and asks again.

use coracle_raft::{LogIndex, LogLocation};

use crate::command::Command;
use crate::planted::{Bug, planted};
use crate::store::{DropQueue, Store, Value};
use crate::values::located::{Located, Wanted};

/// Values of one group that may be unknown at once when another bucket comes to lack one.
pub(crate) const MISSING_MAX: usize = 16;

/// A value whose bytes are unknown.
#[derive(Debug)]
pub(crate) struct MissingValue {
    /// Index of the bucket in its store.
    pub(crate) bucket: usize,
    pub(crate) key: Box<[u8]>,
    /// Another replica has told what the entry at this index leaves of the key.
    pub(crate) known_at: LogIndex,
    /// The value that this entry makes, with its [`crate::store::Item::checksum`]; without one the
    /// key is removed by then.
    pub(crate) value: Option<(u32, Vec<u8>)>,
    /// No replica has the bytes, so no snapshot can tell what a command makes of them.
    pub(crate) is_given_up: bool,
}

/// The values of one group whose bytes are unknown.
#[derive(Debug, Default)]
pub(crate) struct MissingValues {
    list: Vec<MissingValue>,
}

impl MissingValues {
    pub(in crate::group) const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &MissingValue> {
        self.list.iter()
    }

    /// Whether a bucket lacks the bytes of a value.
    pub(crate) fn are_in(&self, bucket: usize) -> bool {
        self.list.iter().any(|missing| missing.bucket == bucket)
    }

    /// Whether a bucket lacks bytes without which it must not apply a command.
    #[inline]
    pub(in crate::group) fn hold_up(&self, bucket: usize, command: &Command) -> bool {
        let mut lacking = self.list.iter().filter(|it| it.bucket == bucket && !it.is_given_up);
        lacking.any(|missing| needs_bytes(command, &missing.key))
    }

    /// The commands up to [`MissingValue::known_at`] are applied without the bytes of this value.
    pub(super) fn add(&mut self, missing: MissingValue, store: &mut Store) {
        store.change(missing.bucket, |bucket| {
            bucket.update(&missing.key, |item| {
                let len = u32::try_from(item.value().len()).expect("values are bounded");
                item.pair.set_value(Value::Missing(len));
            });
        });
        self.list.push(missing);
    }

    /// Forgets the missing values of a bucket that was replaced as a whole.
    pub(super) fn forget(&mut self, bucket: usize) {
        self.list.retain(|missing| missing.bucket != bucket);
    }

    /// Fills in the bytes of values that have reached their versions, after a bucket has applied
    /// something. Returns how many values are complete again.
    pub(super) fn fill(&mut self, bucket: usize, store: &mut Store) -> u64 {
        let before = self.list.len();
        self.list.retain_mut(|missing| {
            if missing.bucket != bucket {
                return true;
            }
            let item = store.buckets()[bucket].peek(&missing.key);
            let Some(item) = item.filter(|item| item.value().is_missing()) else {
                // Removed, or replaced as a whole.
                return false;
            };
            let fits = |(checksum, bytes): &mut (u32, Vec<u8>)| {
                item.version == missing.known_at
                    && (*checksum, bytes.len()) == (item.checksum, item.value().len())
            };
            let Some((_, bytes)) = missing.value.take_if(fits) else { return true };
            store.change(bucket, |bucket| {
                bucket.update(&missing.key, |item| item.pair.set_value(Value::Memory(bytes)));
            });
            false
        });
        (before - self.list.len()) as u64
    }

    /// Values that are unknown still, though their buckets have done all up to the entry that
    /// should have brought the bytes: the replica that told of it differs from the others. They are
    /// to be asked for again.
    pub(super) fn take_overdue(
        &mut self,
        applied: LogIndex,
        is_blocked: impl Fn(usize) -> bool,
        store: &mut Store,
        drops: &mut DropQueue,
    ) -> Vec<Wanted> {
        let is_late =
            |missing: &mut MissingValue| applied >= missing.known_at && !is_blocked(missing.bucket);
        let late: Vec<MissingValue> = self.list.extract_if(.., is_late).collect();
        let ask_again = |missing: MissingValue| {
            let mut nowhere = None;
            store.change(missing.bucket, |bucket| {
                if let Some(version) = bucket.peek(&missing.key).map(|item| item.version) {
                    // A view of this version has saved the value, and would show it once more.
                    bucket.end_views_from(version, drops);
                }
                bucket.update(&missing.key, |item| {
                    let len = u32::try_from(item.value().len()).expect("values are bounded");
                    let location = LogLocation::NOWHERE;
                    let located = Located { location, len, arg: Located::MOVED };
                    item.pair.set_value(Value::Log(located));
                    nowhere = Some(item.wanted(located));
                });
            });
            nowhere
        };
        late.into_iter().filter_map(ask_again).collect()
    }
}

/// Whether a command must not be applied without the bytes of this key.
pub(super) fn needs_bytes(command: &Command, key: &[u8]) -> bool {
    command.view().depends_on_bytes(key) && !planted(Bug::EffectGuessed)
}
