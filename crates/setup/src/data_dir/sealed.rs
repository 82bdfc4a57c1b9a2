//! Small JSON files with a checksum, replaced atomically.

use std::fs;
use std::io;
use std::path::Path;

use coracle_text::decode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::files::{disk, replace, write_beside};
use crate::fatal::Fatal;

/// The content of a file, and the CRC32C of that content as JSON without spaces: with one wrong
/// digit peers would refuse a healthy node.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Sealed<T> {
    content: T,
    crc32c: String,
}

fn seal(content: &impl Serialize) -> String {
    let bytes = serde_json::to_vec(content).expect("plain fields become JSON");
    format!("{:08x}", coracle_crc::crc32c(&bytes))
}

/// Reads a file if it exists. `damaged` makes the error from its directory, name and defect.
pub(super) fn read<T: Serialize + DeserializeOwned>(
    dir: &Path,
    name: &str,
    damaged: fn(&Path, &str, &str) -> Fatal,
) -> Result<Option<T>, Fatal> {
    let path = dir.join(name);
    let text = match fs::read(&path) {
        Ok(bytes) => decode(&bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(disk("cannot read", &path)(error)),
    };
    let Sealed { content, crc32c } =
        serde_json::from_slice(&text).map_err(|error| damaged(dir, name, &error.to_string()))?;
    if seal(&content) != crc32c {
        return Err(damaged(dir, name, "its checksum is wrong"));
    }
    Ok(Some(content))
}

pub(super) fn write(dir: &Path, name: &str, content: &impl Serialize) -> Result<(), Fatal> {
    replace(dir, name, text_of(content).as_bytes())
}

/// Reserves the space for the file with one more start in it, so that a node starts on a full disk.
pub(super) fn reserve(dir: &Path, name: &str, content: &impl Serialize) {
    const START_BYTES_MAX: usize = 128;
    let longer = vec![b' '; text_of(content).len() + START_BYTES_MAX];
    if let Err(error) = write_beside(dir, name, &longer) {
        tracing::warn!(target: "node", %error, "no space is kept for the next start");
    }
}

pub(super) fn text_of(content: &impl Serialize) -> String {
    let sealed = Sealed { content, crc32c: seal(content) };
    let mut text = serde_json::to_string_pretty(&sealed).expect("plain fields become JSON");
    text.push('\n');
    text
}
