//! Shows the simulator the events that replicas make, whatever their journals do with them.

use std::cell::RefCell;

use coracle_raft::{GroupId, LogIndex};

use super::list::{EventList, EventReader};

type Tapped = Vec<(GroupId, LogIndex, EventReader)>;

thread_local! {
    static TAPPED: RefCell<Option<Tapped>> = const { RefCell::new(None) };
}

/// Takes the events that this thread's cores have made since the last call, and says whether to
/// collect further ones.
pub fn tap_events(goes_on: bool) -> Tapped {
    TAPPED.replace(goes_on.then(Vec::new)).unwrap_or_default()
}

pub(crate) fn note(group: GroupId, index: LogIndex, events: &EventList) {
    TAPPED.with_borrow_mut(|tapped| {
        if let Some(tapped) = tapped.as_mut().filter(|_| !events.is_empty()) {
            tapped.push((group, index, EventReader::new(events.bytes().to_vec())));
        }
    });
}
