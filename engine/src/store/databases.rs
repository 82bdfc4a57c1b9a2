//! The keys of one bucket, by database. Each database has slot tables and an expiry index of its
//! own, so that it is counted, scanned and flushed without a look at the keys of the others.

use std::{iter, mem};

use crate::Database;
use crate::store::digest::KeyDigest;
use crate::store::expiry::ExpiryIndex;
use crate::store::item::Item;
use crate::store::live_bytes::LiveBytes;
use crate::store::table::SlotTable;
use crate::store::totals::Totals;

/// What some items add to the sums of their bucket.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) totals: Totals,
    pub(super) digest: u64,
    pub(super) live: LiveBytes,
}

impl Share {
    /// `digest` is that of the item, which its bucket needs too.
    pub(super) fn add(&mut self, item: &Item, digest: u64) {
        self.totals.add(item);
        self.digest = self.digest.wrapping_add(digest);
        if let Some(located) = item.value().located() {
            self.live.add(item.key().len(), &located);
        }
    }

    pub(super) fn subtract(&mut self, item: &Item, digest: u64) {
        self.totals.subtract(item);
        self.digest = self.digest.wrapping_sub(digest);
        if let Some(located) = item.value().located() {
            self.live.subtract(item.key().len(), &located);
        }
    }

    fn subtract_all(&mut self, part: &Self) {
        self.totals.exchange(&part.totals, &Totals::default());
        self.digest = self.digest.wrapping_sub(part.digest);
        self.live.subtract_all(&part.live);
    }
}

/// The keys that one database has in one bucket.
#[derive(Debug)]
pub(super) struct DatabaseKeys {
    pub(super) database: Database,
    pub(super) slots: Vec<SlotTable>,
    pub(super) expiry: ExpiryIndex,
    /// Hashes by the earliest time of their fields.
    pub(super) field_expiry: ExpiryIndex,
    /// `None` for database 0. Its share is what the others leave, so its writes count only once.
    pub(super) share: Option<Box<Share>>,
}

impl DatabaseKeys {
    fn new(database: Database, slot_count: usize) -> Self {
        let slots = iter::repeat_with(SlotTable::default).take(slot_count).collect();
        let share = (database != Database::FIRST).then(Box::default);
        let (expiry, field_expiry) = Default::default();
        Self { database, slots, expiry, field_expiry, share }
    }

    /// Accounts for an item that has left its table. Its key now expires at `expires_at`. Returns
    /// the digest of the item.
    #[inline(always)]
    pub(super) fn forget(&mut self, old: &Item, of_key: KeyDigest, expires_at: u64) -> u64 {
        let digest = of_key.with(old, old.expires_at);
        self.expiry.change(old.key(), old.expires_at, expires_at);
        self.field_expiry.change(old.key(), old.first_field_time(), 0);
        if let Some(share) = &mut self.share {
            share.subtract(old, digest);
        }
        digest
    }
}

/// The databases of one bucket.
#[derive(Debug)]
pub(super) struct Databases {
    first: DatabaseKeys,
    /// Those that have had a key since their last flush. They are sorted by number, because all
    /// replicas must remove expired keys in the same order.
    others: Vec<DatabaseKeys>,
}

impl Databases {
    pub(super) fn new(slot_count: usize) -> Self {
        Self { first: DatabaseKeys::new(Database::FIRST, slot_count), others: Vec::new() }
    }

    pub(super) const fn slot_count(&self) -> usize {
        self.first.slots.len()
    }

    /// How many databases beside database 0 have tables.
    pub(super) const fn other_count(&self) -> usize {
        self.others.len()
    }

    #[inline]
    pub(super) fn get(&self, database: Database) -> Option<&DatabaseKeys> {
        if database == Database::FIRST {
            return Some(&self.first);
        }
        self.others.iter().find(|keys| keys.database == database)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, database: Database) -> Option<&mut DatabaseKeys> {
        if database == Database::FIRST {
            return Some(&mut self.first);
        }
        self.others.iter_mut().find(|keys| keys.database == database)
    }

    #[inline(always)]
    pub(super) fn get_or_create(&mut self, database: Database) -> &mut DatabaseKeys {
        if database == Database::FIRST { &mut self.first } else { self.other_or_new(database) }
    }

    #[inline(never)]
    fn other_or_new(&mut self, database: Database) -> &mut DatabaseKeys {
        let found = self.others.binary_search_by_key(&database, |keys| keys.database);
        let position = found.unwrap_or_else(|position| {
            self.others.insert(position, DatabaseKeys::new(database, self.first.slots.len()));
            position
        });
        &mut self.others[position]
    }

    /// The slot tables of a database; none if it is not in use.
    #[inline]
    pub(super) fn slots(&self, database: Database) -> &[SlotTable] {
        self.get(database).map_or(&[], |keys| &keys.slots)
    }

    /// All that are in use, by ascending number.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &DatabaseKeys> {
        iter::once(&self.first).chain(&self.others)
    }

    /// The shares of the databases beside database 0.
    pub(super) fn shares(&self) -> impl Iterator<Item = (Database, &Share)> {
        self.others.iter().filter_map(|keys| Some((keys.database, keys.share.as_deref()?)))
    }

    /// The share of database 0, given the sums over all items.
    pub(super) fn first_share(&self, mut all: Share) -> Share {
        self.shares().for_each(|(_, share)| all.subtract_all(share));
        all
    }

    /// The keys of a database, given the keys of all.
    pub(super) fn key_count(&self, database: Database, all: usize) -> usize {
        let mut counts = self.shares().map(|(database, share)| (database, share.totals.keys));
        match database {
            Database::FIRST => all - counts.map(|(_, count)| count).sum::<usize>(),
            _ => counts.find(|it| it.0 == database).map_or(0, |(_, count)| count),
        }
    }

    /// The item of this number in a database, in any order that lasts until something changes.
    pub(super) fn nth(&self, database: Database, mut number: usize) -> Option<&Item> {
        for table in self.slots(database) {
            let count = table.len();
            if number < count {
                return table.nth(number);
            }
            number -= count;
        }
        None
    }

    /// Takes out the keys of a database.
    pub(super) fn take(&mut self, database: Database) -> Option<DatabaseKeys> {
        if database == Database::FIRST {
            let empty = DatabaseKeys::new(database, self.slot_count());
            return Some(mem::replace(&mut self.first, empty));
        }
        let position = self.others.iter().position(|keys| keys.database == database)?;
        Some(self.others.remove(position))
    }
}
