//! Gossip of users: the controller group stores them, and nodes pass them on.
//!
//! As with configurations, the core that would hold the controller does this for its node, and a
//! version is used and passed on only once the driver has saved it. Versions only rise. A cluster
//! without users sends no message about them.

use coracle_raft::NodeId;

use crate::command::{Command, USERS_VERSION_KEY, parse_integer, parse_users, read_users};
use crate::core::Core;
use crate::core::cluster::message::{Control, send_control};
use crate::core::context::Context;
use crate::request::{Origin, Task, TaskOutcome};
use crate::sorted::SortedMap;
use crate::store::ValueRef;
use crate::{CoreAddr, FeatureLevel, StoredUsers, WallMillis};

/// The state of the gossip on one core.
#[derive(Debug, Default)]
pub(in crate::core) struct UserGossip {
    /// What the driver has saved, and the node uses.
    used: StoredUsers,
    /// A newer version that is not in use yet.
    learned: Option<StoredUsers>,
    /// The driver has not been given `learned` in this interval.
    is_due: bool,
    /// A read of the controller is not answered yet.
    is_waiting: bool,
    /// The driver wants to know `first_read`.
    is_asked: bool,
    /// The version that the first successful read has found.
    first_read: Option<u64>,
    /// The version that each other node uses, as it said last.
    used_by: SortedMap<NodeId, u64>,
}

/// All of these are for the core that would hold the controller.
impl Core {
    /// Newer users. They are to be saved, and then given to [`Core::use_users`]; until then they
    /// come again now and then.
    pub fn take_users_to_save(&mut self) -> Option<StoredUsers> {
        // Saving the configuration of that level locks out versions that would ignore the users.
        let is_due = self.users.is_due && self.ctx.config.map.level() >= FeatureLevel::V5;
        self.users.is_due &= !is_due;
        self.users.learned.clone().filter(|_| is_due)
    }

    /// Says that the node has saved these users and uses them. Older ones are ignored.
    pub fn use_users(&mut self, saved: &StoredUsers) {
        let (users, ctx) = (&mut self.users, &mut self.ctx);
        if saved.version <= users.used.version {
            return;
        }
        users.used = saved.clone();
        users.learned.take_if(|learned| learned.version <= saved.version);
        ctx.peer_cores().into_iter().for_each(|to| users.tell_version(ctx, to));
    }

    /// The version that the controller had at some time after the first call, once it has
    /// answered. A node that uses it has missed no change that was made before its start.
    pub const fn first_users_version(&mut self) -> Option<u64> {
        self.users.is_asked = true;
        self.users.first_read
    }

    /// This node and those that it reaches, each with the version of the users that it uses.
    pub fn users_versions(&self) -> Vec<(NodeId, u64)> {
        let reached = self.ctx.peer_cores().into_iter().filter(|&to| self.is_reachable(to));
        let of = |to: CoreAddr| (to.node, self.users.used_by.get(&to.node).copied().unwrap_or(0));
        reached.map(of).chain([(self.ctx.config.addr.node, self.users.used.version)]).collect()
    }

    pub(in crate::core) fn tick_users(&mut self) {
        if let Some(command) = self.users.tick(&mut self.ctx) {
            let at = WallMillis(self.ctx.clocks.own());
            self.route(Task::new(Origin::Users, command, at, self.ctx.deadline()));
        }
    }
}

impl UserGossip {
    /// Returns a read of the controller; its outcome goes to [`Self::answered`].
    fn tick(&mut self, ctx: &mut Context) -> Option<Command> {
        if !ctx.is_controller_core() {
            return None;
        }
        if ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks)) {
            self.used_by.retain(|&node, _| ctx.config.map.node(node).is_some());
            ctx.peer_cores().into_iter().for_each(|to| self.tell_version(ctx, to));
            // The driver may have failed to save them.
            self.is_due = self.learned.is_some();
        }
        let is_unanswered = self.is_asked && self.first_read.is_none();
        let must_read = !self.is_waiting
            && ctx.config.map.number() > 0
            && (is_unanswered || version_in_replica(ctx) > Some(self.newest()));
        self.is_waiting |= must_read;
        must_read.then(|| read_users(WallMillis(ctx.clocks.own())))
    }

    /// Takes the answer to the read of [`Self::tick`]. A later tick retries a failure.
    pub(in crate::core) fn answered(&mut self, outcome: TaskOutcome) {
        self.is_waiting = false;
        if let Some(stored) = parse_users(&outcome.into_reply()) {
            self.first_read.get_or_insert(stored.version);
            self.learn(stored);
        }
    }

    /// Called for a new link to a core.
    pub(in crate::core) fn linked(&self, ctx: &mut Context, to: CoreAddr) {
        if to.core == ctx.config.addr.core {
            self.tell_version(ctx, to);
        }
    }

    pub(super) fn on_version(&mut self, ctx: &mut Context, from: CoreAddr, version: u64) {
        self.used_by.insert(from.node, version);
        if version < self.used.version {
            let cluster_id = ctx.config.map.configuration().cluster_id;
            send_control(ctx, from, &Control::Users { cluster_id, users: self.used.clone() });
        } else if version > self.newest() {
            send_control(ctx, from, &Control::UsersVersion { version: self.used.version });
        }
    }

    pub(super) fn on_users(&mut self, ctx: &mut Context, cluster_id: u32, users: StoredUsers) {
        let map = &ctx.config.map;
        if map.number() > 0 && map.configuration().cluster_id == cluster_id {
            self.learn(users);
        } else {
            ctx.counters.ignored_messages += 1;
        }
    }

    fn learn(&mut self, users: StoredUsers) {
        if users.version > self.newest() {
            (self.learned, self.is_due) = (Some(users), true);
        }
    }

    fn newest(&self) -> u64 {
        self.learned.as_ref().unwrap_or(&self.used).version
    }

    fn tell_version(&self, ctx: &mut Context, to: CoreAddr) {
        if self.used.version > 0 {
            send_control(ctx, to, &Control::UsersVersion { version: self.used.version });
        }
    }
}

/// The version in this core's replica of the controller. A value this short is kept in the index.
fn version_in_replica(ctx: &Context) -> Option<u64> {
    let group = ctx.groups.get(ctx.config.map.controller())?;
    let item = group.store.buckets()[0].peek(USERS_VERSION_KEY)?;
    let ValueRef::Memory(digits) = item.value() else { return None };
    parse_integer(digits)?.try_into().ok()
}
