//! Reads a dump file from its first byte to its last.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};

use crc::{Digest, Table};

use crate::decode::{
    Cursor, Input, Item, Start, module_name, pass_key_metadata, pass_module_parts,
};
use crate::format::{CHECKSUM, Dialect, opcode};
use crate::{Error, Record, Unsupported, Value};

const PIECE_BYTES: usize = 256 << 10;
const PIECE_ITEMS: usize = 16_384;
const BUFFER_BYTES: usize = 64 << 10;
/// What may follow the end.
const TAIL_BYTES_MAX: u64 = 4096;
/// Older files end without a checksum.
const CHECKSUM_SINCE_VERSION: u16 = 5;

/// What a dump holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry {
    /// A key, or a piece of about 256 KiB or 16,384 elements.
    Record(Record),
    /// The source of a library of functions.
    Library(Vec<u8>),
    /// Something that no record says. If it is a part of a key, it follows the key's last piece.
    Unsupported {
        /// What it is.
        what: Unsupported,
        /// The database and the key that it belongs to.
        key: Option<(u32, Vec<u8>)>,
    },
}

/// The entries of a dump of Redis or Valkey, which may be any bytes.
///
/// The checksum comes last, so no entry can be trusted before the end was reached. Like the
/// servers, it leaves out empty collections other than streams, and hash fields that had expired
/// when the dump was made. It holds one piece, the longest string of the file, and the pending
/// entries of one group.
pub struct Reader<R> {
    input: Input<Summed<R>>,
    len: u64,
    version: u16,
    dialect: Dialect,
    server: Option<String>,
    has_slot_info: bool,
    dumped_at_ms: u64,
    database: u32,
    /// The type or opcode behind the last key, if it has been read.
    next_opcode: Option<u8>,
    /// The collection whose next piece is due.
    open: Option<Open>,
    /// What the last key has lost.
    queued: VecDeque<Entry>,
    /// That of the file's bytes, once they are read.
    checksum: Option<u64>,
}

struct Open {
    cursor: Cursor,
    /// The next piece so far.
    record: Record,
    /// What did not fit into the piece before.
    carried: Option<Item>,
}

impl<R: Read> Reader<R> {
    /// Reads the header of a dump of `len` bytes. `source` needs no buffer.
    ///
    /// # Errors
    /// [`Error::NoDump`], [`Error::Version`] and [`Error::Io`].
    pub fn new(source: R, len: u64) -> Result<Self, Error> {
        let mut input = Input::new(Summed::new(source), len, u64::MAX);
        let header = input.bytes(len.min(9))?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let digits = digits.filter(|it| header.len() == 9 && it.iter().all(u8::is_ascii_digit));
        let digits = digits.ok_or_else(|| Error::NoDump(guess(&header)))?;
        let version = digits.iter().fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'));
        let named = if header[0] == b'V' { Dialect::Valkey } else { Dialect::Redis };
        let dialect = Dialect::of(version).filter(|&dialect| dialect == named);
        Ok(Self {
            input,
            len,
            version,
            dialect: dialect.ok_or(Error::Version(version))?,
            server: None,
            has_slot_info: false,
            dumped_at_ms: 0,
            database: 0,
            next_opcode: None,
            open: None,
            queued: VecDeque::new(),
            checksum: None,
        })
    }

    /// The RDB version.
    pub const fn version(&self) -> u16 {
        self.version
    }

    /// Who wrote the dump, such as `Redis 7.2.4`. It is known after the first entry, and may be
    /// any text.
    pub fn server(&self) -> Option<&str> {
        self.server.as_deref()
    }

    /// Whether the dump has named slots so far, as a node of a cluster does from Redis 7.4 and
    /// Valkey 8 on.
    pub const fn has_slot_info(&self) -> bool {
        self.has_slot_info
    }

    /// Bytes that were read so far.
    pub const fn offset(&self) -> u64 {
        self.len - self.input.left_bytes()
    }

    /// The CRC-64 of the dump once it has ended, also if the file has none.
    pub const fn checksum(&self) -> Option<u64> {
        self.checksum
    }

