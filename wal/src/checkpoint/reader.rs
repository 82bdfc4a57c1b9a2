//! The checkpoint reader: one pass, section by section, bypassing the page cache where possible.

use coracle_raft::GroupId;
use coracle_ring::AlignedBuf;

use super::error::{CheckpointError, io};
use super::format::{BLOCK, Header, HeaderError, Section, Trailer, VERSION, decode_directory};
use super::{file_name, number_of};
use crate::format::BLOCK_BYTES;
use crate::{Disk, Identity};

/// Number of checkpoints that are kept and opened.
const KEPT: usize = 2;

/// Bytes of one read, unless a section is longer.
const WINDOW_BYTES: u64 = 4 << 20;
/// A longer section is passed on through a memory map. In a buffer it would take as much memory
/// again as what is built from it, while the system can take mapped pages back.
const BUFFERED_BYTES_MAX: u64 = WINDOW_BYTES;

/// A section whose checksum has been verified.
#[derive(Clone, Copy)]
pub struct SectionRead<'a> {
    /// The number of the checkpoint.
    pub checkpoint: u64,
    /// The file name, for error messages.
    pub file: &'a str,
    /// The group that the section belongs to.
    pub group: GroupId,
    /// The bucket that the section holds.
    pub bucket: u16,
    /// The section's content, aligned to 64 bytes in memory.
    pub bytes: &'a [u8],
    /// To be called now and then: it takes what was read of a mapped section out of the resident
    /// memory of the process.
    pub release_pages: &'a dyn Fn(),
}

/// A checkpoint that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointRead {
    /// The checkpoint's number.
    pub number: u64,
    /// Length of the file in bytes.
    pub file_bytes: u64,
    /// Total length of the sections that passed their checks.
    pub section_bytes: u64,
}

/// The corruption found in the checkpoints of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckpointReport {
    /// The highest number of a file, damaged or not; 0 if there is none. The next checkpoint must
    /// have a higher one.
    pub newest_number: u64,
    /// Files that cannot be used at all. Files older than the opened ones are not checked.
    pub damaged_files: Vec<DamagedFile>,
    /// Sections of the opened checkpoints that cannot be used.
    pub damaged_sections: Vec<DamagedSection>,
}

/// A checkpoint file that cannot be used at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} is damaged: {damage}")]
pub struct DamagedFile {
    /// The file.
    pub file: String,
    /// The damage.
    pub damage: FileDamage,
}

/// Damage that makes a whole file unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileDamage {
    /// Both copies of the header are damaged or cannot be read.
    #[error("no valid header")]
    Header,
    /// The header has another number: the file was renamed, or holds blocks of an older checkpoint.
    #[error("its header is of checkpoint {found}")]
    Misplaced {
        /// The number in the header.
        found: u64,
    },
    /// Both copies of the trailer are damaged or cannot be read, or the file is truncated.
    #[error("no valid trailer at its end, {file_bytes} bytes from its start")]
    Trailer {
        /// Length of the file.
        file_bytes: u64,
    },
    /// Both copies of the directory are damaged or cannot be read.
    #[error("no valid directory of sections")]
    Directory,
}

/// A section that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {group} bucket {bucket}, {len} bytes at {offset}, {damage}")]
pub struct DamagedSection {
    /// The number of the checkpoint.
    pub checkpoint: u64,
    /// The file.
    pub file: String,
    /// The group that the section belongs to.
    pub group: GroupId,
    /// The bucket that the section holds.
    pub bucket: u16,
    /// Offset of the section in the file.
    pub offset: u64,
    /// Length of the section in bytes.
    pub len: u64,
    /// The damage.
    pub damage: SectionDamage,
}

/// Damage that makes a section unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SectionDamage {
    /// Reading the section failed with an I/O error.
    #[error("cannot be read: {error}")]
    Unreadable {
        /// The operating system's error.
        error: String,
    },
    /// The section's checksum does not match.
    #[error("fails its checksum")]
    Checksum,
}

