//! Commands on the controller. Its keys are `{config}/1`, `{config}/2`, … and each is written once,
//! so of two changes to the same configuration only the first one is stored. Users have one value
//! that is replaced, so that old hashes of passwords cannot be read back.

use coracle_control::Configuration;

use crate::command::encoding::{Header, Op};
use crate::command::flags::set;
use crate::command::{Command, parse_integer};
use crate::{Document, Reply, SlotId, StoredDocument, WallMillis};

/// The counter of client ids for sessions.
const CLIENTS_KEY: &[u8] = b"{config}/clients";
/// What a loader has stored about its progress.
const PROGRESS_KEY: &[u8] = b"{config}/load";
/// The Unix time of the last backup in milliseconds, as a little-endian u64. If its target holds
/// backups, a byte with their number follows; release 0.5.0 ignores such a value.
pub(crate) const BACKUP_KEY: &[u8] = b"{config}/backup";
/// All keys of the controller that are no configurations.
pub(crate) const OTHER_KEYS: [&[u8]; 9] = {
    let ([a, b], [c, d]) = (document_keys(Document::Users), document_keys(Document::Settings));
    let [e, f] = document_keys(Document::Libraries);
    [CLIENTS_KEY, PROGRESS_KEY, BACKUP_KEY, a, b, c, d, e, f]
};

/// The keys of a document's version and of its bytes. The version, in decimal digits, has a key of
/// its own to be in the index.
pub(crate) const fn document_keys(document: Document) -> [&'static [u8]; 2] {
    match document {
        Document::Users => [b"{config}/users/version", b"{config}/users"],
        Document::Settings => [b"{config}/settings/version", b"{config}/settings"],
        Document::Libraries => [b"{config}/libraries/version", b"{config}/libraries"],
    }
}

/// The command that reads a configuration. Its answer is JSON, or null if there is none yet.
pub fn read_configuration(number: u64, at: WallMillis) -> Command {
    Header::new(Op::Get, SlotId::CONTROLLER, at).encode(&[key(number).as_bytes()])
}

/// The command that stores a configuration. Its answer is OK, or null if the number is taken.
pub(crate) fn store_configuration(configuration: &Configuration, at: WallMillis) -> Command {
    let header = Header { flags: set::NX, ..Header::new(Op::Set, SlotId::CONTROLLER, at) };
    header.encode(&[key(configuration.number).as_bytes(), &configuration.encode()])
}

/// The command that counts one more client.
pub(super) fn new_client(at: WallMillis) -> Command {
    Header::new(Op::NewClient, SlotId::CONTROLLER, at).encode(&[CLIENTS_KEY, &1i64.to_le_bytes()])
}

/// The command that reads how many client ids were handed out. Its answer is null if none was.
pub fn read_client_count(at: WallMillis) -> Command {
    Header::new(Op::Get, SlotId::CONTROLLER, at).encode(&[CLIENTS_KEY])
}

/// The command that reads what [`store_load_progress`] has stored last, or null.
pub fn read_load_progress(at: WallMillis) -> Command {
    Header::new(Op::Get, SlotId::CONTROLLER, at).encode(&[PROGRESS_KEY])
}

/// The command that stores the progress of a loader.
pub fn store_load_progress(progress: &[u8], at: WallMillis) -> Command {
    Header::new(Op::Set, SlotId::CONTROLLER, at).encode(&[PROGRESS_KEY, progress])
}

/// The command that stores the time of the last backup.
pub fn store_last_backup(unix_ms: u64, at: WallMillis) -> Command {
    Header::new(Op::Set, SlotId::CONTROLLER, at).encode(&[BACKUP_KEY, &unix_ms.to_le_bytes()])
}

/// As [`store_last_backup`], for a target that holds so many backups because keys were lost.
pub fn store_held_backups(unix_ms: u64, count: u8, at: WallMillis) -> Command {
    let value = [&unix_ms.to_le_bytes()[..], &[count]].concat();
    Header::new(Op::Set, SlotId::CONTROLLER, at).encode(&[BACKUP_KEY, &value])
}

/// The command that reads a document. [`parse_document`] takes its answer.
pub fn read_document(document: Document, at: WallMillis) -> Command {
    Header::new(Op::MGet, SlotId::CONTROLLER, at).encode(&document_keys(document))
}

/// The answer to [`read_document`], of version 0 if nothing is stored; `None` for an error.
pub fn parse_document(reply: &Reply) -> Option<StoredDocument> {
    let Reply::Array(values) = reply else { return None };
    match values.as_slice() {
        [Reply::Null, Reply::Null] => Some(StoredDocument::default()),
        [version, content] => Some(StoredDocument {
            version: parse_integer(version.as_bytes()?)?.try_into().ok().filter(|&it| it > 0)?,
            bytes: content.as_bytes()?.into(),
        }),
        _ => None,
    }
}

/// The command that stores a document. Its answer is OK, or null unless the stored version is
/// lower. So it is a compare-and-set for a change that adds 1 to the version that it is based on.
pub fn store_document(document: Document, next: &StoredDocument, at: WallMillis) -> Command {
    let ([version_key, key], version) = (document_keys(document), next.version.to_string());
    let pairs = [version_key, version.as_bytes(), key, &next.bytes];
    Header::new(Op::MSetIfNewer, SlotId::CONTROLLER, at).encode(&pairs)
}

fn key(number: u64) -> String {
    format!("{}/{number}", SlotId::CONTROLLER_TAG)
}
