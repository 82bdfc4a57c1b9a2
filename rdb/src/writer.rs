//! Writes a dump file that Redis and Valkey load.

use std::io::{self, Read, Seek, SeekFrom, Write};

use crate::encode::timed_hash;
use crate::format::{CHECKSUM, Dialect, Extent, FUNCTIONS_VERSION, LENGTH_64, kind, opcode};
use crate::{Group, Record, Stream, StreamHead, Value, encode};

const BUFFER_BYTES: usize = 256 << 10;

/// The RDB version of a file, unless functions or expiring fields [raise it](Writer::version).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// For Redis 5 and later, and Valkey. It lacks what [`Dropped`] counts.
    #[default]
    V9 = 9,
    /// For Redis 7.2 and later, and Valkey. It holds every [`Value`].
    V11 = 11,
}

/// What a file does not hold, where a server will assume something else.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Streams that lose their number of added entries, or their greatest deleted id.
    pub stream_counters: u64,
    /// Groups that lose their number of read entries, from which the lag follows.
    pub group_counters: u64,
    /// Consumers that lose the time of their last successful read.
    pub active_times: u64,
    /// Stream entries with a string of 16,378 or 2,097,146 bytes, which no file holds for all
    /// servers. Version 9 suits those before Redis 8.8 and Valkey 9.1, and version 11 the others.
    pub disputed_entries: u64,
}

/// Turns [`Record`]s into a dump. Databases may come in any order.
///
/// A collection begins with its number of elements, which is known only after its last piece. So
/// the writer fills that in later, and reads the file once more for the checksum. It holds one
/// piece, and the groups of one stream.
#[derive(Debug)]
pub struct Writer<F> {
    file: F,
    version: Version,
    dialect: Dialect,
    /// See [`Writer::version`].
    raised_version: u16,
    /// What follows the `written_bytes` that the file has.
    buffer: Vec<u8>,
    written_bytes: u64,
    database: Option<u32>,
    open: Option<Open>,
    dropped: Dropped,
}

/// A collection whose last piece is still to come.
#[derive(Debug, Default)]
struct Open {
    /// Where the file has room for `rows`, unless the key has only one piece.
    count_offset: Option<u64>,
    rows: u64,
    has_field_times: bool,
    extent: Extent,
    groups: Vec<Group>,
}

impl<F: Read + Write + Seek> Writer<F> {
    /// Begins a dump in an empty file, which needs no buffer.
    pub fn new(file: F, version: Version) -> Self {
        Self::in_dialect(file, version, Dialect::default())
    }

    /// As [`Self::new`]. The dialect matters only if fields expire.
    pub fn in_dialect(file: F, version: Version, dialect: Dialect) -> Self {
        let raised_version = version as u16;
        Self {
            file,
            version,
            dialect,
            raised_version,
            buffer: header(raised_version).into_bytes(),
            written_bytes: 0,
            database: None,
            open: None,
            dropped: Dropped::default(),
        }
    }

    /// The version that the file needs for what it holds so far.
    pub const fn version(&self) -> u16 {
        self.raised_version
    }