    /// The next entry, or `None` if the dump has ended and is whole.
    ///
    /// # Errors
    /// If the dump cannot be read. The reader is of no further use then.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            if let Some(open) = self.open.take() {
                if let Some(mut record) = self.piece(open)? {
                    if record.is_last {
                        self.member_times(&mut record)?;
                    }
                    return Ok(Some(Entry::Record(record)));
                }
            } else if let Some(event) = self.queued.pop_front() {
                return Ok(Some(event));
            } else if self.checksum.is_some() {
                return Ok(None);
            } else if let Some(event) = self.advance()? {
                return Ok(Some(event));
            }
        }
    }

    /// Reads up to the next key, library, unsupported thing or the end.
    fn advance(&mut self) -> Result<Option<Entry>, Error> {
        let (mut expires_at_ms, mut has_metadata) = (None, false);
        let what = loop {
            let input = &mut self.input;
            match self.next_opcode.take().map_or_else(|| input.byte(), Ok)? {
                opcode::END => return self.end().map(|()| None),
                opcode::SELECT => {
                    let number = input.number()?.try_into();
                    self.database = number.map_err(|_| Error::Malformed("no such database"))?;
                }
                opcode::EXPIRY_MS => expires_at_ms = expiry(input.time_ms()?),
                opcode::EXPIRY_SECONDS => {
                    expires_at_ms = expiry(i64::from(i32::from_le_bytes(input.array()?)) * 1000);
                }
                opcode::AUX => {
                    let name = input.string()?;
                    self.aux(&name)?;
                }
                opcode::FREQUENCY => input.byte().map(drop)?,
                opcode::IDLE => input.pass_numbers(1)?,
                opcode::RESIZE => input.pass_numbers(2)?,
                opcode::SLOT_INFO => self.has_slot_info = input.pass_numbers(3).map(|()| true)?,
                opcode::FUNCTIONS => return input.string().map(|it| Some(Entry::Library(it))),
                opcode::MODULE_DATA => {
                    let name = module_name(input.number()?);
                    break pass_module_parts(input).map(|()| Unsupported::ModuleData(name))?;
                }
                opcode::VALKEY_SLOT_IMPORT if self.dialect == Dialect::Valkey => {
                    return Err(Error::Unsupported(Unsupported::SlotImport));
                }
                opcode::KEY_METADATA => has_metadata = pass_key_metadata(input).map(|()| true)?,
                // No key follows an opcode, so it must not be read as one.
                unknown @ 128.. => return Err(Error::Unsupported(Unsupported::Type(unknown))),
                kind => return self.key(kind, expires_at_ms, has_metadata),
            }
        };
        Ok(Some(Entry::Unsupported { what, key: None }))
    }

    /// KeyDB writes the times of members as auxiliary fields behind their key. A hash in one piece
    /// gets them as times of its fields.
    fn member_times(&mut self, record: &mut Record) -> Result<(), Error> {
        let Record { key, value, is_first, .. } = record;
        let (fields, field_times) = match value {
            Value::Hash(fields, times) if *is_first => (Some(&*fields), times),
            _ => (None, &mut Vec::new()),
        };
        let (mut member, mut positions, mut has_lost) = (None, None, false);
        loop {
            let next = self.input.byte()?;
            if next != opcode::AUX {
                self.next_opcode = Some(next);
                break;
            }
            match &self.input.string()?[..] {
                b"keydb-subexpire-key" => member = Some(self.input.string()?),
                b"keydb-subexpire-when" => {
                    let at_ms = String::from_utf8_lossy(&self.input.string()?).parse::<i64>();
                    let at_ms = at_ms.map_err(|_| Error::Malformed("a time is not a number"))?;
                    let position = fields.zip(member.take()).and_then(|(fields, member)| {
                        let all = || fields.iter().map(|it| &it.0).zip(0..).collect();
                        let positions: &BTreeMap<_, usize> = positions.get_or_insert_with(all);
                        field_times.resize(fields.len(), 0);
                        positions.get(&member).copied()
                    });
                    match position {
                        Some(position) => field_times[position] = expiry(at_ms).unwrap_or(0),
                        // Also for a field that the hash lacks: KeyDB cuts names at a zero byte.
                        None => has_lost = true,
                    }
                }
                name => self.aux(name)?,
            }
        }
        if has_lost {
            self.queue(Unsupported::MemberExpiry, key);
        }
        Ok(())
    }

    /// Reads the value of an auxiliary field.
    fn aux(&mut self, name: &[u8]) -> Result<(), Error> {
        let server = match name {
            b"shard-count" | b"shard-id" | b"search-index" => {
                return Err(Error::Unsupported(Unsupported::SnapshotPart));
            }
            b"slot-info" => {
                self.has_slot_info = true;
                return self.input.pass_string();
            }
            b"valkey-ver" => "Valkey",
            b"redis-ver" if self.server.is_none() => "Redis",
            b"aof-base" => {
                return if self.input.string()? == b"1" { Err(Error::AofBase) } else { Ok(()) };
            }
            b"ctime" => {
                let seconds = String::from_utf8_lossy(&self.input.string()?).parse().unwrap_or(0);
                self.dumped_at_ms = u64::saturating_mul(seconds, 1000);
                return Ok(());
            }
            _ => return self.input.pass_string(),
        };
        let mut version = self.input.string()?;
        version.truncate(32);
        self.server = Some(format!("{server} {}", String::from_utf8_lossy(&version)));
        Ok(())
    }

    fn key(
        &mut self,
        kind: u8,
        expires_at_ms: Option<u64>,
        has_metadata: bool,
    ) -> Result<Option<Entry>, Error> {
        let (database, key) = (self.database, self.input.string()?);
        if has_metadata {
            self.queue(Unsupported::KeyMetadata, &key);
        }
        let record = |key, value| Record {
            database,
            key,
            expires_at_ms,
            value,
            is_first: true,
            is_last: true,
        };
        match Cursor::start(&mut self.input, self.dialect, kind, self.dumped_at_ms)? {
            Start::String(it) => {
                return Ok(Some(Entry::Record(record(key, Value::String(it)))));
            }
            Start::Unsupported(what) => self.queue(what, &key),
            Start::Collection(cursor) => {
                let record = record(key, cursor.empty_value());
                self.open = Some(Open { cursor, record, carried: None });
            }
        }
        Ok(None)
    }

    /// The next piece; `None` for an empty collection.
    fn piece(&mut self, open: Open) -> Result<Option<Record>, Error> {
        let Open { mut cursor, mut record, mut carried } = open;
        let (mut bytes, mut items) = (0, 0);
        while let Some(item) =
            carried.take().map_or_else(|| cursor.next(&mut self.input), |it| Ok(Some(it)))?
        {
            // A large element gets a piece of its own, so that it fits into a command.
            let is_full = items >= PIECE_ITEMS || bytes + item.bytes() > PIECE_BYTES;
            if is_full && bytes > 0 && !matches!(item, Item::Head(_)) {
                let (key, value) = (record.key.clone(), item.piece_after(&record.value));
                let next = Record { key, value, is_first: false, ..record };
                self.open = Some(Open { cursor, record: next, carried: Some(item) });
                return Ok(Some(Record { is_last: false, ..record }));
            }
            (bytes, items) = (bytes + item.bytes(), items + 1);
            item.add_to(&mut record.value);
        }
        cursor.take_losses().into_iter().for_each(|what| self.queue(what, &record.key));
        Ok((items > 0).then_some(record))
    }

    fn queue(&mut self, what: Unsupported, key: &[u8]) {
        self.queued
            .push_back(Entry::Unsupported { what, key: Some((self.database, key.to_vec())) });
    }

    fn end(&mut self) -> Result<(), Error> {
        let checksum = self.input.source().checksum();
        if self.version >= CHECKSUM_SINCE_VERSION {
            // With `rdbchecksum no` a server writes zero.
            let stored = u64::from_le_bytes(self.input.array()?);
            if stored != 0 && stored != checksum {
                return Err(Error::Checksum);
            }
        }
        // `redis-cli --rdb -` cannot cut off the mark that ends a transfer, or the newlines that a
        // server may send behind it. Servers ignore all that follows, but it may be more data.
        let rest = self.input.left_bytes();
        let tail = self.input.bytes(rest.min(TAIL_BYTES_MAX))?;
        let is_padding = |byte: &u8| byte.is_ascii_hexdigit() || b"\r\n\0".contains(byte);
        match tail.first() {
            Some(b'*' | b'#') => return Err(Error::AppendOnly),
            _ if rest <= TAIL_BYTES_MAX && tail.iter().all(is_padding) => {}
            _ => return Err(Error::Malformed("bytes follow the end of the dump")),
        }
        self.checksum = Some(checksum);
        Ok(())
    }
}