/// Reads the two newest usable checkpoints, newest first, and calls `visit` with every section
/// whose checksum matches. Returns the checkpoints in the same order. Modifies no file, and needs
/// about 4 MiB of memory for sections: longer ones are checked, and then mapped.
///
/// # Errors
/// See [`CheckpointError`]. Damage is not an error: see [`CheckpointReport`].
pub fn read_checkpoints<D: Disk>(
    disk: &D,
    identity: Identity,
    visit: &mut dyn FnMut(SectionRead<'_>),
) -> Result<(Vec<CheckpointRead>, CheckpointReport), CheckpointError> {
    let names = disk.list().map_err(io(disk, "", "list"))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
    numbers.sort_unstable_by(|a, b| b.cmp(a));
    let newest_number = numbers.first().copied().unwrap_or(0);
    let mut report = CheckpointReport { newest_number, ..CheckpointReport::default() };
    let (mut found, mut window) = (Vec::new(), Window::default());
    for number in numbers {
        if found.len() == KEPT {
            break;
        }
        let file = disk.display(&file_name(number));
        match read_frame(disk, number)? {
            Ok(frame) if frame.identity != identity => {
                let (found, wanted) = (frame.identity, identity);
                return Err(CheckpointError::Identity { file, found, wanted });
            }
            Ok(frame) => {
                let damaged = &mut report.damaged_sections;
                found.push(read_sections(disk, &frame, number, &mut window, damaged, visit)?);
            }
            Err(damage) => report.damaged_files.push(DamagedFile { file, damage }),
        }
    }
    Ok((found, report))
}

impl CheckpointReport {
    /// Whether there is no damage.
    pub const fn is_clean(&self) -> bool {
        self.damaged_files.is_empty() && self.damaged_sections.is_empty()
    }
}

/// A file's metadata: everything but the content of its sections.
pub(super) struct Frame<F> {
    file: F,
    file_bytes: u64,
    identity: Identity,
    seed: u32,
    sections: Vec<Section>,
}

/// Reads header, trailer and directory. The inner error is damage, which affects only this file.
pub(super) fn read_frame<D: Disk>(
    disk: &D,
    number: u64,
) -> Result<Result<Frame<D::File>, FileDamage>, CheckpointError> {
    let name = file_name(number);
    let file = disk.open_for_scan(&name).map_err(io(disk, &name, "open"))?;
    let file_bytes = disk.len(&file).map_err(io(disk, &name, "measure"))?;
    let mut block = [0; BLOCK_BYTES];
    let (header, seed) = match Header::decode(read(disk, &file, 0, &mut block)) {
        Ok(found) => found,
        Err(HeaderError::Damaged) => return Ok(Err(FileDamage::Header)),
        Err(HeaderError::Version(found)) => {
            let file = disk.display(&name);
            return Err(CheckpointError::Version { file, found, known: VERSION });
        }
    };
    if header.number != number {
        return Ok(Err(FileDamage::Misplaced { found: header.number }));
    }
    let last = file_bytes.saturating_sub(BLOCK);
    let trailer = Trailer::decode(read(disk, &file, last, &mut block), seed, file_bytes);
    let Some(trailer) = trailer else { return Ok(Err(FileDamage::Trailer { file_bytes })) };
    let mut bytes = vec![0; trailer.directory_bytes()];
    let sections = (0..2).find_map(|copy| {
        let found = read(disk, &file, trailer.copy_at(copy), &mut bytes);
        decode_directory(found, seed, &trailer)
    });
    let Some(sections) = sections else { return Ok(Err(FileDamage::Directory)) };
    Ok(Ok(Frame { file, file_bytes, identity: header.identity, seed, sections }))
}

/// Reads as much as possible: bytes that cannot be read count as damaged.
fn read<'a, D: Disk>(disk: &D, file: &D::File, offset: u64, buffer: &'a mut [u8]) -> &'a [u8] {
    let len = disk.read_at(file, offset, buffer).unwrap_or(0);
    &buffer[..len]
}

