//! Who has subscribed to what: the names of one connection, and the index of one core.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use coracle_engine::{CoreId, Reply};

use crate::broadcast::Filter;

/// Memory that a subscription takes in addition to its name.
const EACH_BYTES: usize = 192;

/// The three name spaces of subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Channels,
    Patterns,
    ShardChannels,
}

/// A channel or a pattern. Connections and the index share its bytes.
pub(super) type Name = Arc<[u8]>;

/// Whether a subscription may match the channel of a keyspace notification.
pub(super) fn may_get_events(space: Space, name: &[u8]) -> bool {
    let special = name.iter().position(|byte| b"*?[\\".contains(byte));
    let literal = special.filter(|_| space == Space::Patterns).map(|len| &name[..len]);
    let fits = |start: &&[u8; 11]| {
        name.starts_with(*start) || literal.is_some_and(|it| start.starts_with(it))
    };
    space != Space::ShardChannels && [b"__keyspace@", b"__keyevent@"].iter().any(fits)
}

/// The subscriptions of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriptions([BTreeSet<Name>; 3]);

impl Subscriptions {
    /// Whether the connection is a subscriber.
    pub(crate) fn any(&self) -> bool {
        self.0.iter().any(|names| !names.is_empty())
    }

    /// The names of one space.
    pub(crate) const fn of(&self, space: Space) -> &BTreeSet<Name> {
        &self.0[space as usize]
    }

    pub(super) fn may_get_events(&self) -> bool {
        let has_one = |space| self.of(space).iter().any(|name| may_get_events(space, name));
        has_one(Space::Channels) || has_one(Space::Patterns)
    }

    /// The number that confirmations carry. Redis counts channels and patterns together.
    pub(super) fn count_for(&self, space: Space) -> usize {
        match space {
            Space::ShardChannels => self.of(space).len(),
            _ => self.of(Space::Channels).len() + self.of(Space::Patterns).len(),
        }
    }
}

/// The subscribers of one core by name, as slots of its table of connections.
#[derive(Debug)]
pub(super) struct Index {
    spaces: [BTreeMap<Name, BTreeSet<usize>>; 3],
    subscribers: usize,
    /// Subscriptions that may match the channel of a keyspace notification.
    for_events: usize,
    bytes: usize,
    bytes_max: usize,
    /// Tells the other cores of the node about them.
    filter: Arc<Filter>,
    core: CoreId,
}

impl Index {
    /// An empty index, whose subscriptions may take `bytes_max` bytes.
    pub(super) fn new(bytes_max: usize, filter: Arc<Filter>, core: CoreId) -> Self {
        Self {
            spaces: Default::default(),
            subscribers: 0,
            for_events: 0,
            bytes: 0,
            bytes_max,
            filter,
            core,
        }
    }

    /// The names of one space, with their subscribers.
    pub(super) const fn of(&self, space: Space) -> &BTreeMap<Name, BTreeSet<usize>> {
        &self.spaces[space as usize]
    }

    /// The pattern that follows `last`, or the first one.
    pub(super) fn pattern_after(&self, last: Option<&[u8]>) -> Option<(&Name, &BTreeSet<usize>)> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.of(Space::Patterns).range::<[u8], _>((from, Bound::Unbounded)).next()
    }

    /// The number of connections with subscriptions.
    pub(super) const fn subscribers(&self) -> usize {
        self.subscribers
    }

    pub(super) const fn wants_events(&self) -> bool {
        self.for_events > 0
    }

    /// The memory of all subscriptions.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Checks that a connection may subscribe to all of `names`, beside subscriptions of
    /// `planned_bytes`. Returns the bytes of both. The error is the reply.
    pub(super) fn check_room(
        &self,
        own: &Subscriptions,
        space: Space,
        names: &[&[u8]],
        planned_bytes: usize,
    ) -> Result<usize, Reply> {
        let new = names.iter().filter(|name| !own.of(space).contains(**name));
        let bytes = planned_bytes + new.map(|name| name.len() + EACH_BYTES).sum::<usize>();
        if self.bytes + bytes <= self.bytes_max {
            return Ok(bytes);
        }
        Err(Reply::Error(format!(
            "OOM the subscriptions of this core would take more than {} bytes, so none was added; \
             unsubscribe from others, or raise maxmemory",
            self.bytes_max
        )))
    }

    /// Subscribes the connection in `slot`, unless it has that subscription.
    pub(super) fn add(&mut self, slot: usize, own: &mut Subscriptions, space: Space, name: &[u8]) {
        let names = &mut self.spaces[space as usize];
        let name = names.get_key_value(name).map_or_else(|| name.into(), |it| Arc::clone(it.0));
        self.subscribers += usize::from(!own.any());
        if own.0[space as usize].insert(Arc::clone(&name)) {
            self.bytes += name.len() + EACH_BYTES;
            self.for_events += usize::from(may_get_events(space, &name));
            self.filter.add(self.core, (space != Space::Patterns).then_some(&name));
            names.entry(name).or_default().insert(slot);
        }
    }

    /// Ends a subscription of the connection in `slot`, if it has it.
    pub(super) fn remove(
        &mut self,
        slot: usize,
        own: &mut Subscriptions,
        space: Space,
        name: &[u8],
    ) {
        if !own.0[space as usize].remove(name) {
            return;
        }
        self.subscribers -= usize::from(!own.any());
        self.bytes -= name.len() + EACH_BYTES;
        self.filter.remove(self.core, (space != Space::Patterns).then_some(name));
        self.for_events -= usize::from(may_get_events(space, name));
        let names = &mut self.spaces[space as usize];
        let slots = names.get_mut(name).expect("the index has every subscription");
        slots.remove(&slot);
        if slots.is_empty() {
            names.remove(name);
        }
    }

    /// Ends all subscriptions of the connection in `slot`.
    pub(super) fn remove_all(&mut self, slot: usize, own: &mut Subscriptions) {
        for space in [Space::Channels, Space::Patterns, Space::ShardChannels] {
            while let Some(name) = own.of(space).first().cloned() {
                self.remove(slot, own, space, &name);
            }
        }
    }
}
