//! The folder in which a server's dump and writes wait for the cluster.
//!
//! The writes are in segments, each named by the replication offset of its first byte. A segment is
//! a row of chunks: length, arrival time and checksum, then the bytes as the server has sent them.
//! One thread appends, and another reads. The cluster records how far it is, so a lost spool loses
//! nothing that the server's backlog still has.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use coracle_crc::{crc32c, crc32c_append};
use coracle_setup::fatal::Fatal;
use serde::{Deserialize, Serialize};

use crate::DatabaseMap;
use crate::redis::new_file::NewFile;

/// What stops a second import with the same spool.
pub(super) const IN_USE: &str = "another import is using the spool";
/// The most bytes of one [`Writer::append`].
pub(super) const CHUNK_BYTES_MAX: usize = 256 << 10;
const HEADER_BYTES: usize = 16;
const SEGMENT_BYTES_MAX: u64 = 16 << 20;
const LOCK: &str = "coracle-spool.lock";
const LABEL: &str = "label.json";
const DUMP: &str = "fetched.rdb";
const SEGMENT_PREFIX: &str = "writes-";

/// Whose data a spool has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Label {
    /// When the load began that it belongs to; `None` before that.
    pub(super) load: Option<u64>,
    /// The replication id under which the server has sent the newest bytes.
    pub(super) id: String,
    /// The offset at which the dump was made.
    pub(super) dump_offset: u64,
    pub(super) databases: DatabaseMap,
}

pub(super) struct Spool {
    folder: PathBuf,
    bytes_max: u64,
    _lock: File,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    label: Label,
    /// The first offset and the file size of each segment, oldest first.
    segments: VecDeque<(u64, u64)>,
    /// The offset behind the last chunk.
    end: u64,
    /// The offset up to which the reader has come.
    read: u64,
}

