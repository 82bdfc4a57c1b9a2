//! Reads one backup, to restore, export or verify it.

use std::collections::BTreeMap;

use coracle_rdb::Record;
use coracle_setup::fatal::Fatal;

use crate::format::damaged;
use crate::format::frames::{DATA, FrameReader};
use crate::format::layer::Databases;
use crate::format::manifest::{Manifest, Name, Summary};
use crate::format::part::{Part, sum_by_database};
use crate::{Progress, SavedSettings, SavedUsers, Source, Target, catalog, libraries};

/// A backup whose objects are all there. Their content is checked as it is read.
pub struct Backup<'a> {
    target: &'a Target,
    pub(crate) manifest: Manifest,
    pub(crate) parts: Vec<Part>,
}

impl<'a> Backup<'a> {
    /// Opens the newest backup, or the newest one that is not after `at_ms`.
    ///
    /// # Errors
    /// If there is none, and as [`Self::named`].
    pub fn open(target: &'a Target, at_ms: Option<u64>) -> Result<Self, Fatal> {
        Self::named(target, catalog::choose(target, at_ms)?)
    }

    /// Opens this backup.
    ///
    /// # Errors
    /// If its manifest or index is damaged or of a newer format, or an object is missing or cut.
    pub fn named(target: &'a Target, name: Name) -> Result<Self, Fatal> {
        let manifest = name.read(target)?;
        let found: BTreeMap<_, _> = target.list(DATA)?.into_iter().collect();
        for (object, &size) in &manifest.objects {
            let name = format!("{DATA}/{object}");
            match found.get(&name) {
                Some(&found) if found == size => {}
                Some(found) => {
                    let cause = format!("it has {found} bytes, and was written with {size}");
                    return Err(damaged(target, &name, cause));
                }
                None => return Err(damaged(target, &name, "it is missing")),
            }
        }
        let parts = manifest.parts(&mut FrameReader::new(target, manifest.objects.clone()))?;
        Ok(Self { target, manifest, parts })
    }

    /// Its time, size and origin.
    pub const fn summary(&self) -> &Summary {
        &self.manifest.summary
    }

    /// The settings of the cluster, if it had stored any.
    pub const fn settings(&self) -> Option<&SavedSettings> {
        self.manifest.settings.as_ref()
    }

    /// The users of the cluster, if it had stored any.
    pub const fn users(&self) -> Option<&SavedUsers> {
        self.manifest.users.as_ref()
    }

    /// Unix time of the moment that it shows.
    pub const fn time_ms(&self) -> u64 {
        self.manifest.summary.time_ms
    }

    /// Reads, checks and decodes all of it.
    ///
    /// # Errors
    /// The first damage.
    pub fn verify(&self, progress: &dyn Progress) -> Result<(), Fatal> {
        progress.begin("verifying", self.total_bytes());
        self.verify_parts(self.parts.iter(), progress)?;
        self.libraries().map(drop)
    }

    pub(crate) fn verify_parts<'p>(
        &self,
        parts: impl Iterator<Item = &'p Part>,
        progress: &dyn Progress,
    ) -> Result<(), Fatal> {
        let mut frames = self.frames();
        for part in parts {
            for layer in &part.layers {
                layer.read_ids(&mut frames, &mut |_, _| {})?;
                if let Some(Databases::Each(_)) = layer.databases {
                    layer.read_databases(&mut frames)?;
                }
            }
            part.read(&mut frames, progress, &mut |_| Ok(()))?;
        }
        Ok(())
    }

    /// The keys by database, for a backup whose summary does not have them.
    pub(crate) fn count_keys(&self, progress: &dyn Progress) -> Result<BTreeMap<u8, u64>, Fatal> {
        progress.begin("counting", self.total_bytes());
        let (mut frames, mut counts) = (self.frames(), Vec::new());
        for part in &self.parts {
            counts.extend(part.count_keys(&mut frames)?);
            progress.advance(part.record_bytes());
        }
        Ok(sum_by_database(counts))
    }

    fn frames(&self) -> FrameReader<'a> {
        FrameReader::new(self.target, self.manifest.objects.clone())
    }
}

impl Source for Backup<'_> {
    fn id(&self) -> String {
        let Summary { number, time_ms, cluster_id, .. } = self.manifest.summary;
        format!("backup {number} of cluster {cluster_id} from {}", catalog::time_text(time_ms))
    }

    fn has_standalone_databases(&self) -> Option<bool> {
        Some(self.manifest.standalone_databases)
    }

    fn is_single_server(&self) -> Option<bool> {
        Some(self.settings().is_some_and(SavedSettings::is_single_server))
    }

    fn total_bytes(&self) -> u64 {
        self.parts.iter().fold(0, |sum, part| part.record_bytes().saturating_add(sum))
    }

    fn read(
        &self,
        progress: &dyn Progress,
        take: &mut dyn FnMut(Record) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        let mut frames = self.frames();
        self.parts.iter().try_for_each(|part| part.read(&mut frames, progress, take))
    }

    fn libraries(&self) -> Result<Vec<Vec<u8>>, Fatal> {
        let (extents, mut frames) = (&self.manifest.libraries, self.frames());
        if extents.is_empty() {
            return Ok(Vec::new());
        }
        let payload = frames.read_all(extents)?;
        libraries::decode(&payload).map_err(|_| frames.misfit(extents, "holds no libraries"))
    }
}
