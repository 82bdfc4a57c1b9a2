//! What a driver calls to keep a copy of the users. Only the core that would hold the controller
//! knows them.

use coracle_raft::NodeId;

use crate::core::Core;
use crate::request::{Origin, Task};
use crate::{StoredUsers, WallMillis};

impl Core {
    /// Newer users. They are to be saved, and then given to [`Core::use_users`]; until then they
    /// come again now and then.
    pub fn take_users_to_save(&mut self) -> Option<StoredUsers> {
        self.users.take_due(&self.ctx)
    }

    /// Says that the node has saved these users and uses them. Older ones are ignored.
    pub fn use_users(&mut self, saved: &StoredUsers) {
        self.users.on_saved(&mut self.ctx, saved);
    }

    /// A version of the users that the controller had after this core's start; the first call asks
    /// for it. A node that uses this version has missed no change from before its start.
    pub const fn first_users_version(&mut self) -> Option<u64> {
        self.users.ask_first_version()
    }

    /// This node and those that it reaches, each with the version of the users that it uses.
    pub fn users_versions(&self) -> Vec<(NodeId, u64)> {
        let nodes = self.ctx.config.map.nodes().iter().map(|node| node.id);
        let reached = nodes.filter(|&node| self.is_reachable(self.ctx.peer_core(node)));
        reached.map(|node| (node, self.users.version_of(&self.ctx, node))).collect()
    }

    pub(in crate::core) fn tick_users(&mut self) {
        if let Some(command) = self.users.tick(&mut self.ctx) {
            let at = WallMillis(self.ctx.clocks.own());
            self.route(Task::new(Origin::Users, command, at, self.ctx.deadline()));
        }
    }
}
