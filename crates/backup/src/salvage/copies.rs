//! Compares directories that may be copies of different moments, as their nodes would in a
//! handshake. An old copy is no proof that a shard is complete, and forked logs must not be joined.

use coracle_engine::CoreAddr;
use coracle_net::admission::Refused;
use coracle_net::peers::{KnownPeers, StartHistory};
use coracle_net::rollback::{Finding, Witness};
use coracle_setup::data_dir::Offline;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_wal::{Examination, RealDisk};

/// What one core of a directory knows about its own disk and those of the others.
pub(super) struct Knowledge<'a> {
    dir: &'a Offline,
    core: CoreAddr,
    history: StartHistory,
    peers: KnownPeers,
    witness: Witness,
}

impl<'a> Knowledge<'a> {
    /// `None` if the files about starts are damaged.
    pub(super) fn read(
        dir: &'a Offline,
        core: CoreAddr,
        log: &Examination<'_, RealDisk>,
    ) -> Option<Self> {
        let (history, peers, mut records) = dir.starts(core.core.0)?;
        records.end_starts(&history, log.found_end().get());
        // It does not say who is on the other side.
        records.is_fenced = false;
        let witness = Witness::new(records, log.trailer(), &history);
        Some(Self { dir, core, history, peers, witness })
    }

    /// Whether one of `all` knows a later state of this core.
    ///
    /// # Errors
    /// If one is on the other side of a fork.
    pub(super) fn is_outdated(&self, all: &[Option<Self>]) -> Result<bool, Fatal> {
        let mut is_outdated = false;
        for other in all.iter().flatten().filter(|other| other.core != self.core) {
            let refusal = other.peers.clone().check(self.core.node, &self.history).err();
            let mut evidence =
                other.witness.evidence(self.core, &self.history, refusal.map(Refused::Disk));
            let judge = |it: &_| {
                self.witness.clone().judge(self.core, other.core, other.history.disk(), it)
            };
            is_outdated |=
                matches!(judge(&evidence), Finding::RolledBack { .. } | Finding::OtherStart);
            // An old copy may have worked with another one.
            evidence.positions.retain(|position| position.core != self.core);
            evidence.knows_other_start = false;
            if judge(&evidence) != Finding::Nothing {
                let [own, other] = [self, other].map(|it| it.dir.path.display());
                return Err(Fatal::new(
                    Exit::WrongIdentity,
                    format!("{own} and {other} are on different sides of a fork"),
                    "each may have writes that the other lacks, at the same places of the log",
                    "make a backup of each side: docs/operations/volume-snapshots.md#a-fork",
                ));
            }
        }
        Ok(is_outdated)
    }
}
