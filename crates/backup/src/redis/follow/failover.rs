//! Checks that no other server takes the writes while the source is paused.
//!
//! The pause holds up Sentinel's `PUBLISH` and the pings behind it, so Sentinel takes the server
//! for dead and promotes a replica. Whatever promotes one, that replica leaves its primary.

use std::collections::BTreeSet;

use coracle_setup::fatal::Fatal;

use super::lookout::Sighting;
use crate::redis::inspect::{SENTINEL_FIX, has_sentinel};
use crate::redis::query::Query;

pub(super) struct FailoverWatch {
    /// The replicas that have to stay; `None` if the operator vouches for those that leave.
    replicas: Option<BTreeSet<String>>,
}

impl FailoverWatch {
    pub(super) fn new(accepts_gone_replicas: bool) -> Self {
        Self { replicas: (!accepts_gone_replicas).then(BTreeSet::new) }
    }

    /// Adds the replicas that the follower has seen since the last write.
    pub(super) fn expect(&mut self, replicas: &BTreeSet<String>) {
        self.replicas.iter_mut().for_each(|all| all.extend(replicas.iter().cloned()));
    }

    /// Call it until the cluster is open: a Sentinel may come late, or be connecting again.
    pub(super) fn look(&mut self, query: &mut Query<'_>) -> Result<Sighting, Fatal> {
        let server = query.server;
        if has_sentinel(query)? {
            let cause = "it takes a paused server for dead, and a replica then takes the writes";
            let fix = format!(
                "if it has promoted a replica, follow that with the same --spool; if not, send the \
                 server CLIENT UNPAUSE. Next time, {SENTINEL_FIX}"
            );
            return Err(Fatal::failed(format!("Sentinel watches {server}"), cause, fix));
        }
        let info = query.info("replication")?;
        if info.text("role") != Some("master") {
            let what = format!("{server} is a replica, so its pause stops no writes");
            let fix = "pause its primary, and name that with --from and the same --spool";
            return Err(Fatal::failed(what, "Sentinel or a FAILOVER may have replaced it", fix));
        }
        if info.text("master_failover_state").is_some_and(|it| it != "no-failover") {
            let fix = "send it FAILOVER ABORT, or wait and name its successor with --from";
            return Err(Fatal::failed(format!("{server} is in a FAILOVER"), "", fix));
        }
        let sighting = Sighting::of(&info);
        let gone = self.replicas.iter().flat_map(|all| all.difference(&sighting.replicas));
        let gone = Vec::from_iter(gone.map(String::as_str)).join(", ");
        if !gone.is_empty() {
            return Err(Fatal::failed(
                format!("replicas have left {server} since its last write: {gone}"),
                "if Sentinel or another failover has promoted one, that has writes which would be \
                 lost",
                "ask them for their ROLE. Follow a promoted one with the same --spool; if they \
                 were only stopped, add --accept-gone-replicas",
            ));
        }
        self.expect(&sighting.replicas);
        Ok(sighting)
    }
}
