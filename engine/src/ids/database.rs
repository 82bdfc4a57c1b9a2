//! The numbered databases, and the prefixes of their keys
//! (`docs/internals/decisions/databases.md`).

use std::borrow::Cow;
use std::ops::Range;

use crate::ids::crc16_xmodem;
use crate::{SLOT_COUNT, SlotId};

/// Begins the prefix of a database. No UTF-8 text begins like this.
const MARK: [u8; 6] = [0xF5, 0xC0, 0x9D, 0xB7, 0xFA, 0x8E];
const PREFIX_BYTES: usize = MARK.len() + 3;
/// Slots of a colocated database: one shard of 64.
const COLOCATED_SLOTS: u16 = 256;
/// Added to the position of a colocated database in its prefix, which must not hold a brace.
const FIRST_TAG: u8 = 16;
const END_TAG: u8 = FIRST_TAG + 64;

/// The prefixes of the sharded databases: the mark, the number, and the CRC16 of both. They are
/// stored in logs.
///
/// The CRC16 of a whole prefix is therefore 0, the initial value, and no prefix opens a hash tag.
/// So such a prefix never changes the slot of a key.
static PREFIXES: [[u8; PREFIX_BYTES]; Database::COUNT] = {
    let (mut all, mut number) = ([[0; PREFIX_BYTES]; Database::COUNT], 0);
    while number < Database::COUNT {
        let (head, check) = all[number].split_at_mut(MARK.len() + 1);
        head.split_at_mut(MARK.len()).0.copy_from_slice(&MARK);
        head[MARK.len()] = number as u8;
        check.copy_from_slice(&crc16_xmodem(head).to_be_bytes());
        number += 1;
    }
    all
};

/// One of the numbered databases. The keys of all but database 0 are stored with a prefix.
///
/// Databases 0 to 15 are *sharded*: their keys have all slots. The others are *colocated*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Database(u8);

impl Database {
    /// The number of sharded databases.
    pub const COUNT: usize = 16;
    /// The numbers of the colocated databases. The keys of each have 256 consecutive slots, which
    /// are in one shard if the number of shards divides 64.
    pub const COLOCATED: Range<u8> = 100..164;
    /// Database 0, in which every connection begins.
    pub const FIRST: Self = Self(0);

    /// A sharded database; `None` at 16 and above.
    pub const fn new(number: u8) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// A database of either kind; `None` if none has this number.
    pub fn numbered(number: impl TryInto<u8>) -> Option<Self> {
        let number = number.try_into().ok()?;
        Self::new(number).or(Self::COLOCATED.contains(&number).then_some(Self(number)))
    }

    /// The sharded databases, by ascending number.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..).map_while(Self::new)
    }

    /// The colocated databases, by ascending number.
    pub fn colocated() -> impl Iterator<Item = Self> {
        Self::COLOCATED.map(Self)
    }

    /// The databases of both kinds, by ascending number.
    pub fn every() -> impl Iterator<Item = Self> {
        Self::all().chain(Self::colocated())
    }

    /// The number that clients select it by.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Whether it is one of [`Database::COLOCATED`].
    pub const fn is_colocated(self) -> bool {
        self.0 >= Self::COLOCATED.start
    }

    /// The slots that its keys can have.
    pub const fn slots(self) -> Range<u16> {
        match self.0.checked_sub(Self::COLOCATED.start) {
            Some(n) => n as u16 * COLOCATED_SLOTS..(n as u16 + 1) * COLOCATED_SLOTS,
            None => 0..SLOT_COUNT,
        }
    }

    /// The colocated database that has a slot.
    pub(crate) const fn colocated_at(slot: SlotId) -> Self {
        Self(Self::COLOCATED.start + (slot.get() / COLOCATED_SLOTS) as u8)
    }

    /// The slot of a key in it, given the slot of the key's name.
    #[inline]
    pub(crate) const fn slot_for(self, of_name: SlotId) -> SlotId {
        let Range { start, end } = self.slots();
        SlotId::new(start + (of_name.get() & (end - start - 1))).expect("it is one of its slots")
    }

    /// Its position in [`Database::every`].
    pub(crate) const fn position(self) -> u8 {
        if self.is_colocated() { self.0 - Self::COLOCATED.start + FIRST_TAG } else { self.0 }
    }

    pub(crate) fn at_position(position: u8) -> Option<Self> {
        let colocated = || (position - FIRST_TAG).checked_add(Self::COLOCATED.start);
        Self::new(position).or_else(|| Self::numbered(colocated()?))
    }

    /// The database of a stored key, and the name that clients know it by.
    #[inline]
    pub fn split(key: &[u8]) -> (Self, &[u8]) {
        match key.split_first_chunk::<PREFIX_BYTES>() {
            Some((head, name)) if head[0] == MARK[0] => {
                Self::of_prefix(head).map_or((Self::FIRST, key), |database| (database, name))
            }
            _ => (Self::FIRST, key),
        }
    }

    #[inline]
    fn of_prefix(head: &[u8; PREFIX_BYTES]) -> Option<Self> {
        match head.split_at(MARK.len()) {
            (mark, &[b'{', tag @ FIRST_TAG..END_TAG, b'}']) if mark == MARK => {
                Some(Self(tag - FIRST_TAG + Self::COLOCATED.start))
            }
            (_, &[number, ..]) if number > 0 && PREFIXES.get(usize::from(number)) == Some(head) => {
                Some(Self(number))
            }
            _ => None,
        }
    }

    /// The database of a stored key.
    #[inline]
    pub fn of_key(key: &[u8]) -> Self {
        Self::split(key).0
    }

    /// The stored key of a name in this database. In a sharded one it has the slot of the name.
    pub fn key(self, name: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::FIRST => Cow::Borrowed(name),
            _ => Cow::Owned([&self.prefix()[..], name].concat()),
        }
    }

    /// A stored key for people to read: `[db3]name`, or only the name in database 0.
    pub fn labelled(key: &[u8]) -> Cow<'_, [u8]> {
        match Self::split(key) {
            (Self::FIRST, name) => Cow::Borrowed(name),
            (Self(number), name) => Cow::Owned([format!("[db{number}]").as_bytes(), name].concat()),
        }
    }

    /// That of a colocated database ends in a hash tag. Earlier releases take such a key for one of
    /// database 0, and give it the slot of that tag, which is none of the database's. So no entry
    /// of theirs can be mistaken for one on a colocated database.
    #[inline]
    pub(crate) fn prefix(self) -> [u8; PREFIX_BYTES] {
        let [a, b, c, d, e, f] = MARK;
        let colocated = [a, b, c, d, e, f, b'{', self.position(), b'}'];
        PREFIXES.get(usize::from(self.0)).copied().unwrap_or(colocated)
    }
}

