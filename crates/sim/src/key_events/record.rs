//! The events that replicas have made, and those that feeds have delivered.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use coracle_engine::{CoreAddr, EventFilter, EventName, EventReader};
use coracle_raft::{GroupId, LogIndex};

/// Order is promised only among the events of one key.
pub(crate) type ByKey = BTreeMap<String, Vec<EventName>>;

/// What a feed has delivered for the entries between two cursors.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) to: CoreAddr,
    pub(crate) shard: GroupId,
    pub(crate) after: LogIndex,
    pub(crate) last: LogIndex,
    /// What was wanted during all of that time.
    pub(crate) filter: EventFilter,
    /// All events of later entries were wanted.
    pub(crate) all_after: Option<LogIndex>,
    pub(crate) events: ByKey,
}

/// What the events of a key say about it, unless one of them was unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Implied {
    pub(crate) exists: bool,
    pub(crate) increments: u64,
    pub(crate) is_unknown: bool,
}

#[derive(Default)]
pub(crate) struct Record {
    made: BTreeMap<(GroupId, LogIndex), ByKey>,
    pub(crate) delivered: Vec<Delivery>,
}

/// Keys become text, with each byte as one character.
pub(crate) fn by_key(mut reader: EventReader) -> ByKey {
    let mut events = ByKey::new();
    while let Some(event) = reader.next_event() {
        events
            .entry(event.key.iter().map(|&it| char::from(it)).collect())
            .or_default()
            .push(event.name);
    }
    events
}

impl Record {
    /// Takes what a replica has made of an entry, which must be what the others have.
    pub(crate) fn add(&mut self, entry: (GroupId, LogIndex), events: ByKey) -> Result<(), String> {
        for (key, names) in events {
            let first =
                self.made.entry(entry).or_default().entry(key.clone()).or_insert(names.clone());
            if *first != names {
                return Err(format!("{entry:?} makes {first:?} and {names:?} for {key:?}"));
            }
        }
        Ok(())
    }

    /// The last entry of a shard with events.
    pub(crate) fn last(&self, shard: GroupId) -> LogIndex {
        let mut entries =
            self.made.range((shard, LogIndex::ZERO)..(shard, LogIndex::new(u64::MAX)));
        entries.next_back().map_or(LogIndex::ZERO, |((_, index), _)| *index)
    }

    /// Each event between two cursors must have come once.
    pub(crate) fn check_deliveries(&self) -> Result<(), String> {
        for it in &self.delivered {
            let made_after = |index, filter| {
                let entries = (Excluded((it.shard, index)), Included((it.shard, it.last)));
                select(self.made.range(entries).flat_map(|(_, events)| events), filter)
            };
            if let Some(index) = it.all_after.filter(|&index| it.after < index && index < it.last) {
                for (key, want) in made_after(index, EventFilter::All) {
                    if !it.events.get(&key).is_some_and(|got| got.ends_with(&want)) {
                        return Err(format!(
                            "{} lacks some of {want:?} for {key:?}: {it:?}",
                            it.to
                        ));
                    }
                }
            }
            let want = made_after(it.after, it.filter);
            if select(it.events.iter(), it.filter) != want {
                return Err(format!("{} should have got {want:?}: {it:?}", it.to));
            }
        }
        Ok(())
    }

    /// A key must be new exactly if it was missing, so no removal lacks its event.
    ///
    /// A key counts for the last group that has made events for it. That is another after a split.
    pub(crate) fn implied(&self) -> Result<BTreeMap<(GroupId, &str), Implied>, String> {
        use EventName::*;
        // The notes of a large `RENAME` may be in several entries (seed 9400129 of `fields`).
        let mut histories = BTreeMap::<_, (GroupId, Vec<_>)>::new();
        for (&(shard, index), events) in &self.made {
            for (key, names) in events {
                let (last, history) = histories.entry(key.as_str()).or_default();
                *last = shard;
                history.extend(names.iter().filter(|&&it| it != Changed).map(|&it| (index, it)));
            }
        }
        let mut keys = BTreeMap::<_, Implied>::new();
        for (key, (shard, history)) in histories {
            let state = keys.entry((shard, key)).or_default();
            for (at, &(index, name)) in history.iter().enumerate() {
                let replaces =
                    matches!(history.get(at + 1), Some((_, RenameTo | CopyTo | Restore)));
                state.is_unknown |= name == Unknown;
                if (name == New) == state.exists && !replaces && !state.is_unknown {
                    return Err(format!("{shard} {index}: {name:?} for {key:?}, {state:?}"));
                }
                state.exists = !matches!(name, Del | Expired | RenameFrom | MoveFrom);
                state.increments += u64::from(name == IncrBy);
            }
        }
        Ok(keys)
    }
}

fn select<'a>(
    events: impl Iterator<Item = (&'a String, &'a Vec<EventName>)>,
    filter: EventFilter,
) -> ByKey {
    let mut selected = ByKey::new();
    for (key, names) in events {
        for &name in names.iter().filter(|&&name| filter.admits(name)) {
            selected.entry(key.clone()).or_default().push(name);
        }
    }
    selected
}
