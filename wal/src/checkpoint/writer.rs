//! The checkpoint writer: appends sections to a temporary file, then fsyncs and renames it.

use std::collections::BTreeMap;
use std::io;

use coracle_raft::GroupId;
use coracle_ring::AlignedBuf;

use super::error::{CheckpointError, io};
use super::format::{BLOCK, ENTRY_BYTES, Header, SECTION_ALIGN, SECTIONS_MAX, Section, Trailer};
use super::reader::read_frame;
use super::{file_name, is_unfinished, number_of, unfinished_name};
use crate::disk::write_all;
use crate::format::{BLOCK_BYTES, aligned};
use crate::planted::{Bug, planted};
use crate::{Disk, Identity};

/// Size of the writes. Small, because a synced write of the log waits for all writes that the
/// device has queued.
const BUFFER_BYTES: usize = 256 << 10;
/// Initial size of the buffer: enough for a checkpoint of few keys.
const FIRST_BUFFER_BYTES: usize = 16 << 10;

/// A checkpoint that is being written to a temporary file.
///
/// Every call blocks, and so does dropping it, which removes the temporary file. After an error
/// every further call returns [`CheckpointError::Failed`].
#[derive(Debug)]
pub struct CheckpointWriter<D: Disk> {
    disk: D,
    file: D::File,
    number: u64,
    /// Name of the file to remove if the checkpoint fails; `None` once it is complete.
    unfinished: Option<String>,
    /// Seed of all checksums except that of the header.
    seed: u32,
    buffer: AlignedBuf,
    /// Number of bytes in the buffer.
    filled: usize,
    /// Offset of the buffer in the file.
    offset: u64,
    sections: BTreeMap<(GroupId, u16), Section>,
    /// Offset of the section that is being added in pieces, and the checksum of these alone.
    pieces: Option<(u64, u32)>,
    failed: bool,
    stage: Stage,
}

/// The progress of a checkpoint towards durability.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Sections may be added.
    Open,
    /// All bytes are written.
    Written,
    /// The file is fsynced.
    Synced,
    /// The file is renamed, and the directory is fsynced.
    Named,
}

/// A checkpoint that is on disk under its final name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    /// The checkpoint's number.
    pub number: u64,
    /// Length of the file in bytes.
    pub bytes: u64,
    /// Number of sections.
    pub sections: usize,
    /// The older checkpoint that is kept; `None` if there is none that can be read.
    pub older: Option<u64>,
    /// The error if an unneeded file could not be removed. The next checkpoint tries again.
    pub unremoved: Option<String>,
}

