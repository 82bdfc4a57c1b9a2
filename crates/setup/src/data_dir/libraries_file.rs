//! The libraries of functions as the controller stores them, and `libraries.bin`, the node's copy.
//!
//! Numbers are little-endian. A *field* is a length, u32, and so many bytes.
//!
//! | what | layout |
//! |---|---|
//! | the file | the version, u64; the document; the CRC32C of both, u32 |
//! | the document | the format, 1, as a byte; its libraries |
//! | a library | fields with its name, its digest, its source and its functions |
//! | a function | a field with its name; its flags, u8; 0, or 1 and a field with its description |

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use coracle_crc::crc32c;
use coracle_engine::StoredDocument;

use super::files::{disk, replace};
use crate::fatal::{Exit, Fatal};

/// The file with the libraries.
pub(super) const LIBRARIES: &str = "libraries.bin";
const FORMAT: u8 = 1;

/// One version of all libraries of functions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredLibraries {
    /// Counts the changes; 0 means that nothing was ever stored.
    pub version: u64,
    /// In the order of their names.
    pub libraries: Vec<Arc<StoredLibrary>>,
}

/// A library, with all that a node needs to know without running it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLibrary {
    /// The name in its first line.
    pub name: String,
    /// The SHA-1 digest of its source.
    pub digest: [u8; 20],
    /// As `FUNCTION LOAD` took it.
    pub source: Vec<u8>,
    /// In the order in which it registers them.
    pub functions: Vec<StoredFunction>,
}

/// A function of a [`StoredLibrary`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFunction {
    /// As it was registered.
    pub name: String,
    /// The bits of its flags.
    pub flags: u8,
    /// Its description, if it has one.
    pub description: Option<Vec<u8>>,
}

impl StoredLibraries {
    /// Bytes of all libraries as they are stored. Each change sends them to every node.
    pub const BYTES_MAX: usize = 4 << 20;

    /// Reads the controller's document; `None` if it is something else.
    pub fn decode(stored: &StoredDocument) -> Option<Self> {
        let libraries = list(stored.bytes.strip_prefix(&[FORMAT])?, |bytes| {
            let (name, digest) = (name(bytes)?, field(bytes)?.try_into().ok()?);
            let (source, functions) = (field(bytes)?.to_vec(), list(field(bytes)?, function)?);
            Some(Arc::new(StoredLibrary { name, digest, source, functions }))
        })?;
        Some(Self { version: stored.version, libraries })
    }

    /// The document for the controller.
    pub fn encode(&self) -> StoredDocument {
        let mut bytes = vec![FORMAT];
        for library in &self.libraries {
            let mut functions = Vec::new();
            for StoredFunction { name, flags, description } in &library.functions {
                put_field(name.as_bytes(), &mut functions);
                functions.extend([*flags, u8::from(description.is_some())]);
                description.iter().for_each(|text| put_field(text, &mut functions));
            }
            for part in [library.name.as_bytes(), &library.digest, &library.source, &functions] {
                put_field(part, &mut bytes);
            }
        }
        StoredDocument { version: self.version, bytes: bytes.into() }
    }

    /// The source of each library, as in a payload of `FUNCTION DUMP`.
    pub fn sources(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.iter().map(|library| library.source.as_slice())
    }
}

/// The file in which a data directory keeps the libraries.
#[derive(Debug)]
pub struct LibrariesFile {
    dir: PathBuf,
}

impl LibrariesFile {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The saved libraries, if any were ever stored.
    ///
    /// # Errors
    /// If the file is damaged.
    pub fn read(&self) -> Result<Option<StoredLibraries>, Fatal> {
        let path = self.dir.join(LIBRARIES);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(disk("cannot read", &path)(error)),
        };
        unseal(&bytes).map(Some).ok_or_else(|| {
            Fatal::new(
                Exit::DataDamaged,
                format!("{} is damaged", path.display()),
                "its checksum or its format is wrong",
                "start the node, which fetches the libraries from the cluster again",
            )
        })
    }

    /// Saves the document of [`StoredLibraries::encode`] durably.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn write(&self, stored: &StoredDocument) -> Result<(), Fatal> {
        let mut bytes = [&stored.version.to_le_bytes(), &*stored.bytes].concat();
        bytes.extend(crc32c(&bytes).to_le_bytes());
        replace(&self.dir, LIBRARIES, &bytes)
    }
}

fn unseal(bytes: &[u8]) -> Option<StoredLibraries> {
    let (content, sum) = bytes.split_last_chunk()?;
    let (version, bytes) = content.split_first_chunk()?;
    let stored = StoredDocument { version: u64::from_le_bytes(*version), bytes: bytes.into() };
    (crc32c(content) == u32::from_le_bytes(*sum)).then(|| StoredLibraries::decode(&stored))?
}

fn put_field(field: &[u8], out: &mut Vec<u8>) {
    out.extend(u32::try_from(field.len()).expect("libraries are far smaller").to_le_bytes());
    out.extend_from_slice(field);
}

fn list<T>(mut bytes: &[u8], take: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    std::iter::from_fn(|| (!bytes.is_empty()).then(|| take(&mut bytes))).collect()
}

fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..length as usize)
}

fn name(bytes: &mut &[u8]) -> Option<String> {
    String::from_utf8(field(bytes)?.to_vec()).ok()
}

fn function(bytes: &mut &[u8]) -> Option<StoredFunction> {
    let (name, flags) = (name(bytes)?, *bytes.split_off_first()?);
    let description = match bytes.split_off_first()? {
        0 => None,
        1 => Some(field(bytes)?.to_vec()),
        _ => return None,
    };
    Some(StoredFunction { name, flags, description })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> StoredLibraries {
        let function = |name: &str, flags, description| StoredFunction {
            name: name.to_owned(),
            flags,
            description,
        };
        let functions = vec![function("f", 1, None), function("g", 2, Some(b"d".to_vec()))];
        let (name, source) = ("l".to_owned(), b"\xFF".to_vec());
        let library = StoredLibrary { name, digest: [b'#'; 20], source, functions };
        StoredLibraries { version: 3, libraries: vec![Arc::new(library)] }
    }

    #[test]
    fn the_format_of_the_document_stays() {
        let want = b"\x01\x01\0\0\0l\x14\0\0\0####################\x01\0\0\0\xFF\x13\0\0\0\
            \x01\0\0\0f\x01\0\x01\0\0\0g\x02\x01\x01\0\0\0d";
        assert_eq!(*example().encode().bytes, *want);
        for end in (0..want.len()).filter(|&end| end != 1) {
            let cut = StoredDocument { version: 3, bytes: want[..end].into() };
            assert_eq!(StoredLibraries::decode(&cut), None, "{end}");
        }
    }

    #[test]
    fn the_file_is_read_back_unless_a_byte_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let file = LibrariesFile::new(dir.path());
        assert_eq!(file.read().unwrap(), None);
        file.write(&example().encode()).unwrap();
        assert_eq!(file.read().unwrap(), Some(example()));
        let whole = fs::read(dir.path().join(LIBRARIES)).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            assert_eq!(unseal(&damaged), None, "{at}");
        }
    }
}
