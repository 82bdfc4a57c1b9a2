//! Internal to Coracle's binaries: decoding of text files, and escaping of text for output.
//!
//! The texts are those that people save, type and mount: configuration, passwords, ledgers, piped
//! commands.
//!
//! ```
//! // UTF-16 with a byte-order mark, as Windows PowerShell writes it.
//! assert_eq!(coracle_text::decode(b"\xff\xfeo\0k\0"), b"ok");
//! ```
//!
//! In: files and streams in UTF-8, or in UTF-16 with a byte-order mark. Out: UTF-8 without the
//! mark, or an error with its cause and fix. Also any bytes as text that is safe to print.
//!
//! Not here: what a text means.

#![forbid(unsafe_code)]

mod escape;
mod secret;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

pub use escape::{has_unprintable_input, one_line, printable, printable_json};
pub use secret::{read_secret, read_secrets};

/// Maximum size of a file that is read as a whole.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Error for a file that cannot be used, with a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; {fix}")]
pub struct Unusable {
    /// What is wrong with the file.
    pub cause: String,
    /// What to do about it.
    pub fix: String,
}

impl Unusable {
    fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into() }
    }
}

/// Strips the byte-order mark of `source`, and transcodes to UTF-8 if the mark says UTF-16. Without
/// a mark the bytes pass through unchanged.
pub fn decoded(source: impl Read) -> impl BufRead {
    let mut decoder = DecodeReaderBytesBuilder::new();
    BufReader::new(decoder.utf8_passthru(true).strip_bom(true).build(source))
}

/// Like `decoded`, for bytes in memory.
pub fn decode(bytes: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes.len());
    decoded(bytes).read_to_end(&mut text).expect("memory can be read");
    text
}

/// Reads a whole file of text.
///
/// # Errors
/// It cannot be read, is longer than 16 MiB, or is neither UTF-8 nor marked as UTF-16.
pub fn read_file(path: &Path) -> Result<String, Unusable> {
    to_text(&read(&open(path)?, path)?)
}

/// Takes decoded bytes as text.
///
/// # Errors
/// A byte is zero, or is not UTF-8.
pub fn to_text(bytes: &[u8]) -> Result<String, Unusable> {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let end = valid.find('\0').unwrap_or(valid.len());
    let Some(byte) = bytes.get(end) else { return Ok(valid.to_owned()) };
    let line = 1 + valid[..end].matches('\n').count();
    let cause = format!("byte {byte:#04x} in line {line} is not UTF-8 text");
    Err(Unusable::new(cause, "save it as UTF-8"))
}

fn open(path: &Path) -> Result<File, Unusable> {
    File::open(path).map_err(|error| unreadable(&error, path))
}

fn read(file: &File, path: &Path) -> Result<Vec<u8>, Unusable> {
    let mut bytes = Vec::new();
    let mut text = decoded(file.take(FILE_BYTES_MAX + 1));
    text.read_to_end(&mut bytes).map_err(|error| unreadable(&error, path))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Unusable::new("it is longer than 16 MiB", "name the right file"));
    }
    Ok(bytes)
}

fn unreadable(error: &io::Error, path: &Path) -> Unusable {
    let fix = match error.kind() {
        io::ErrorKind::NotFound => "name an existing file".to_owned(),
        io::ErrorKind::IsADirectory => "name the file in it".to_owned(),
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!(
                "let user {user}, which this process runs as, read {}; if it is mounted, mount it \
                 for that user or one of its groups",
                path.display()
            )
        }
        _ => "name another file".to_owned(),
    };
    Unusable::new(error.to_string(), fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `text` in UTF-16 with its mark.
    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(unit).collect()
    }

    /// Files as editors and shells save them hold the same text.
    #[test]
    fn marks_tell_the_encoding_and_are_dropped() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("text");
        let text = "schön = \"€ 𝄞\"\n";
        let marked = format!("\u{feff}{text}").into_bytes();
        let saved =
            [text.into(), marked, utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)];
        for bytes in saved {
            std::fs::write(&path, &bytes).expect("write");
            assert_eq!(read_file(&path).as_deref(), Ok(text), "{bytes:02x?}");
        }
    }

    /// Bytes without a mark are not touched: values may be anything.
    #[test]
    fn streams_may_hold_any_bytes() {
        for bytes in [&b""[..], b"a", b"\xff\n", b"\xef\xbb", b"SET k \xff\xfe\x00\r\n"] {
            assert_eq!(decode(bytes), bytes);
        }
    }

    /// What is no text is told by its cause.
    #[test]
    fn what_cannot_be_read_is_explained() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("text");
        let cases: [(&[u8], &str, &str); 2] = [
            (b"a = 1\nb = \"sch\xf6n\"\n", "byte 0xf6 in line 2", "save it as UTF-8"),
            (b"a\0 \0=\0 \x001\0", "byte 0x00 in line 1", "save it as UTF-8"),
        ];
        for (bytes, cause, fix) in cases {
            std::fs::write(&path, bytes).expect("write");
            let error = read_file(&path).expect_err(cause);
            assert!(error.cause.contains(cause) && error.fix.contains(fix), "{error}");
        }
        File::create(&path).and_then(|file| file.set_len(FILE_BYTES_MAX + 1)).expect("sparse");
        assert!(read_file(&path).expect_err("long").cause.contains("longer than 16 MiB"));
        let error = read_file(dir.path()).expect_err("a directory");
        assert_eq!(error.fix, "name the file in it");
        let error = read_file(&dir.path().join("x")).expect_err("missing");
        assert_eq!(error.fix, "name an existing file");
    }
}
