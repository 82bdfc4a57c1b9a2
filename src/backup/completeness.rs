//! What stops an import because its source may lack keys or writes, unless that is accepted.

use std::path::Path;

use coracle_backup::redis::{
    Activity, Doubt, Dump, Identity, Server, Survey, is_paused_under_sentinel,
};
use coracle_setup::fatal::Fatal;

use super::screen::warn;

const NOTHING_IMPORTED: &str = "keys would be missing, so nothing was imported";

/// The checks of one import.
pub(super) struct Completeness<'a> {
    /// `--accept-incomplete`.
    pub(super) is_accepted: bool,
    pub(super) is_dry_run: bool,
    /// `--match` asks for some keys, which may all be in one shard.
    pub(super) has_pattern: bool,
    pub(super) servers: &'a [Server],
    /// What each server has told before its dump.
    pub(super) activities: Vec<(&'a Server, Activity)>,
}

impl<'a> Completeness<'a> {
    pub(super) fn check_file(&self, path: &Path) -> Result<(), Fatal> {
        let fix = "have the server write a new dump with SAVE";
        Dump::warning(path).map_or(Ok(()), |cause| self.refuse(NOTHING_IMPORTED, &cause, fix))
    }

    /// Checks that a server, with the others, has all keys. Its dump has not begun yet.
    pub(super) fn check_server(
        &mut self,
        server: &'a Server,
        identity: Identity,
    ) -> Result<(), Fatal> {
        if identity.is_replica {
            let cause = format!("{server} is a replica, and may lack its primary's last writes");
            self.refuse(NOTHING_IMPORTED, &cause, "name the primary")?;
        }
        let is_partial = |&shards: &u64| shards > self.servers.len() as u64 && !self.has_pattern;
        if let Some(shards) = identity.shards.filter(is_partial) {
            let cause = format!("{server} has only one of the {shards} shards of a Redis Cluster");
            self.refuse(NOTHING_IMPORTED, &cause, "give one --from for each primary")?;
        }
        if !self.is_dry_run && is_paused_under_sentinel(server) {
            let cause = format!("Sentinel takes {server} for dead, and a replica takes writes");
            let fix = "send every Sentinel SENTINEL REMOVE before the pause";
            self.refuse(NOTHING_IMPORTED, &cause, fix)?;
        }
        let Some(activity) = identity.activity else {
            let cause = format!("{server} does not tell whether it takes writes after its dump");
            return self.refuse(
                NOTHING_IMPORTED,
                &cause,
                "give the user of --from the right +info",
            );
        };
        self.activities.push((server, activity));
        Ok(())
    }

    /// For dumps whose servers have not said what they are.
    pub(super) fn check_slots(&self, survey: &Survey) -> Result<(), Fatal> {
        let Some(slots) = survey.missing_slots.as_ref().filter(|_| !self.has_pattern) else {
            return Ok(());
        };
        let (first, last) = (slots.start(), slots.end());
        let cause =
            format!("this is a part of a Redis Cluster: slots {first} to {last} have no keys");
        self.refuse(NOTHING_IMPORTED, &cause, "name the dump of each primary")
    }

    /// Spares the cluster a load that [`Self::check_writes_at_end`] would refuse.
    pub(super) fn check_writes_so_far(&self) -> Result<(), Fatal> {
        match self.is_accepted && !self.is_dry_run {
            true => Ok(()),
            false => self.check_writes(NOTHING_IMPORTED),
        }
    }

    pub(super) fn check_writes_at_end(&self) -> Result<(), Fatal> {
        self.check_writes("the last writes may be missing")
    }

    fn check_writes(&self, what: &str) -> Result<(), Fatal> {
        let mut doubts = self.activities.iter().filter_map(|(server, it)| it.doubt(server));
        doubts.try_for_each(|Doubt { cause, fix }| self.refuse(what, &cause, fix))
    }

    /// A dry run goes on, since a part is enough to learn what can be moved.
    fn refuse(&self, what: &str, cause: &str, fix: &str) -> Result<(), Fatal> {
        let fix = format!("{fix}; or go on with --accept-incomplete");
        match (self.is_accepted, self.is_dry_run) {
            (true, _) => warn(cause),
            (false, true) => warn(&format!("an import would stop: {cause}; {fix}")),
            (false, false) => return Err(Fatal::failed(what, cause, fix)),
        }
        Ok(())
    }
}
