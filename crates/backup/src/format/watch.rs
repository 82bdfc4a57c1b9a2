//! The state in a manifest that says which earlier backups are held.
//!
//! It follows from that of the backup before and the keys by database, so a writer reads one
//! manifest, however many there are. `docs/internals/backups.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};

use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::format::manifest::{Name, Summary};

/// A database with fewer keys has lost them only if it is empty. A few come and go anywhere.
const KEYS_MIN: u64 = 10;
/// A database that has not shrunk further for so long has a new normal size.
const SETTLED_MS: u64 = 7 * 24 * 3600 * 1000;
/// Backups of earlier releases have no counts, and must be read whole. So many of them are.
const SAMPLES_MAX: usize = 5;
/// And so many more, to find when keys were lost.
const BISECTIONS_MAX: usize = 16;

/// One reason to keep a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The backup that is kept.
    pub backup: Name,
    /// The database for whose sake it is.
    pub database: u8,
    /// The keys that it has of that database.
    pub keys: u64,
    /// What has become of them.
    pub reason: Reason,
}

/// Why later backups do not replace one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The database has lost most of its keys. Only a release ends this.
    Lost,
    /// It has lost some, which may be the beginning of a loss.
    Shrinking,
    /// `--db` leaves it out of the later backups.
    LeftOut,
}

/// What the backups of a target up to one of them say about lost keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watch {
    /// Of each database that has keys.
    levels: BTreeMap<u8, Level>,
    /// The oldest first; at most three of a database.
    losses: Vec<Hold>,
}

/// The normal size of a database, and the last backup in which it had about that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Level {
    peak: u64,
    backup: Name,
    /// In that backup.
    keys: u64,
    /// The keys and the Unix time after the last step down since.
    step: Option<(u64, u64)>,
    /// The newest backup leaves the database out.
    is_left_out: bool,
}

impl Watch {
    /// Takes in some of `count` backups: the first, the last, and a few evenly between them. If one
    /// of these causes a hold, it looks for the last good backup by bisection.
    pub(crate) fn sample(
        &mut self,
        count: usize,
        may_lose: &BTreeSet<u8>,
        mut read: impl FnMut(usize) -> Result<Summary, Fatal>,
    ) -> Result<(), Fatal> {
        let (samples, mut unseen, mut spare) = (count.min(SAMPLES_MAX), 0, BISECTIONS_MAX);
        for at in (0..samples).map(|n| n * (count - 1) / (samples - 1).max(1)) {
            let mut pending = vec![(at, read(at)?)];
            while let Some((at, summary)) = pending.last() {
                let mut next = self.clone();
                next.observe(summary, may_lose);
                if unseen < *at && spare > 0 && next.holds() != self.holds() {
                    let middle = unseen.midpoint(*at);
                    pending.push((middle, read(middle)?));
                    spare -= 1;
                } else {
                    (*self, unseen) = (next, at + 1);
                    pending.pop();
                }
            }
        }
        Ok(())
    }

    /// Takes in the next backup. Taking in the last one again changes nothing.
    pub(crate) fn observe(&mut self, summary: &Summary, may_lose: &BTreeSet<u8>) {
        let Some(counts) = &summary.databases else { return };
        let backup = Name { number: summary.number, time_ms: summary.time_ms };
        self.levels.retain(|database, _| !may_lose.contains(database));
        let databases: BTreeSet<u8> = self.levels.keys().chain(counts.keys()).copied().collect();
        for &database in databases.difference(may_lose) {
            let keys = counts.get(&database).copied().unwrap_or(0);
            let new = Level { peak: keys, backup, keys, step: None, is_left_out: false };
            let level = match self.levels.remove(&database) {
                None => new,
                Some(old) if !summary.covers(database) => Level { is_left_out: true, ..old },
                Some(old) if is_lost(old.peak, keys) => {
                    self.add_loss(old.hold(database, Reason::Lost));
                    new
                }
                Some(old) if has_shrunk(old.peak, keys) => {
                    old.lowered(keys, summary.time_ms).unwrap_or(new)
                }
                Some(old) => Level { peak: old.peak.max(keys), ..new },
            };
            self.levels.extend((level.keys > 0).then_some((database, level)));
        }
    }

    /// All holds, by their backups.
    pub(crate) fn holds(&self) -> Vec<Hold> {
        let others = self.levels.iter().filter_map(|(&database, level)| match level {
            Level { is_left_out: true, .. } => Some(level.hold(database, Reason::LeftOut)),
            Level { step: Some(_), .. } => Some(level.hold(database, Reason::Shrinking)),
            _ => None,
        });
        let mut holds: Vec<_> = self.losses.iter().copied().chain(others).collect();
        holds.sort_by_key(|hold| (hold.backup, hold.database));
        holds
    }

    /// The backups that pruning must leave: the held ones, and those that the next may hold.
    pub(crate) fn kept(&self) -> BTreeSet<u64> {
        let levels = self.levels.values().map(|level| level.backup);
        self.losses.iter().map(|loss| loss.backup).chain(levels).map(|it| it.number).collect()
    }

