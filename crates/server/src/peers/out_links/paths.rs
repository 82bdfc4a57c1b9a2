//! Which link carries the messages for a core: its own, or that to a relay (`net::relay`).

use coracle_engine::{ClusterMap, CoreAddr, FeatureLevel};
use coracle_net::relay;

use super::{Addresses, OutLink, OutLinks, address, redial_ticks_max};

impl OutLinks {
    /// Adds the links that `map` needs. `listed` has the addresses of the settings.
    pub(in crate::peers) fn connect_all(&mut self, map: &ClusterMap, listed: &ClusterMap) {
        let new = |(host, port): (&str, u16)| Addresses::new(host.to_owned(), port);
        let me = self.me;
        for to in map.cores().filter(|core| core.node != me.node) {
            if !map.can_share_groups(me, to) {
                self.relays.insert(to, relay::relay_for(map, me, to.node));
                continue;
            }
            self.relays.remove(&to);
            let stored = address(map, to).expect("cores() names only nodes of the map");
            let index = *self.by_address.entry(to).or_insert(self.links.len());
            if index == self.links.len() {
                self.links.push(OutLink::new(to, new(stored)));
            }
            let link = &mut self.links[index];
            link.wait_ticks_max = redial_ticks_max(map, to.node);
            let mut both = [stored].into_iter().chain(address(listed, to));
            link.alternative = both.find(|&other| other != link.addresses.host()).map(new);
        }
    }

    /// The links that are neither spare nor retired.
    pub(in crate::peers) fn used_count(&self) -> usize {
        self.by_address.len()
    }

    /// The core at the other end of a link, and those behind it.
    pub(in crate::peers) fn reached_by(&self, index: usize) -> impl Iterator<Item = CoreAddr> {
        let to = self.target(index);
        let behind = self.relays.iter().filter(move |(_, relay)| **relay == to);
        [to].into_iter().chain(behind.map(|(&core, _)| core))
    }

    /// The feature level of the node of a core, if there is a link to it.
    pub(in crate::peers) fn level_of(&self, core: CoreAddr) -> Option<FeatureLevel> {
        self.path_to(core).map(|index| self.level(index))
    }

    /// The link on the path to a core.
    #[inline]
    pub(super) fn path_to(&self, core: CoreAddr) -> Option<usize> {
        self.by_address.get(&core).or_else(|| self.by_address.get(self.relays.get(&core)?)).copied()
    }
}
