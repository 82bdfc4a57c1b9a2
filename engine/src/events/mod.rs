//! Key events: what has happened to which key (`docs/internals/key-events.md`).
//!
//! Not here: who makes them (`execute`), keeps them (`group::journal`) and fetches them
//! (`core::events`).

mod classes;
mod list;
mod name;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod tap;

pub use self::classes::EventClasses;
pub(crate) use self::list::EventList;
pub use self::list::{EventReader, KeyEvent};
pub use self::name::EventName;

/// The events that a core wants of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventFilter {
    /// Those of these classes, for notifications.
    Classes(EventClasses),
    /// All, for tracking.
    All,
}

impl EventFilter {
    /// Whether events of this name pass.
    pub fn admits(self, name: EventName) -> bool {
        match self {
            Self::All => true,
            Self::Classes(classes) if name == EventName::Unknown => classes != EventClasses::NONE,
            Self::Classes(classes) => classes.intersects(name.class()),
        }
    }

    /// Whether all events pass that pass `other`.
    pub fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::Classes(own), Self::Classes(other)) => own.contains(other),
            (own, _) => own == Self::All,
        }
    }
}