impl Spool {
    /// Makes or opens the folder, and cuts off a chunk that was not finished.
    pub(super) fn open(folder: &Path, bytes_max: u64) -> Result<Self, Fatal> {
        let failed = |error: io::Error| failure(folder, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let names = names_in(folder).map_err(failed)?;
        if !names.iter().all(|it| it == "lost+found") && !names.iter().any(|it| it == LOCK) {
            let what = format!("cannot use {} as the spool", folder.display());
            return Err(Fatal::usage(what, "it has other files", "name a new folder with --spool"));
        }
        let lock = File::create(folder.join(LOCK)).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                Fatal::failed(IN_USE, folder.display().to_string(), "let it run, or stop it first")
            }
            TryLockError::Error(error) => failed(error),
        })?;
        let (state, changed) = (Mutex::default(), Condvar::new());
        let spool = Self { folder: folder.to_owned(), bytes_max, _lock: lock, state, changed };
        spool.recover().map_err(failed)?;
        Ok(spool)
    }

    pub(super) fn label(&self) -> Label {
        self.state().label.clone()
    }

    pub(super) fn relabel(&self, edit: impl FnOnce(&mut Label)) -> Result<(), Fatal> {
        let label = &mut self.state().label;
        edit(label);
        let new = NewFile::create(&self.folder.join(LABEL), true, "")?;
        serde_json::to_writer(new.file(), label).map_err(|it| self.failure(&it.into()))?;
        new.publish().map(drop)
    }

    pub(super) fn dump_path(&self) -> PathBuf {
        self.folder.join(DUMP)
    }

    /// Whether it has all writes from `offset` to its end.
    pub(super) fn reaches(&self, offset: u64) -> bool {
        let state = self.state();
        state.segments.front().is_some_and(|first| (first.0..=state.end).contains(&offset))
    }

    pub(super) fn end(&self) -> u64 {
        self.state().end
    }

    /// Removes the label, the dump and all writes.
    pub(super) fn clear(&self) -> Result<(), Fatal> {
        let clear = || {
            // The label goes first, so that it never vouches for a part of the files.
            let mut names = names_in(&self.folder)?;
            names.sort_by_key(|name| name != LABEL);
            for name in names.iter().filter(|name| is_content(name)) {
                fs::remove_file(self.folder.join(name))?;
            }
            File::open(&self.folder)?.sync_all()
        };
        *self.state() = State::default();
        clear().map_err(|error| self.failure(&error))
    }

    /// Prepares a cleared spool for the writes behind `offset`.
    pub(super) fn begin(&self, offset: u64, label: Label) -> Result<(), Fatal> {
        self.new_segment(offset).map_err(|error| self.failure(&error))?;
        self.relabel(|it| *it = label)
    }

    /// Removes the folder, as far as that is possible.
    pub(super) fn remove(self) {
        if self.clear().is_ok() && fs::remove_file(self.folder.join(LOCK)).is_ok() {
            let _ = fs::remove_dir(&self.folder);
        }
    }

    pub(super) fn remove_dump(&self) {
        let _ = fs::remove_file(self.dump_path());
    }

    /// Removes the segments that have nothing behind `wanted`. Of what is before `needed`, it keeps
    /// at most a quarter of its size.
    pub(super) fn release(&self, wanted: u64, needed: u64) -> Result<(), Fatal> {
        let offset = wanted.max(needed.saturating_sub(self.bytes_max / 4));
        let mut state = self.state();
        while state.segments.get(1).is_some_and(|second| second.0 <= offset) {
            fs::remove_file(self.path_of(state.segments[0].0)).map_err(|it| self.failure(&it))?;
            state.segments.pop_front();
        }
        Ok(())
    }

    /// A reader that has read everything needs more, for a command that is larger than the spool.
    pub(super) fn is_full(&self) -> bool {
        let state = self.state();
        state.read < state.end
            && state.segments.iter().map(|it| it.1).sum::<u64>() >= self.bytes_max
    }

    pub(super) fn writer(&self) -> Result<Writer<'_>, Fatal> {
        let (first, _) = *self.state().segments.back().expect("the spool has begun");
        let file = File::options().append(true).open(self.path_of(first));
        Ok(Writer { spool: self, file: file.map_err(|it| self.failure(&it))?, buffer: Vec::new() })
    }

    /// Reads the writes behind `offset`, which may be beyond the end.
    pub(super) const fn reader(&self, offset: u64) -> Reader<'_> {
        Reader { spool: self, file: None, offset }
    }

    fn recover(&self) -> io::Result<()> {
        let mut state = self.state();
        let label = fs::read(self.folder.join(LABEL)).ok();
        state.label = label.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default();
        for name in names_in(&self.folder)? {
            if let Some(first) = name.strip_prefix(SEGMENT_PREFIX).and_then(|it| it.parse().ok()) {
                state.segments.push_back((first, self.folder.join(&name).metadata()?.len()));
            }
        }
        state.segments.make_contiguous().sort_unstable();
        let Some((first, size)) = state.segments.back_mut() else { return Ok(()) };
        let file = File::options().read(true).write(true).open(self.path_of(*first))?;
        let (mut chunks, mut end, mut bytes) = (BufReader::new(&file), *first, Vec::new());
        *size = 0;
        while read_chunk(&mut chunks, end, &mut bytes)?.is_some() {
            (end, *size) = (end + bytes.len() as u64, *size + (HEADER_BYTES + bytes.len()) as u64);
            bytes.clear();
        }
        file.set_len(*size)?;
        state.end = end;
        file.sync_all()
    }

    fn new_segment(&self, first: u64) -> io::Result<File> {
        let file = File::create(self.path_of(first))?;
        File::open(&self.folder)?.sync_all()?;
        let mut state = self.state();
        state.segments.push_back((first, 0));
        state.end = first;
        Ok(file)
    }

    fn path_of(&self, first: u64) -> PathBuf {
        self.folder.join(format!("{SEGMENT_PREFIX}{first:020}"))
    }

    fn failure(&self, error: &io::Error) -> Fatal {
        failure(&self.folder, error)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Writer<'a> {
    spool: &'a Spool,
    file: File,
    buffer: Vec<u8>,
}

