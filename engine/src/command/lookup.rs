//! Finds the row of a command or subcommand by its name.

use crate::FeatureLevel;
use crate::command::row::{Family, Row};
use crate::command::spec::Spec;
use crate::command::table::{
    ROWS, RowId, SPECS, SUBCOMMAND_IDS, SUBCOMMANDS, TREATMENTS, row_index,
};
use crate::command::treatment::Treatment;

/// Slots of the hash table. At most half are used, which keeps probe sequences short.
const LOOKUP_SLOTS: usize = (2 * ROWS.len()).next_power_of_two();

/// Marks a free slot.
const FREE: u16 = u16::MAX;

/// Open addressing over [`SPECS`], made at compile time.
static LOOKUP: [u16; LOOKUP_SLOTS] = lookup_table();

impl RowId {
    /// How a node treats the command or subcommand.
    #[inline]
    pub fn treatment(self) -> &'static Treatment {
        &TREATMENTS[self as usize]
    }
}

impl Spec {
    /// The id that no other command or subcommand has.
    #[inline]
    pub fn row_id(&self) -> RowId {
        let (index, row) = (self.index(), self.row());
        if self.name.len() == row.name.len() {
            return row.row_id;
        }
        let position = SUBCOMMANDS[index].iter().position(|sub| sub.name == self.name);
        position.map_or(row.row_id, |it| SUBCOMMAND_IDS[index][it])
    }

    /// Its position in [`SPECS`]; for a subcommand, that of its command.
    #[inline]
    pub const fn index(&self) -> usize {
        row_index(self.id, self.name)
    }

    /// Whether it is `KV.ORDER`.
    pub fn is_kv_order(&self) -> bool {
        self.name == "kv.order"
    }

    /// The feature level that the cluster needs for every form of the command.
    pub fn level(&self) -> FeatureLevel {
        self.row().level
    }

    /// Whether it is a command of pub/sub.
    #[inline]
    pub const fn is_pubsub(&self) -> bool {
        matches!(self.row().family, Family::PubSub)
    }

    /// The subcommands, with names such as `client|list`; empty if there are none.
    #[inline]
    pub fn subcommands(&self) -> &'static [Self] {
        let all = SUBCOMMANDS[self.index()];
        if all.is_empty() || self.name.contains('|') { &[] } else { all }
    }

    /// Finds a subcommand by its own name, such as `list`, in any case.
    #[inline]
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        let own_name = |sub: &'static Self| &sub.name.as_bytes()[self.name.len() + 1..];
        self.subcommands().iter().find(|sub| own_name(sub).eq_ignore_ascii_case(name))
    }

    pub(super) const fn row(&self) -> &'static Row {
        &ROWS[self.index()]
    }
}

/// FNV-1a over the letters without their case.
const fn hash(name: &[u8]) -> usize {
    let mut hash: u32 = 0x811C_9DC5;
    let mut i = 0;
    while i < name.len() {
        hash = (hash ^ (name[i] | 0x20) as u32).wrapping_mul(0x0100_0193);
        i += 1;
    }
    (hash ^ (hash >> 15)) as usize % LOOKUP_SLOTS
}

const fn lookup_table() -> [u16; LOOKUP_SLOTS] {
    let mut table = [FREE; LOOKUP_SLOTS];
    let mut i = 0;
    while i < ROWS.len() {
        let mut slot = hash(ROWS[i].name.as_bytes());
        while table[slot] != FREE {
            slot = (slot + 1) % LOOKUP_SLOTS;
        }
        table[slot] = i as u16;
        i += 1;
    }
    table
}

/// Finds a command by name, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static Spec> {
    /// Longer than every name, so that hashing is bounded for any input.
    const NAME_BYTES_MAX: usize = 32;
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let mut slot = hash(name);
    loop {
        let spec = SPECS.get(usize::from(LOOKUP[slot]))?;
        if spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(spec);
        }
        slot = (slot + 1) % LOOKUP_SLOTS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Scope;

    /// Every command is found by its name in both cases, and nothing else is found.
    #[test]
    fn lookup_finds_every_command_in_any_case() {
        for spec in SPECS {
            for name in [spec.name.to_owned(), spec.name.to_uppercase()] {
                assert_eq!(lookup(name.as_bytes()).map(|s| s.id), Some(spec.id), "{name}");
            }
        }
        let long = [b'g'; 4096];
        for name in [&b""[..], b"ge", b"gett", b"\x47\x45\x14", b"flushal", &long] {
            assert!(lookup(name).is_none(), "{name:?}");
        }
    }

    /// This also holds only if the rows that borrow a `CommandId` come last.
    #[test]
    fn each_row_has_an_id_of_its_own() {
        for (position, spec) in
            SPECS.iter().chain(SPECS.iter().flat_map(Spec::subcommands)).enumerate()
        {
            assert_eq!(spec.row_id() as usize, position, "{}", spec.name);
        }
    }

    /// The table agrees with itself: flags say what scope and keys say.
    #[test]
    fn specs_are_consistent() {
        for spec in SPECS {
            let name = spec.name;
            assert_eq!(name, name.to_lowercase(), "names are lower case");
            assert_ne!(spec.arity, 0, "{name}");
            let is_data = spec.scope == Scope::Data;
            let has_key = spec.first_key > 0 || (is_data && spec.has_flag("movablekeys"));
            assert_eq!(is_data || name == "watch", has_key, "{name}: keys mean data");
            if is_data || spec.scope == Scope::Keyspace {
                assert_ne!(spec.has_flag("write"), spec.has_flag("readonly"), "{name}");
                assert_eq!(spec.has_flag("write"), spec.acl.contains(&"@write"), "{name}");
                assert!(!spec.has_flag("denyoom") || spec.has_flag("write"), "{name}");
            }
            assert!(spec.summary.ends_with('.'), "{name}: the summary is a sentence");
        }
    }

    /// Key positions of the shapes that exist.
    #[test]
    fn key_positions_follow_first_last_and_step() {
        let cases: &[(&str, usize, &[usize])] = &[
            ("get", 2, &[1]),
            ("set", 7, &[1]),
            ("mget", 4, &[1, 2, 3]),
            ("mset", 5, &[1, 3]),
            ("copy", 4, &[1, 2]),
            ("bitop", 5, &[2, 3, 4]),
            ("object", 3, &[2]),
            ("object", 2, &[]),
            ("ping", 2, &[]),
            ("get", 1, &[]),
        ];
        for &(name, count, want) in cases {
            let spec = lookup(name.as_bytes()).unwrap();
            assert_eq!(spec.key_positions(count).collect::<Vec<_>>(), want, "{name} {count}");
        }
    }

    #[test]
    fn subcommands_have_rows_of_their_own() {
        let find = |name: &str, sub: &str| lookup(name.as_bytes())?.subcommand(sub.as_bytes());
        let kill = find("client", "KILL").unwrap();
        assert_eq!((kill.name, kill.arity, kill.scope), ("client|kill", -3, Scope::Node));
        assert_eq!(kill.acl, ["@admin", "@slow", "@dangerous", "@connection"]);
        assert_eq!(find("client", "id").unwrap().acl, ["@slow", "@connection"]);
        let usage = find("memory", "usage").unwrap();
        assert_eq!(usage.key_positions(5).collect::<Vec<_>>(), [2]);
        assert!(kill.subcommands().is_empty() && find("client", "kil").is_none());
        assert!(find("get", "help").is_none());
    }
}
