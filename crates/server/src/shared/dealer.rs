//! Deals the connections of the plain port to the cores in turn.
//!
//! The kernel chooses by a hash, which gives one of two cores six or more of eight connections in
//! three pools of ten.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use coracle_engine::CoreId;

#[derive(Default)]
pub(crate) struct Dealer {
    dealt: AtomicUsize,
    /// Each [`Handover`] has a clone.
    under_way: Arc<()>,
}

/// A connection on its way to another core.
pub(crate) struct Handover {
    pub(crate) fd: OwnedFd,
    _count: Arc<()>,
}

impl Dealer {
    /// The core for the next connection, unless those under way leave no `room` for it: a core
    /// that stalls must not gather the files that the logs need.
    pub(crate) fn next(&self, cores: usize, room: usize) -> Option<CoreId> {
        let core = || CoreId((self.dealt.fetch_add(1, Ordering::Relaxed) % cores) as u16);
        (Arc::strong_count(&self.under_way) <= room).then(core)
    }

    pub(crate) fn hand_over(&self, fd: OwnedFd) -> Handover {
        Handover { fd, _count: Arc::clone(&self.under_way) }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn cores_take_turns_while_there_is_room_for_the_connections_under_way() {
        let dealer = Dealer::default();
        let turns = [(); 4].map(|()| dealer.next(3, 2).map(|core| core.0));
        assert_eq!(turns, [0, 1, 2, 0].map(Some));
        let file = || File::open("/dev/null").expect("open").into();
        let under_way = [(); 2].map(|()| dealer.hand_over(file()));
        assert_eq!(dealer.next(3, 2), None);
        drop(under_way);
        assert_eq!(dealer.next(3, 2), Some(CoreId(1)));
    }
}