impl Writer<'_> {
    /// The reader gets the bytes at once. They are durable after [`Self::sync`].
    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), Fatal> {
        assert!(bytes.len() <= CHUNK_BYTES_MAX, "a chunk of {} bytes", bytes.len());
        let spool = self.spool;
        let (end, size) = {
            let state = spool.state();
            (state.end, state.segments.back().map_or(0, |last| last.1))
        };
        if size >= SEGMENT_BYTES_MAX.min(spool.bytes_max / 4) {
            self.sync()?;
            self.file = spool.new_segment(end).map_err(|error| spool.failure(&error))?;
        }
        self.buffer.clear();
        self.buffer.extend((bytes.len() as u32).to_le_bytes());
        self.buffer.extend(now_ms().to_le_bytes());
        self.buffer.extend(checksum(end, &self.buffer, bytes).to_le_bytes());
        self.buffer.extend(bytes);
        self.file.write_all(&self.buffer).map_err(|error| spool.failure(&error))?;
        let mut state = spool.state();
        state.end += bytes.len() as u64;
        state.segments.back_mut().expect("the last segment stays").1 += self.buffer.len() as u64;
        spool.changed.notify_all();
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), Fatal> {
        self.file.sync_data().map_err(|error| self.spool.failure(&error))
    }
}

pub(super) struct Reader<'a> {
    spool: &'a Spool,
    /// The open segment: its file, its first offset, and that of its next chunk.
    file: Option<(BufReader<File>, u64, u64)>,
    offset: u64,
}

impl Reader<'_> {
    /// Appends the next bytes to `out`, and returns how long they have waited. `None` if none
    /// arrive within `timeout`.
    pub(super) fn read(
        &mut self,
        out: &mut Vec<u8>,
        timeout: Duration,
    ) -> Result<Option<Duration>, Fatal> {
        let spool = self.spool;
        let segment = {
            let mut state = spool.state();
            state.read = self.offset;
            let waited = spool.changed.wait_timeout_while(state, timeout, |it| it.end <= it.read);
            let state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.end <= self.offset {
                return Ok(None);
            }
            state.segments.iter().rev().map(|it| it.0).find(|&first| first <= self.offset)
        };
        match segment.map_or(Ok(None), |first| self.read_in(first, out)) {
            Ok(Some(at_ms)) => Ok(Some(Duration::from_millis(now_ms().saturating_sub(at_ms)))),
            Ok(None) => Err(Fatal::failed(
                format!("the spool {} is damaged", spool.folder.display()),
                format!("it lacks the writes at offset {}", self.offset),
                "delete it, and run this command again",
            )),
            Err(error) => Err(spool.failure(&error)),
        }
    }

    /// Returns when the bytes have arrived; `None` if they are damaged.
    fn read_in(&mut self, first: u64, out: &mut Vec<u8>) -> io::Result<Option<u64>> {
        let (file, _, next) = match self.file.take().filter(|open| open.1 == first) {
            Some(open) => self.file.insert(open),
            None => {
                let file = BufReader::new(File::open(self.spool.path_of(first))?);
                self.file.insert((file, first, first))
            }
        };
        loop {
            let start = out.len();
            let Some(arrived_ms) = read_chunk(file, *next, out)? else { return Ok(None) };
            let len = (out.len() - start) as u64;
            let skipped = (self.offset - *next).min(len);
            out.drain(start..start + skipped as usize);
            *next += len;
            if *next > self.offset {
                self.offset = *next;
                return Ok(Some(arrived_ms));
            }
        }
    }
}

/// Appends the chunk that begins at `offset` to `out`, and returns when it has arrived. `None` if
/// it is cut off or damaged.
fn read_chunk(file: &mut impl Read, offset: u64, out: &mut Vec<u8>) -> io::Result<Option<u64>> {
    let mut header = Vec::with_capacity(HEADER_BYTES);
    file.take(HEADER_BYTES as u64).read_to_end(&mut header)?;
    let fields = header.split_first_chunk().and_then(|(len, rest)| {
        let (arrived_ms, rest) = rest.split_first_chunk()?;
        let sum = u32::from_le_bytes(*rest.first_chunk()?);
        Some((u32::from_le_bytes(*len) as usize, u64::from_le_bytes(*arrived_ms), sum))
    });
    let Some((len @ ..=CHUNK_BYTES_MAX, arrived_ms, sum)) = fields else { return Ok(None) };
    let start = out.len();
    out.reserve(len);
    let is_whole = file.take(len as u64).read_to_end(out)? == len
        && checksum(offset, &header[..HEADER_BYTES - 4], &out[start..]) == sum;
    Ok(is_whole.then_some(arrived_ms))
}

