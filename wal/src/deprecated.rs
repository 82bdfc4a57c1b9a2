//! Deprecated names of earlier releases, kept so that programs written for them compile.

#![expect(deprecated, reason = "the old items refer to each other")]

use std::collections::BTreeMap;
use std::marker::PhantomData;

use coracle_raft::GroupId;
use coracle_ring::AlignedBuf;

use crate::checkpoint::{
    CheckpointError, CheckpointRead, CheckpointReport, DamagedSection, file_name, read_checkpoints,
};
use crate::{Disk, Identity, ScanCandidate, Wal};

/// The former name of [`ScanCandidate`].
#[deprecated(note = "use `ScanCandidate`")]
pub type Seen<'a> = ScanCandidate<'a>;

impl<D: Disk> Wal<D> {
    /// The former name of [`Wal::save_space`].
    #[deprecated(note = "use `save_space`")]
    pub const fn be_thrifty(&mut self, thrifty: bool) {
        self.save_space(thrifty);
    }
}

/// A buffer, which is padded, and the length of the section in it.
type Section = Result<(AlignedBuf, usize), DamagedSection>;

/// A checkpoint with a copy of all its sections in memory.
#[deprecated(note = "use `read_checkpoints`")]
pub struct Checkpoint<D: Disk> {
    number: u64,
    file: String,
    sections: BTreeMap<(GroupId, u16), Section>,
    disk: PhantomData<fn() -> D>,
}

/// Reads the two newest usable checkpoints into memory, the newest one first.
///
/// # Errors
/// See [`CheckpointError`]. Damage is not an error: see [`CheckpointReport`].
#[deprecated(note = "use `read_checkpoints`, which needs memory for one section only")]
pub fn open_checkpoints<D: Disk>(
    disk: &D,
    identity: Identity,
) -> Result<(Vec<Checkpoint<D>>, CheckpointReport), CheckpointError> {
    let mut all = BTreeMap::<u64, BTreeMap<_, Section>>::new();
    let (found, report) = read_checkpoints(disk, identity, &mut |read| {
        let (len, sections) = (read.bytes.len(), all.entry(read.checkpoint).or_default());
        let mut buffer = AlignedBuf::zeroed(len);
        buffer[..len].copy_from_slice(read.bytes);
        sections.insert((read.group, read.bucket), Ok((buffer, len)));
    })?;
    for damaged in &report.damaged_sections {
        let sections = all.entry(damaged.checkpoint).or_default();
        sections.insert((damaged.group, damaged.bucket), Err(damaged.clone()));
    }
    let checkpoint = |CheckpointRead { number, .. }| Checkpoint {
        number,
        file: disk.display(&file_name(number)),
        sections: all.remove(&number).unwrap_or_default(),
        disk: PhantomData,
    };
    Ok((found.into_iter().map(checkpoint).collect(), report))
}

impl<D: Disk> Checkpoint<D> {
    /// The checkpoint's number.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// The file name, for error messages.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// All sections, by group and bucket. Each starts at a multiple of 64 bytes in memory.
    pub fn sections(&self) -> impl Iterator<Item = (GroupId, u16, Result<&[u8], DamagedSection>)> {
        self.sections.iter().map(|(&(group, bucket), section)| (group, bucket, content(section)))
    }

    /// One section; `None` if the checkpoint was made without it.
    pub fn section(&self, group: GroupId, bucket: u16) -> Option<Result<&[u8], DamagedSection>> {
        self.sections.get(&(group, bucket)).map(content)
    }
}

fn content(section: &Section) -> Result<&[u8], DamagedSection> {
    section.as_ref().map(|(buffer, len)| &buffer[..*len]).map_err(Clone::clone)
}
