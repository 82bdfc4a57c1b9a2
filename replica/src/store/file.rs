//! Checksummed files that are replaced atomically: magic, format, header, body, and a CRC-32C.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use coracle_crc::{Crc32cReader, Crc32cWriter};

use crate::codec::Writer;
use crate::error::Failure;

const FORMAT: u32 = 1;
/// The magic, the format and the length of the header.
const FIXED_BYTES: u64 = 16;
const CHECKSUM_BYTES: u64 = 4;
const BUFFER_BYTES: usize = 256 << 10;

/// An open file whose magic, checksum and format are verified.
pub(crate) struct Checked {
    pub(crate) file: File,
    pub(crate) bytes: u64,
    pub(crate) header: Vec<u8>,
    body: Range<u64>,
}

impl Checked {
    pub(crate) fn open(path: &Path, magic: [u8; 8]) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::file(path, error);
        let file = File::open(path).map_err(failed)?;
        let bytes = file.metadata().map_err(failed)?.len();
        if bytes < FIXED_BYTES + CHECKSUM_BYTES || field(&file, 0).map_err(failed)? != magic {
            return Err(Failure::damaged(path, "it is cut short, or another kind of file"));
        }
        let number = |offset| field(&file, offset).map(u32::from_le_bytes).map_err(failed);
        let body = FIXED_BYTES + u64::from(number(12)?)..bytes - CHECKSUM_BYTES;
        let mut all =
            BufReader::with_capacity(BUFFER_BYTES, Crc32cReader::new((&file).take(body.end)));
        io::copy(&mut all, &mut io::sink()).map_err(failed)?;
        if all.get_ref().crc32c() != number(body.end)? {
            return Err(Failure::damaged(path, "its checksum is wrong"));
        }
        let found = number(8)?;
        if found != FORMAT {
            return Err(Failure::Format { path: path.to_owned(), found, known: FORMAT });
        }
        if body.start > body.end {
            return Err(Failure::damaged(path, "its header is longer than the file"));
        }
        let mut header = vec![0; (body.start - FIXED_BYTES) as usize];
        file.read_exact_at(&mut header, FIXED_BYTES).map_err(failed)?;
        Ok(Self { file, bytes, header, body })
    }

    pub(crate) fn body(&self) -> io::Result<impl Read> {
        let mut file = &self.file;
        file.seek(SeekFrom::Start(self.body.start))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, file.take(self.body.end - self.body.start)))
    }
}

fn field<const N: usize>(file: &File, offset: u64) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

/// Replaces the file atomically and durably. Returns its length.
pub(crate) fn write(
    path: &Path,
    magic: [u8; 8],
    header: &[u8],
    body: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<u64> {
    let draft = path.with_extension("tmp");
    let written = create(&draft).and_then(|file| {
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, Crc32cWriter::new(&file));
        writer.write_all(&Writer::default().raw(&magic).u32(FORMAT).bytes(header).0)?;
        body(&mut writer)?;
        writer.flush()?;
        (&file).write_all(&writer.get_ref().crc32c().to_le_bytes())?;
        file.sync_all()?;
        rename(&draft, path)?;
        Ok(file.metadata()?.len())
    });
    // The disk may be full, and the log needs the space.
    written.inspect_err(|_| drop(fs::remove_file(&draft)))
}

pub(crate) fn create(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Makes a file's directory entry durable with an fsync of its parent. `path` must be absolute.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