fn read_sections<D: Disk>(
    disk: &D,
    frame: &Frame<D::File>,
    number: u64,
    window: &mut Window,
    damaged: &mut Vec<DamagedSection>,
    visit: &mut dyn FnMut(SectionRead<'_>),
) -> Result<CheckpointRead, CheckpointError> {
    let name = file_name(number);
    let bulk = disk.open_for_bulk(&name).map_err(io(disk, &name, "open"))?;
    let file = disk.display(&name);
    let mut read = CheckpointRead { number, file_bytes: frame.file_bytes, section_bytes: 0 };
    window.len = 0;
    let mut order: Vec<&Section> = frame.sections.iter().collect();
    order.sort_unstable_by_key(|section| section.offset);
    for section in order {
        let &Section { group, bucket, offset, len, crc } = section;
        let seed = Section::seed(frame.seed, number, group, bucket, len);
        let map = (len > BUFFERED_BYTES_MAX).then(|| disk.map(&name));
        let map = map.transpose().map_err(io(disk, &name, "map"))?;
        let intact = if let Some(map) = &map {
            let bytes = map.get(offset as usize..(offset + len) as usize);
            let found = window.checksum(disk, &frame.file, section, seed);
            found.map(|found| bytes.filter(|_| found == crc))
        } else {
            let bytes = window.get(disk, (&bulk, &frame.file), section, frame.file_bytes);
            let is_intact = |bytes: &&[u8]| {
                bytes.len() as u64 == len && coracle_crc::crc32c_append(seed, bytes) == crc
            };
            bytes.map(|bytes| Some(bytes).filter(is_intact))
        };
        let damage = match intact {
            Ok(Some(bytes)) => {
                read.section_bytes += len;
                let release_pages = &|| map.iter().for_each(|map| disk.release_pages(map));
                let (checkpoint, file) = (number, file.as_str());
                visit(SectionRead { checkpoint, file, group, bucket, bytes, release_pages });
                continue;
            }
            Ok(None) => SectionDamage::Checksum,
            Err(error) => SectionDamage::Unreadable { error: error.to_string() },
        };
        let (checkpoint, file) = (number, file.clone());
        damaged.push(DamagedSection { checkpoint, file, group, bucket, offset, len, damage });
    }
    Ok(read)
}

/// The part of a file that was read last.
#[derive(Default)]
struct Window {
    buffer: AlignedBuf,
    offset: u64,
    len: u64,
}

impl Window {
    /// The bytes of a section; fewer if the file ends inside it. The second handle can read exactly
    /// the section, so that an unreadable sector next to it does no harm.
    fn get<D: Disk>(
        &mut self,
        disk: &D,
        (bulk, exact): (&D::File, &D::File),
        section: &Section,
        file_bytes: u64,
    ) -> std::io::Result<&[u8]> {
        let (start, end) = (section.offset, section.offset + section.len);
        if start < self.offset || end > self.offset + self.len {
            let from = start & !(BLOCK - 1);
            let needed = (end - from).next_multiple_of(BLOCK);
            let left = file_bytes.saturating_sub(from).next_multiple_of(BLOCK);
            self.resize(needed.max(WINDOW_BYTES.min(left)));
            let len = self.len as usize;
            match disk.read_at(bulk, from, &mut self.buffer[..len]) {
                Ok(read) => (self.offset, self.len) = (from, read as u64),
                Err(_) => {
                    self.len = 0;
                    let part = &mut self.buffer[..section.len as usize];
                    let read = disk.read_at(exact, start, part)?;
                    return Ok(&self.buffer[..read]);
                }
            }
        }
        let bytes = &self.buffer[..self.len as usize];
        let start = ((start - self.offset) as usize).min(bytes.len());
        let end = ((end - self.offset) as usize).min(bytes.len());
        Ok(&bytes[start..end])
    }

    /// Computes the checksum of a section, part by part. Reading also brings it into the page
    /// cache, and reports errors that would end the process under a map.
    fn checksum<D: Disk>(
        &mut self,
        disk: &D,
        file: &D::File,
        section: &Section,
        seed: u32,
    ) -> std::io::Result<u32> {
        self.resize(WINDOW_BYTES);
        self.len = 0;
        let (end, mut crc) = (section.offset + section.len, seed);
        for offset in (section.offset..end).step_by(WINDOW_BYTES as usize) {
            let part = &mut self.buffer[..WINDOW_BYTES.min(end - offset) as usize];
            let read = disk.read_at(file, offset, part)?;
            crc = coracle_crc::crc32c_append(crc, &part[..read]);
        }
        Ok(crc)
    }

    fn resize(&mut self, len: u64) {
        if (self.buffer.len() as u64) < len {
            self.buffer = AlignedBuf::zeroed(len as usize);
        }
        self.len = len;
    }
}
