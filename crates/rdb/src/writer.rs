//! Writes a dump file that Redis and Valkey load.
//!
//! The file is written from its first byte to its last, so it may be a pipe. But it begins with its
//! version, and a collection with its number of elements. An [`Outline`] finds both beforehand.

use std::io::{self, Write};

use crate::encode::timed_hash;
use crate::format::{CHECKSUM, Dialect, Extent, kind, opcode};
use crate::{DisputedForm, Group, Record, Stream, Value, encode};

const BUFFER_BYTES: usize = 256 << 10;
const MISSING_PIECE: &str = "a piece of a collection is missing";
const NOT_OUTLINED: &str = "a collection is not the one that was outlined";

/// The RDB version of a file. Each holds what the earlier ones do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// That of Redis 5 and 6.
    V9 = 9,
    /// That of Redis 7.0. It adds libraries of functions, and the counters of streams and groups.
    V10 = 10,
    /// That of Redis 7.2 and the first Valkey. It adds the active times of consumers.
    V11 = 11,
    /// That of Redis 7.4. It adds the times of fields. Valkey does not read it.
    V12 = 12,
    /// That of Valkey 9.0. It has those times in another form. Redis does not read it.
    V80 = 80,
}

impl Version {
    /// The form in which it has the times of fields, if it has them.
    const fn dialect(self) -> Option<Dialect> {
        match self {
            Self::V9 | Self::V10 | Self::V11 => None,
            Self::V12 => Some(Dialect::Redis),
            Self::V80 => Some(Dialect::Valkey),
        }
    }

    const fn stream_kind(self) -> u8 {
        match self {
            Self::V9 => kind::STREAM_1,
            Self::V10 => kind::STREAM_2,
            Self::V11 | Self::V12 | Self::V80 => kind::STREAM_3,
        }
    }

    /// Both forms have nine bytes.
    fn header(self) -> String {
        match self {
            Self::V80 => format!("VALKEY{:03}", self as u16),
            _ => format!("REDIS{:04}", self as u16),
        }
    }
}

/// Counts what not every file holds for every server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Streams whose number of added entries or greatest deleted id needs version 10.
    pub stream_counters: u64,
    /// Groups whose number of read entries, from which the lag follows, needs version 10.
    pub group_counters: u64,
    /// Consumers whose time of the last successful read needs version 11.
    pub active_times: u64,
    /// Hashes whose fields expire, which needs version 12 or 80.
    pub timed_hashes: u64,
    /// Stream entries that depend on the [`DisputedForm`].
    pub disputed_entries: u64,
}

/// What must be known of all records before the first is written.
#[derive(Debug, Default)]
pub struct Outline {
    needs: Needs,
    /// Of each collection that has several pieces.
    shapes: Vec<Shape>,
    open: Seen,
}

/// What comes before the elements of a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Shape {
    rows: u64,
    has_field_times: bool,
}

/// The pieces of one key so far.
#[derive(Debug, Default)]
struct Seen {
    shape: Shape,
    extent: Extent,
    groups: Vec<Group>,
}

impl Outline {
    /// Takes what [`Writer::write`] will get.
    pub fn add(&mut self, record: &Record) {
        self.open.add(&record.value);
        if let Value::Stream(piece) = &record.value {
            let disputed =
                piece.entries.iter().filter(|it| encode::stream::has_disputed_length(it));
            self.needs.disputed_entries += disputed.count() as u64;
        }
        if !record.is_last {
            return;
        }
        let Seen { shape, extent, groups } = std::mem::take(&mut self.open);
        self.shapes.extend((!record.is_first).then_some(shape));
        self.needs.timed_hashes += u64::from(shape.has_field_times);
        let Value::Stream(Stream { head, .. }) = &record.value else { return };
        self.needs.stream_counters += u64::from(*head != extent.assumed_head(head.last_id));
        for group in groups {
            let assumed = extent.assumed_read(head.last_id, group.last_id);
            let differs = group.entries_read.is_some_and(|read| Some(read) != assumed);
            self.needs.group_counters += u64::from(differs);
            let differing = group.consumers.iter().filter(|it| it.active_at_ms != it.seen_at_ms);
            self.needs.active_times += differing.count() as u64;
        }
    }

    /// What the records so far need.
    pub const fn needs(&self) -> Needs {
        self.needs
    }
}

/// Turns [`Record`]s into a dump. Databases may come in any order. It leaves out those [`Needs`]
/// that its version does not meet. It holds one piece, and the groups of one stream.
pub struct Writer<W> {
    out: W,
    version: Version,
    form: DisputedForm,
    shapes: std::vec::IntoIter<Shape>,
    buffer: Vec<u8>,
    /// Of all before the buffer.
    checksum: crc::Digest<'static, u64, crc::Table<16>>,
    database: Option<u32>,
    /// A collection whose last piece is still to come, with the shape that the file has announced.
    open: Option<(Shape, Seen)>,
}

