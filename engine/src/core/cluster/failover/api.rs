//! What a driver calls for the failover of clients.

use super::nodes::period;
use crate::core::Core;
use crate::{FailoverInput, FailoverView, MASTERS_MAX, REPLICA_CLIENTS_MAX};

impl Core {
    /// Has this node take part in the failover of clients, in this state from the next tick on.
    /// Only the core that would hold the controller does.
    pub fn set_failover(&mut self, input: FailoverInput) {
        self.failover.input = self.ctx.config.is_controller_core().then_some(input);
    }

    /// The nodes that clients should use. Empty without [`Core::set_failover`].
    pub const fn failover_view(&self) -> &FailoverView {
        &self.failover.view
    }

    /// [`FailoverInput::replica_clients`] of all nodes.
    pub fn replica_clients(&self) -> impl Iterator<Item = u64> {
        self.failover.nodes.reports(&self.ctx).flat_map(|it| &it.1.replica_clients).copied()
    }

    /// Appoints another master for the name at this position, if `epoch` is still that of its
    /// master and another node is fit.
    pub fn replace_master(&mut self, name: usize, epoch: u64) {
        let failover = &mut self.failover;
        let is_meant = failover.view.masters.get(name).is_some_and(|it| it.epoch == epoch);
        if is_meant && failover.nodes.appoint(&self.ctx, name) {
            failover.update(&mut self.ctx);
        }
    }

    pub(in crate::core) fn tick_failover(&mut self) {
        let Some(input) = &self.failover.input else { return };
        let unavailable =
            input.shards_unavailable.unwrap_or_else(|| self.shards_unavailable(|_| true));
        let own = &mut self.failover.nodes.own;
        own.reach = u64::from(self.ctx.config.map.group_count()).saturating_sub(unavailable);
        (own.readiness, own.master_count) = (input.readiness, input.master_count.min(MASTERS_MAX));
        own.replica_clients.clone_from(&input.replica_clients);
        own.replica_clients.truncate(REPLICA_CLIENTS_MAX);
        self.failover.update(&mut self.ctx);
        if self.ctx.ticks.is_multiple_of(period(&self.ctx)) {
            self.failover.tell_all(&mut self.ctx);
        }
    }
}