/// -1 is none. Other times before 1970 have passed, like 1.
fn expiry(unix_ms: i64) -> Option<u64> {
    (unix_ms != -1).then(|| unix_ms.max(1).cast_unsigned())
}

/// What a file is that people mistake for a dump.
fn guess(header: &[u8]) -> &'static str {
    match header {
        [] => "empty",
        [0x1F, 0x8B, ..] => "compressed with gzip",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => "compressed with zstd",
        [0x04, 0x22, 0x4D, 0x18, ..] => "compressed with LZ4",
        [b'P', b'K', 3, 4, ..] => "a zip archive",
        [b'*', b'0'..=b'9', ..] | [b'#', b'T', b'S', ..] => "an append-only file",
        [b'f', b'i', b'l', b'e', b' ', ..] => "the manifest of an append-only file",
        _ => "not an RDB file, which begins with REDIS or VALKEY and a version",
    }
}

/// Buffers a source, and sums what is taken from it a buffer at a time.
struct Summed<R> {
    source: R,
    buffer: Vec<u8>,
    /// `buffer[taken..filled]` is still to be taken.
    taken: usize,
    filled: usize,
    /// Of all before the buffer.
    digest: Digest<'static, u64, Table<16>>,
}

impl<R> Summed<R> {
    fn new(source: R) -> Self {
        let (buffer, digest) = (vec![0; BUFFER_BYTES], CHECKSUM.digest());
        Self { source, buffer, taken: 0, filled: 0, digest }
    }

    fn checksum(&self) -> u64 {
        let mut digest = self.digest.clone();
        digest.update(&self.buffer[..self.taken]);
        digest.finalize()
    }
}

impl<R: Read> Read for Summed<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.filled {
            self.digest.update(&self.buffer[..self.taken]);
            (self.taken, self.filled) = (0, 0);
            self.filled = self.source.read(&mut self.buffer)?;
        }
        let len = out.len().min(self.filled - self.taken);
        out[..len].copy_from_slice(&self.buffer[self.taken..][..len]);
        self.taken += len;
        Ok(len)
    }
}