    /// Forgets the other backups.
    pub(crate) fn retain(&mut self, stays: impl Fn(&Name) -> bool) {
        self.levels.retain(|_, level| stays(&level.backup));
        self.losses.retain(|loss| stays(&loss.backup));
    }

    /// A database may be flushed every hour. The first loss stays, since all that came after it may
    /// be worthless; the last one, since it may be the only mistake; and the largest between them.
    fn add_loss(&mut self, loss: Hold) {
        let own = self.losses.iter().enumerate().filter(|it| it.1.database == loss.database);
        if let [_, middle, last] = own.collect::<Vec<_>>()[..] {
            self.losses.remove(if middle.1.keys > last.1.keys { last.0 } else { middle.0 });
        }
        self.losses.push(loss);
    }
}

impl Level {
    const fn hold(self, database: u8, reason: Reason) -> Hold {
        Hold { backup: self.backup, database, keys: self.keys, reason }
    }

    /// The same level with fewer keys at this time; `None` once they are its new normal size.
    fn lowered(self, keys: u64, time_ms: u64) -> Option<Self> {
        let step = self.step.filter(|step| !has_shrunk(step.0, keys)).unwrap_or((keys, time_ms));
        let level = Self { step: Some(step), is_left_out: false, ..self };
        (time_ms.saturating_sub(step.1) <= SETTLED_MS).then_some(level)
    }
}

const fn is_lost(peak: u64, keys: u64) -> bool {
    keys == 0 || (peak >= KEYS_MIN && keys < peak.div_ceil(2))
}

/// By more than a tenth, and more than two keys.
fn has_shrunk(peak: u64, keys: u64) -> bool {
    peak.saturating_sub(keys) > (peak / 10).max(2)
}

#[cfg(test)]
mod tests {
    use super::Reason::{LeftOut, Lost, Shrinking};
    use super::*;

    const DAY_MS: u64 = SETTLED_MS / 7;

    /// The holds after daily backups with these keys in database 1. -1 leaves it out.
    fn holds_after(history: &[i64]) -> Vec<(u64, Reason)> {
        let mut watch = Watch::default();
        for (number, &keys) in (1..).zip(history) {
            let own = (keys > 0).then_some((1, keys.cast_unsigned()));
            let summary = Summary {
                number,
                time_ms: number * DAY_MS,
                databases: Some(own.into_iter().chain([(0, 1_000_000)]).collect()),
                only_databases: (keys < 0).then_some(0).into_iter().collect(),
                ..Summary::default()
            };
            watch.observe(&summary, &BTreeSet::new());
            let once = watch.clone();
            watch.observe(&summary, &BTreeSet::new());
            assert_eq!(watch, once, "{history:?}");
        }
        watch.holds().iter().map(|hold| (hold.backup.number, hold.reason)).collect()
    }

    #[test]
    fn few_reads_find_the_last_good_one_of_many_backups() {
        for good in [1, 2, 77, 5000, 9999] {
            let (mut watch, mut reads) = (Watch::default(), 0);
            let read = |at: usize| {
                reads += 1;
                let databases = Some([(0, 9), (1, if at < good { 500 } else { 20 })].into());
                Ok(Summary { number: at as u64 + 1, databases, ..Summary::default() })
            };
            watch.sample(10_000, &BTreeSet::new(), read).unwrap();
            let held: Vec<_> = watch.holds().iter().map(|hold| hold.backup.number).collect();
            assert!(held == [good as u64] && reads <= 21, "{good}: {held:?} after {reads}");
        }
    }

    #[test]
    fn the_backup_before_a_loss_is_held() {
        let cases: &[(&str, &[i64], &[_])] = &[
            ("steady", &[500, 480, 520, 490], &[]),
            ("emptied", &[500, 500, 0, 0], &[(2, Lost)]),
            ("filled again", &[500, 3, 900], &[(1, Lost)]),
            ("in steps", &[500, 480, 400, 300, 240], &[(2, Lost)]),
            ("half is not most", &[500, 250], &[(1, Shrinking)]),
            ("recovered", &[500, 300, 490], &[]),
            ("settled", &[500, 300, 300, 300, 300, 300, 300, 300, 300, 300], &[]),
            ("slowly", &[100, 88, 88, 88, 88, 70, 70, 70, 70, 55, 55, 55, 55, 45], &[(1, Lost)]),
            ("a few come and go", &[3, 1, 2], &[]),
            ("a few are all", &[3, 0], &[(1, Lost)]),
            ("left out", &[500, -1, -1, -1, -1, -1, -1, -1, -1, -1], &[(1, LeftOut)]),
            ("taken in again", &[500, -1, 500], &[]),
            ("lost unseen", &[500, -1, 0], &[(1, Lost)]),
            ("routine", &[50, 0, 20, 0, 900, 0, 30, 0, 40, 0], &[(1, Lost), (5, Lost), (9, Lost)]),
        ];
        for &(name, history, want) in cases {
            assert_eq!(holds_after(history), want, "{name}");
        }
    }
}