    /// Adds the source of a library of functions.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn write_library(&mut self, source: &[u8]) -> io::Result<()> {
        if self.open.is_some() {
            return Err(missing_piece());
        }
        self.raised_version = self.raised_version.max(FUNCTIONS_VERSION);
        self.buffer.push(opcode::FUNCTIONS);
        encode::string(source, &mut self.buffer);
        self.flush()
    }

    /// Adds a key, or a piece of one. No key may come twice.
    ///
    /// # Errors
    /// Those of the file, and `InvalidInput` if the pieces of a key do not follow each other.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        self.write_timed(record, &[])
    }

    /// As [`Self::write`], with the [times](crate::Timed::field_times) of a hash.
    ///
    /// # Errors
    /// The same, and `InvalidInput` if a piece has times and the first one had none.
    pub fn write_timed(&mut self, record: &Record, field_times: &[u64]) -> io::Result<()> {
        let mut open = match (self.open.take(), record.is_first) {
            (None, true) => self.begin(record, !field_times.is_empty()),
            (Some(open), false) => open,
            _ => return Err(missing_piece()),
        };
        match &record.value {
            Value::Hash(fields) if open.has_field_times => {
                timed_hash::rows(fields, field_times, self.dialect, &mut self.buffer);
            }
            value if field_times.is_empty() => {
                encode::rows(value, self.stream_kind(), &mut self.buffer);
            }
            _ => {
                let text = "only a hash that begins with times can have any";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
        }
        open.rows += encode::row_count(&record.value);
        if let Value::Stream(piece) = &record.value {
            open.add(piece);
            let disputed =
                piece.entries.iter().filter(|it| encode::stream::has_disputed_length(it));
            self.dropped.disputed_entries += disputed.count() as u64;
            if record.is_last {
                self.end_stream(&open, piece.head);
            }
        }
        if !record.is_last {
            self.open = Some(open);
        } else if let Some(offset) = open.count_offset {
            self.flush()?;
            self.file.seek(SeekFrom::Start(offset))?;
            self.file.write_all(&open.rows.to_be_bytes())?;
            self.file.seek(SeekFrom::End(0))?;
        }
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Ends the dump. The caller makes it durable.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn finish(mut self) -> io::Result<Dropped> {
        if self.open.is_some() {
            return Err(missing_piece());
        }
        self.buffer.push(opcode::END);
        self.flush()?;
        self.file.rewind()?;
        self.file.write_all(header(self.raised_version).as_bytes())?;
        self.file.rewind()?;
        let (mut digest, mut left) = (CHECKSUM.digest(), self.written_bytes);
        while left > 0 {
            self.buffer.resize(left.min(BUFFER_BYTES as u64) as usize, 0);
            self.file.read_exact(&mut self.buffer)?;
            digest.update(&self.buffer);
            left -= self.buffer.len() as u64;
        }
        self.file.write_all(&digest.finalize().to_le_bytes())?;
        self.file.flush().map(|()| self.dropped)
    }

    /// Writes all that comes before the rows of a key.
    fn begin(&mut self, record: &Record, has_field_times: bool) -> Open {
        let kind = match has_field_times {
            true => timed_hash::kind_of(self.dialect),
            false => encode::kind_of(&record.value, self.stream_kind()),
        };
        let out = &mut self.buffer;
        if self.database.replace(record.database) != Some(record.database) {
            out.push(opcode::SELECT);
            encode::number(record.database.into(), out);
        }
        if let Some(unix_ms) = record.expires_at_ms {
            out.push(opcode::EXPIRY_MS);
            out.extend(i64::try_from(unix_ms).unwrap_or(i64::MAX).to_le_bytes());
        }
        out.push(kind);
        encode::string(&record.key, out);
        if has_field_times {
            self.raised_version = self.dialect.field_times_version();
            timed_hash::head(self.dialect, out);
        }
        let mut open = Open { has_field_times, ..Open::default() };
        match &record.value {
            Value::String(string) => encode::string(string, out),
            whole if record.is_last => encode::number(encode::row_count(whole), out),
            _ => {
                out.push(LENGTH_64);
                open.count_offset = Some(self.written_bytes + out.len() as u64);
                out.extend([0; 8]);
            }
        }
        open
    }

    fn end_stream(&mut self, Open { extent, groups, .. }: &Open, head: StreamHead) {
        encode::stream::tail(*extent, head, groups, self.stream_kind(), &mut self.buffer);
        if self.version == Version::V11 {
            return;
        }
        self.dropped.stream_counters += u64::from(head != extent.assumed_head(head.last_id));
        for group in groups {
            let assumed = extent.assumed_read(head.last_id, group.last_id);
            let is_lost = group.entries_read.is_some_and(|read| Some(read) != assumed);
            self.dropped.group_counters += u64::from(is_lost);
            let differing = group.consumers.iter().filter(|it| it.active_at_ms != it.seen_at_ms);
            self.dropped.active_times += differing.count() as u64;
        }
    }

    const fn stream_kind(&self) -> u8 {
        match self.version {
            Version::V9 => kind::STREAM_1,
            Version::V11 => kind::STREAM_3,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all(&self.buffer)?;
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Open {
    fn add(&mut self, piece: &Stream) {
        piece.entries.iter().for_each(|entry| self.extent.add(entry.id));
        for group in &piece.groups {
            let Some(known) = self.groups.last_mut().filter(|it| it.name == group.name) else {
                self.groups.push(group.clone());
                continue;
            };
            for consumer in &group.consumers {
                match known.consumers.last_mut().filter(|it| it.name == consumer.name) {
                    Some(known) => known.pending.extend(&consumer.pending),
                    None => known.consumers.push(consumer.clone()),
                }
            }
        }
    }
}

/// Both forms have nine bytes.
fn header(version: u16) -> String {
    match Dialect::of(version) {
        Some(Dialect::Valkey) => format!("VALKEY{version:03}"),
        _ => format!("REDIS{version:04}"),
    }
}

fn missing_piece() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "a piece of a collection is missing")
}