impl<W: Write> Writer<W> {
    /// Begins a dump whose keys have one piece each. `out` needs no buffer.
    pub fn new(out: W, version: Version) -> Self {
        Self::outlined(out, version, DisputedForm::New, Outline::default())
    }

    /// Begins a dump of the records that `outline` has seen.
    pub fn outlined(out: W, version: Version, form: DisputedForm, outline: Outline) -> Self {
        let (shapes, buffer) = (outline.shapes.into_iter(), version.header().into_bytes());
        let checksum = CHECKSUM.digest();
        Self { out, version, form, shapes, buffer, checksum, database: None, open: None }
    }

    /// Adds the source of a library of functions.
    ///
    /// # Errors
    /// As [`Self::write`], and `InvalidInput` in version 9.
    pub fn write_library(&mut self, source: &[u8]) -> io::Result<()> {
        if self.open.is_some() || self.version == Version::V9 {
            return Err(invalid("the file has no place for a library"));
        }
        self.buffer.push(opcode::FUNCTIONS);
        encode::string(source, &mut self.buffer);
        self.flush()
    }

    /// Adds a key, or a piece of one. No key may come twice.
    ///
    /// # Errors
    /// Those of the output, and `InvalidInput` if the pieces of a key do not follow each other, or
    /// are not those of the outline.
    pub fn write(&mut self, record: &Record) -> io::Result<()> {
        let (announced, mut seen) = match (self.open.take(), record.is_first) {
            (None, true) => (None, Seen::default()),
            (Some((shape, seen)), false) => (Some(shape), seen),
            _ => return Err(invalid(MISSING_PIECE)),
        };
        seen.add(&record.value);
        let shape = match announced {
            Some(shape) => shape,
            None if record.is_last => seen.shape,
            None => self.shapes.next().ok_or_else(|| invalid(NOT_OUTLINED))?,
        };
        let dialect = self.version.dialect().filter(|_| shape.has_field_times);
        if record.is_first {
            self.begin(record, shape.rows, dialect);
        }
        let out = &mut self.buffer;
        match (&record.value, dialect) {
            (Value::Hash(fields, times), Some(it)) => timed_hash::rows(fields, times, it, out),
            (value, _) => encode::rows(value, self.form, out),
        }
        if !record.is_last {
            self.open = Some((shape, seen));
        } else if seen.shape != shape {
            return Err(invalid(NOT_OUTLINED));
        } else if let Value::Stream(piece) = &record.value {
            let kind = self.version.stream_kind();
            encode::stream::tail(seen.extent, piece.head, &seen.groups, kind, out);
        }
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Ends the dump. The caller makes it durable.
    ///
    /// # Errors
    /// As [`Self::write`].
    pub fn finish(mut self) -> io::Result<()> {
        if self.open.is_some() {
            return Err(invalid(MISSING_PIECE));
        }
        self.buffer.push(opcode::END);
        self.checksum.update(&self.buffer);
        self.buffer.extend(self.checksum.finalize().to_le_bytes());
        self.out.write_all(&self.buffer)?;
        self.out.flush()
    }

    /// Writes all that comes before the rows of a key. Only a hash with times has a `dialect`.
    fn begin(&mut self, record: &Record, rows: u64, dialect: Option<Dialect>) {
        let out = &mut self.buffer;
        if self.database.replace(record.database) != Some(record.database) {
            out.push(opcode::SELECT);
            encode::number(record.database.into(), out);
        }
        if let Some(unix_ms) = record.expires_at_ms {
            out.push(opcode::EXPIRY_MS);
            out.extend(i64::try_from(unix_ms).unwrap_or(i64::MAX).to_le_bytes());
        }
        let plain = encode::kind_of(&record.value, self.version.stream_kind());
        out.push(dialect.map_or(plain, timed_hash::kind_of));
        encode::string(&record.key, out);
        if let Some(dialect) = dialect {
            timed_hash::head(dialect, out);
        }
        match &record.value {
            Value::String(string) => encode::string(string, out),
            _ => encode::number(rows, out),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.checksum.update(&self.buffer);
        self.out.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

impl Seen {
    fn add(&mut self, value: &Value) {
        self.shape.rows += encode::row_count(value);
        match value {
            Value::Hash(..) => self.shape.has_field_times |= value.has_expiring_fields(),
            Value::Stream(piece) => self.add_stream(piece),
            _ => {}
        }
    }

    fn add_stream(&mut self, piece: &Stream) {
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

fn invalid(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, text)
}
