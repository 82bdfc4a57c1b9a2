//! The snapshot file format. Members send the file to each other unchanged.

use std::io;
use std::path::Path;

use coracle_raft::{GroupId, LogIndex, LogPosition, Membership, Term};

use super::file::{self, Checked};
use crate::codec::{Reader, Writer};
use crate::error::Failure;
use crate::machine::StateMachine;
use crate::options::Members;

const MAGIC: [u8; 8] = *b"CORASNAP";

/// Snapshot metadata.
#[derive(Clone, Debug)]
pub(crate) struct Header {
    pub(crate) group: GroupId,
    pub(crate) version: u32,
    /// The last entry that it covers.
    pub(crate) last: LogPosition,
    /// The membership as of that entry.
    pub(crate) membership: Membership,
    pub(crate) addresses: Members,
}

/// An open snapshot whose checksum and header are verified.
pub(crate) struct Snapshot {
    pub(crate) header: Header,
    pub(crate) content: Checked,
}

impl Snapshot {
    pub(crate) fn write(
        path: &Path,
        header: &Header,
        machine: &impl StateMachine,
    ) -> io::Result<u64> {
        let fields = Writer::default()
            .u32(header.group.get())
            .u32(header.version)
            .u64(header.last.term.get())
            .u64(header.last.index.get())
            .bytes(header.membership.encode().bytes())
            .members(&header.addresses);
        file::write(path, MAGIC, &fields.0, |to| machine.write_snapshot(to))
    }

    pub(crate) fn open(path: &Path, group: GroupId) -> Result<Self, Failure> {
        let content = Checked::open(path, MAGIC)?;
        let header = read_header(&mut Reader(&content.header));
        let header = header.ok_or_else(|| Failure::damaged(path, "its header is invalid"))?;
        if header.group != group {
            return Err(Failure::Foreign {
                path: path.to_owned(),
                owner: "another cluster".into(),
            });
        }
        Ok(Self { header, content })
    }

    pub(crate) fn read_into<S: StateMachine>(&self, machine: &mut S) -> Result<(), Failure> {
        let (found, known) = (self.header.version, S::SNAPSHOT_VERSION);
        let read = self.content.body().and_then(|mut body| match found == known {
            true => machine.read_snapshot(&mut body),
            false => machine.convert_snapshot(found, &mut body),
        });
        read.map_err(|error| match error.kind() {
            io::ErrorKind::Unsupported if found != known => {
                Failure::SnapshotVersion { found, known }
            }
            _ => Failure::SnapshotRejected(error.to_string()),
        })
    }
}

fn read_header(reader: &mut Reader<'_>) -> Option<Header> {
    Some(Header {
        group: GroupId::new(reader.u32()?),
        version: reader.u32()?,
        last: LogPosition { term: Term::new(reader.u64()?), index: LogIndex::new(reader.u64()?) },
        membership: Membership::decode(reader.bytes()?).ok()?,
        addresses: reader.members()?,
    })
}