/// For a key with the prefix of a colocated database, the slot that earlier releases give it.
pub(crate) fn former_slot(key: &[u8]) -> Option<SlotId> {
    let database = Some(Database::of_key(key)).filter(|it| it.is_colocated())?;
    Some(SlotId::of_key(&[database.position()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&[u8]; 8] = [b"", b"foo", b"{a}b", b"a}b", b"a{}b", b"a{b", b"\0\0", &MARK];

    #[test]
    fn prefixes_keep_their_bytes() {
        assert_eq!(*Database(1).key(b"k"), *b"\xF5\xC0\x9D\xB7\xFA\x8E\x01\x43\x26k");
        assert_eq!(*Database(100).key(b"k"), *b"\xF5\xC0\x9D\xB7\xFA\x8E{\x10}k");
        let marked = Database(2).key(b"k");
        for database in Database::every() {
            assert_eq!(Database::at_position(database.position()), Some(database));
            for name in NAMES {
                assert_eq!(Database::split(&database.key(name)), (database, name));
            }
        }
        assert_eq!(Database::split(&Database(1).key(&marked)), (Database(1), &*marked));
        assert_eq!(*Database::labelled(&marked), *b"[db2]k");
        assert_eq!(*Database::labelled(&Database(163).key(b"k")), *b"[db163]k");
    }

    #[test]
    fn only_the_listed_numbers_and_prefixes_are_databases() {
        let numbers: Vec<_> = (-1..300).filter_map(Database::numbered).collect();
        assert_eq!(numbers, Database::every().collect::<Vec<_>>());
        assert_eq!((numbers.len(), Database::new(100)), (80, None));
        for tag in (0..=u8::MAX).filter(|tag| !(16..80).contains(tag)) {
            let key = [&MARK[..], &[b'{', tag, b'}']].concat();
            assert_eq!(Database::split(&key), (Database::FIRST, &key[..]));
        }
    }

    #[test]
    fn a_key_has_the_slot_of_its_name_within_the_slots_of_its_database() {
        for (database, name) in Database::every().flat_map(|it| NAMES.map(|name| (it, name))) {
            let (slots, own) = (database.slots(), SlotId::of_key(name).get());
            let want = if database.is_colocated() { slots.start + own % 256 } else { own };
            assert_eq!(SlotId::of_key(&database.key(name)).get(), want, "{database:?} {name:?}");
        }
        assert_eq!(Database(163).slots(), SLOT_COUNT - 256..SLOT_COUNT);
    }

    #[test]
    fn earlier_releases_give_a_colocated_key_a_slot_outside_its_database() {
        for database in Database::colocated() {
            let old = former_slot(&database.key(b"{a}b")).unwrap().get();
            assert_eq!(old, crc16_xmodem(&[database.position()]) % SLOT_COUNT);
            assert!(!database.slots().contains(&old), "{database:?}");
        }
    }
}
