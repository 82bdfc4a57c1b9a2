//! Which databases of a source are read, and which numbers they get.

use std::collections::{BTreeMap, BTreeSet};

use coracle_engine::Database;
use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::load::the_databases;
use crate::{Progress, Source};

/// The choices of `--db` and `--map-db`. The default reads all databases as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseMap {
    /// Empty: all.
    only: BTreeSet<u32>,
    numbers: BTreeMap<u32, u32>,
}

impl DatabaseMap {
    /// Reads `only` these databases, unless there are none, and renumbers some.
    ///
    /// # Errors
    /// If a database would get two numbers, or two databases one.
    pub fn new(only: &[u32], pairs: &[(u32, u32)]) -> Result<Self, Fatal> {
        let mut map = Self { only: only.iter().copied().collect(), ..Self::default() };
        for &(from, to) in pairs {
            let refuse = |cause, fix| Fatal::usage(format!("cannot map {from}:{to}"), cause, fix);
            if let Some((&other, _)) = map.numbers.iter().find(|it| *it.0 != from && *it.1 == to) {
                return Err(refuse(merges(other, from, to), "give each its own number"));
            }
            if let Some(other) = map.numbers.insert(from, to).filter(|&other| other != to) {
                return Err(refuse(format!("it is also mapped to {other}"), "name it once"));
            }
            if !map.only.is_empty() && !map.only.contains(&from) {
                return Err(refuse("--db leaves that database out".into(), "name it there too"));
            }
        }
        Ok(map)
    }

    /// Checks that a cluster has all the new numbers.
    ///
    /// # Errors
    /// With the first that it has not.
    pub fn require_databases(&self) -> Result<(), Fatal> {
        let unknown = self.numbers.iter().find(|(_, to)| Database::numbered(**to).is_none());
        unknown.map_or(Ok(()), |(from, to)| {
            Err(Fatal::usage(format!("cannot map {from}:{to}"), the_databases(), ""))
        })
    }

    /// The new number of a database of the source; `None` if it is left out.
    ///
    /// # Errors
    /// If it keeps its number, and another one gets that: they could have the same key.
    pub(crate) fn number(&self, from: u32) -> Result<Option<u32>, Fatal> {
        if !self.only.is_empty() && !self.only.contains(&from) {
            return Ok(None);
        }
        let other = || self.numbers.iter().find(|(_, to)| **to == from);
        match (self.numbers.get(&from), other()) {
            (None, Some((&other, _))) => Err(Fatal::usage(
                format!("cannot map {other}:{from}"),
                merges(other, from, from),
                format!("map database {from} too, or leave it out with --db"),
            )),
            (to, _) => Ok(Some(to.copied().unwrap_or(from))),
        }
    }

    /// The databases that `--db` has named.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = u32> {
        self.only.iter().copied()
    }

    /// The same without `--map-db`.
    pub(crate) fn without_numbers(&self) -> Self {
        Self { only: self.only.clone(), numbers: BTreeMap::new() }
    }

    /// Whether `--map-db` has given a database this number.
    pub(crate) fn is_chosen(&self, to: u32) -> bool {
        self.numbers.values().any(|&number| number == to)
    }

    /// The end of a [`Source::id`]: an interrupted load resumes only with the same choices.
    pub(crate) fn suffix(&self) -> String {
        let only = self.only.iter().map(|number| format!(" --db {number}"));
        let mapped = self.numbers.iter().map(|(from, to)| format!(" --map-db {from}:{to}"));
        only.chain(mapped).collect()
    }
}

fn merges(first: u32, second: u32, to: u32) -> String {
    format!("databases {first} and {second} would both become {to}, and may have the same key")
}

/// A source with other databases.
pub struct Mapped<'a> {
    /// The keys as they are.
    pub source: &'a dyn Source,
    /// What becomes of their databases.
    pub map: &'a DatabaseMap,
}

impl Mapped<'_> {
    /// Finds the errors of the map ahead of a load, which would otherwise stop halfway.
    ///
    /// # Errors
    /// As [`Source::read`].
    pub fn check(&self, progress: &dyn Progress) -> Result<(), Fatal> {
        if self.map.numbers.is_empty() {
            return Ok(());
        }
        progress.begin("checking", self.total_bytes());
        self.read(progress, &mut |_| Ok(()))
    }
}

impl Source for Mapped<'_> {
    fn id(&self) -> String {
        self.source.id() + &self.map.suffix()
    }

    fn origin(&self) -> Option<String> {
        self.source.origin()
    }

    fn has_standalone_databases(&self) -> Option<bool> {
        self.source.has_standalone_databases()
    }

    fn is_single_server(&self) -> Option<bool> {
        self.source.is_single_server()
    }

    fn total_bytes(&self) -> u64 {
        self.source.total_bytes()
    }

    fn read(
        &self,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        self.source.read(progress, &mut |mut record| {
            let Some(database) = self.map.number(record.database)? else { return Ok(()) };
            record.database = database;
            take(record)
        })
    }

    fn libraries(&self) -> Result<Vec<Vec<u8>>, Fatal> {
        self.source.libraries()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_databases_get_one_number() {
        let swap = DatabaseMap::new(&[], &[(0, 100), (100, 0)]).unwrap();
        let numbers = [0, 100, 3].map(|from| swap.number(from).unwrap());
        assert_eq!(numbers, [Some(100), Some(0), Some(3)]);
        assert!(DatabaseMap::new(&[], &[(0, 100)]).unwrap().number(100).is_err());
        assert_eq!(DatabaseMap::new(&[0], &[(0, 100)]).unwrap().number(100).unwrap(), None);
        let wrong: [(&[_], &[_]); 3] =
            [(&[], &[(0, 100), (1, 100)]), (&[], &[(0, 100), (0, 101)]), (&[1], &[(0, 100)])];
        for (only, pairs) in wrong {
            assert!(DatabaseMap::new(only, pairs).is_err(), "{only:?} {pairs:?}");
        }
        assert!(DatabaseMap::new(&[], &[(0, 16)]).unwrap().require_databases().is_err());
    }
}
