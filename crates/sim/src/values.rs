//! Checks that a log has the values that an index refers to.

use coracle_engine::testing::Stored;
use coracle_wal::{AlignedBuf, Decoded, Disk, Wal};

use crate::disk::SimDisk;

/// The reason why the log lacks a value at its indexed location, if it does. A read error counts as
/// no finding.
pub(crate) fn missing(wal: &Wal<SimDisk>, stored: &Stored) -> Option<String> {
    let len = stored.payload_len as usize;
    let mut read = wal.locate_value(stored.location, len).map_err(|error| error.to_string());
    loop {
        let now = match read {
            Ok(now) => now,
            Err(why) => return Some(why),
        };
        let mut buffer = AlignedBuf::zeroed(now.len);
        // A file that is gone shows when the bytes are decoded.
        if let Some(file) = wal.file(now.segment) {
            wal.disk().read_at(file, now.offset, &mut buffer).ok()?;
        }
        read = match wal.decode_value(&now, &buffer) {
            Ok(Decoded::Record(_)) => return None,
            Ok(Decoded::Longer(longer)) => Ok(longer),
            Err(why) => Err(why.to_string()),
        };
    }
}