impl<D: Disk> CheckpointWriter<D> {
    /// Starts a checkpoint. Its number must be higher than all numbers in the directory, see
    /// [`CheckpointReport::newest_number`](super::CheckpointReport::newest_number), and than those
    /// of failed checkpoints.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    pub fn create(disk: D, identity: Identity, number: u64) -> Result<Self, CheckpointError> {
        let names = disk.list().map_err(io(&disk, "", "list"))?;
        let newest = names.iter().filter_map(|name| number_of(name)).max();
        if let Some(newest) = newest.filter(|&newest| newest >= number) {
            return Err(CheckpointError::NumberTaken { number, newest });
        }
        let name = unfinished_name(number);
        let file = disk.create(&name).map_err(io(&disk, &name, "create"))?;
        let mut buffer = AlignedBuf::zeroed(FIRST_BUFFER_BYTES);
        let seed = Header { identity, number }.encode(&mut buffer[..BLOCK_BYTES]);
        Ok(Self {
            disk,
            file,
            number,
            unfinished: Some(name),
            seed,
            buffer,
            filled: BLOCK_BYTES,
            offset: 0,
            sections: BTreeMap::new(),
            pieces: None,
            failed: false,
            stage: Stage::Open,
        })
    }

    /// The checkpoint's number.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Length of the file so far, including buffered bytes.
    pub const fn bytes(&self) -> u64 {
        self.offset + self.filled as u64
    }

    /// Adds a piece to the beginning of the next section, which [`Self::add`] ends. So a section
    /// need not be in memory as a whole, and its length need not be known ahead.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    pub fn add_piece(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        self.check()?;
        if self.pieces.is_none() {
            self.pad(SECTION_ALIGN)?;
        }
        let (offset, crc) = self.pieces.unwrap_or((self.bytes(), 0));
        self.pieces = Some((offset, coracle_crc::crc32c_append(crc, bytes)));
        self.put(bytes)
    }

    /// Adds a section: the pieces from [`Self::add_piece`], if there are any, and then `bytes`.
    /// Writes the buffer when it is full: at most `bytes` and 256 KiB.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    ///
    /// # Panics
    /// If there is already a section of this group and bucket, or if there are [`SECTIONS_MAX`].
    pub fn add(
        &mut self,
        group: GroupId,
        bucket: u16,
        bytes: &[u8],
    ) -> Result<(), CheckpointError> {
        self.check()?;
        let count = self.sections.len();
        assert!(count < SECTIONS_MAX, "{count} sections, at most {SECTIONS_MAX} are allowed");
        self.add_piece(&[])?;
        let (offset, pieces_crc) = self.pieces.take().expect("a piece has just been added");
        let pieces_len = self.bytes() - offset;
        let len = pieces_len + bytes.len() as u64;
        // The checksum begins with the length, which was not known while the pieces were written.
        let seed = Section::seed(self.seed, self.number, group, bucket, len);
        let crc = coracle_crc::crc32c_combine(seed, pieces_crc, pieces_len as usize);
        let crc = coracle_crc::crc32c_append(crc, bytes);
        let section = Section { group, bucket, offset, len, crc };
        let before = self.sections.insert(section.key(), section);
        assert!(before.is_none(), "{group} bucket {bucket} has a section already");
        self.put(bytes)
    }

    /// Makes the checkpoint durable under its final name. Then removes unfinished files and all
    /// older checkpoints but the newest complete one.
    ///
    /// If this returns an error, do not rely on the new checkpoint: after a crash its file may
    /// exist or not, and may even be complete. There is always either an older checkpoint or the
    /// new one.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    ///
    /// # Panics
    /// If [`Self::add_piece`] has begun a section that was not ended.
    pub fn finish(mut self) -> Result<Finished, CheckpointError> {
        loop {
            if let Some(finished) = self.finish_step()? {
                return Ok(finished);
            }
        }
    }

    /// Runs the next step of [`Self::finish`], which waits for the disk once or twice. Returns
    /// `None` until all steps are done; after that, and after an error, drop the writer.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    pub fn finish_step(&mut self) -> Result<Option<Finished>, CheckpointError> {
        self.check()?;
        let disk = self.disk.clone();
        let name = file_name(self.number);
        self.stage = match self.stage {
            Stage::Open => {
                self.complete()?;
                failpoint!("snap_tmp_written");
                Stage::Written
            }
            Stage::Written => {
                if !planted(Bug::CheckpointRenamedBeforeSync) {
                    disk.sync_data(&self.file).map_err(io(&disk, &name, "sync"))?;
                }
                failpoint!("snap_synced");
                Stage::Synced
            }
            Stage::Synced => {
                let unfinished = unfinished_name(self.number);
                disk.rename(&unfinished, &name).map_err(io(&disk, &unfinished, "rename"))?;
                failpoint!("snap_renamed");
                // From here on a failure removes the file under its new name: the rename may not
                // be durable, so the next checkpoint must not rely on this one when it removes
                // older ones.
                self.unfinished = Some(name.clone());
                disk.sync_dir().map_err(io(&disk, &name, "sync the directory of"))?;
                Stage::Named
            }
            Stage::Named => {
                // A checkpoint that cannot be read back must not replace older ones. If the disk
                // fails all reads for a while, those may still be good.
                if let Err(damage) = read_frame(&disk, self.number)? {
                    return Err(io(&disk, &name, "read back")(io::Error::other(damage)));
                }
                self.unfinished = None;
                // The names in the directory say which files count; there is no other manifest.
                failpoint!("snap_manifest_switched");
                let (older, unremoved) = self.remove_older()?;
                let (number, bytes, sections) = (self.number, self.bytes(), self.sections.len());
                return Ok(Some(Finished { number, bytes, sections, older, unremoved }));
            }
        };
        Ok(None)
    }

    fn check(&self) -> Result<(), CheckpointError> {
        if self.failed {
            return Err(CheckpointError::Failed { number: self.number });
        }
        Ok(())
    }

    /// Writes directory and trailer.
    fn complete(&mut self) -> Result<(), CheckpointError> {
        assert!(self.pieces.is_none(), "the last section has not been ended");
        let entries: Vec<[u8; ENTRY_BYTES]> = self.sections.values().map(Section::encode).collect();
        let directory = entries.as_flattened();
        self.pad(BLOCK)?;
        let crc = coracle_crc::crc32c_append(self.seed, directory);
        let trailer = Trailer::new(self.bytes(), entries.len() as u32, crc);
        for copy in 0..2 {
            assert_eq!(self.bytes(), trailer.copy_at(copy), "the reader expects the copy there");
            self.put(directory)?;
            self.pad(BLOCK)?;
        }
        let mut block = [0; BLOCK_BYTES];
        trailer.encode(self.seed, &mut block);
        self.put(&block)?;
        self.flush()?;
        assert_eq!(self.bytes(), trailer.file_bytes, "the trailer says how long the file is");
        Ok(())
    }

    /// Fills with zeros up to a multiple of `align`, which divides the buffer.
    fn pad(&mut self, align: u64) -> Result<(), CheckpointError> {
        let zeros = [0; BLOCK_BYTES];
        let missing = self.bytes().next_multiple_of(align) - self.bytes();
        self.put(&zeros[..missing as usize])
    }

    /// Appends bytes to the buffer, and writes it when it is full.
    fn put(&mut self, mut bytes: &[u8]) -> Result<(), CheckpointError> {
        while !bytes.is_empty() {
            if self.filled == self.buffer.len() {
                self.make_room()?;
            }
            let len = bytes.len().min(self.buffer.len() - self.filled);
            let (now, rest) = bytes.split_at(len);
            self.buffer[self.filled..][..len].copy_from_slice(now);
            self.filled += len;
            bytes = rest;
        }
        Ok(())
    }

    /// Enlarges a full buffer, or writes it if it has its final size.
    fn make_room(&mut self) -> Result<(), CheckpointError> {
        if self.buffer.len() == BUFFER_BYTES {
            return self.flush();
        }
        let mut larger = AlignedBuf::zeroed(BUFFER_BYTES.min(self.buffer.len() * 4));
        larger[..self.filled].copy_from_slice(&self.buffer[..self.filled]);
        self.buffer = larger;
        Ok(())
    }

    /// Writes the buffer, which ends at a whole block.
    fn flush(&mut self) -> Result<(), CheckpointError> {
        if let Err(error) =
            write_all(&self.disk, &self.file, self.offset, &self.buffer[..self.filled])
        {
            self.failed = true;
            return Err(io(&self.disk, &unfinished_name(self.number), "write")(error));
        }
        self.offset += self.filled as u64;
        self.filled = 0;
        Ok(())
    }

    /// Removes all checkpoints but this one and the newest complete one before it. Returns the
    /// number of the latter, and the error if a file could not be removed: this checkpoint counts
    /// anyway.
    fn remove_older(&self) -> Result<(Option<u64>, Option<String>), CheckpointError> {
        let disk = &self.disk;
        let names = disk.list().map_err(io(disk, "", "list"))?;
        let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
        numbers.retain(|&number| number < self.number);
        numbers.sort_unstable();
        let mut older = None;
        for &number in numbers.iter().rev() {
            // The older one must be readable to be useful as a fallback.
            if !planted(Bug::CheckpointRemovesBoth) && read_frame(disk, number)?.is_ok() {
                older = Some(number);
                break;
            }
        }
        let unneeded = numbers.into_iter().filter(|number| Some(*number) != older).map(file_name);
        let unfinished = names.into_iter().filter(|name| is_unfinished(name));
        let mut unremoved = None;
        for name in unfinished.chain(unneeded) {
            if let Err(error) = disk.remove(&name).map_err(io(disk, &name, "remove")) {
                unremoved = Some(error.to_string());
            }
        }
        disk.sync_dir().map_err(io(disk, "", "sync"))?;
        Ok((older, unremoved))
    }
}

impl<D: Disk> Drop for CheckpointWriter<D> {
    fn drop(&mut self) {
        if let Some(name) = &self.unfinished {
            // If this fails, recovery or the next checkpoint removes the file.
            let _ = self.disk.remove(name);
        }
    }
}

const _: () = assert!(FIRST_BUFFER_BYTES.is_multiple_of(BLOCK_BYTES) && aligned(1) == BLOCK);
const _: () = assert!(BUFFER_BYTES.is_multiple_of(BLOCK_BYTES));