/// It covers the offset, so a chunk is valid only in its place.
fn checksum(offset: u64, header: &[u8], bytes: &[u8]) -> u32 {
    crc32c_append(crc32c_append(crc32c(&offset.to_le_bytes()), header), bytes)
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as u64)
}

fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    folder.read_dir()?.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect()
}

fn is_content(name: &str) -> bool {
    let is_unfinished = name.starts_with("coracle-") && name.ends_with(".partial");
    [LABEL, DUMP].contains(&name) || name.starts_with(SEGMENT_PREFIX) || is_unfinished
}

fn failure(folder: &Path, error: &io::Error) -> Fatal {
    let fix = "make room or grant access there, or name another folder with --spool";
    Fatal::failed(format!("cannot use the spool {}", folder.display()), error.to_string(), fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1000;

    /// A spool of small segments with 50 chunks, and their bytes.
    fn filled(folder: &Path) -> (Spool, Vec<u8>) {
        let spool = Spool::open(folder, 1024).unwrap();
        spool.begin(START, Label { load: Some(7), ..Label::default() }).unwrap();
        let bytes: Vec<u8> = (0..2000u32).map(|it| (it % 251) as u8).collect();
        let mut writer = spool.writer().unwrap();
        bytes.chunks(40).for_each(|chunk| writer.append(chunk).unwrap());
        (spool, bytes)
    }

    fn read_from(spool: &Spool, offset: u64) -> Result<Vec<u8>, Fatal> {
        let (mut reader, mut out) = (spool.reader(offset), Vec::new());
        while reader.read(&mut out, Duration::ZERO)?.is_some() {}
        Ok(out)
    }

    #[test]
    fn writes_are_read_from_any_offset_and_released_behind_it() {
        let folder = tempfile::tempdir().unwrap();
        let (spool, bytes) = filled(folder.path());
        assert!(spool.is_full());
        for skipped in [0, 1, 39, 40, 199, 200, 201, 1999, 2000] {
            spool.release(START + skipped as u64, 0).unwrap();
            assert_eq!(read_from(&spool, START + skipped as u64).unwrap(), bytes[skipped..]);
        }
        assert!(!spool.is_full() && !spool.reaches(START) && spool.reaches(START + 2000));
        assert_eq!(names_in(folder.path()).unwrap().len(), 3, "lock, label and one segment");
    }

    #[test]
    fn an_unfinished_chunk_is_cut_off_and_damage_before_it_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let (spool, bytes) = filled(folder.path());
        let (last, size) = *spool.state().segments.back().unwrap();
        let (first, last) = (spool.path_of(START), spool.path_of(last));
        drop(spool);
        File::options().write(true).open(last).unwrap().set_len(size - 1).unwrap();

        let spool = Spool::open(folder.path(), 1024).unwrap();
        assert_eq!((spool.end(), spool.label().load), (START + 1960, Some(7)));
        spool.writer().unwrap().append(&bytes[1960..]).unwrap();
        assert_eq!(read_from(&spool, START).unwrap(), bytes);

        let mut damaged = fs::read(&first).unwrap();
        damaged[80] ^= 1;
        fs::write(&first, damaged).unwrap();
        assert!(read_from(&spool, START).unwrap_err().what.contains("is damaged"));
    }

    #[test]
    fn a_folder_in_use_or_with_other_files_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("spool");
        let (spool, _) = filled(&path);
        assert_eq!(Spool::open(&path, 1024).err().unwrap().what, IN_USE);
        assert!(Spool::open(folder.path(), 1024).err().unwrap().cause.contains("other files"));
        spool.remove();
        assert!(!path.exists());
    }
}
