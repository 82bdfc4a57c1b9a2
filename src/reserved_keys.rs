//! The check, before a node changes any file, for keys that an earlier release has stored under
//! the prefix of a colocated database (`docs/operations/upgrade.md`).

use std::path::Path;

use coracle_engine::ReservedKeys;
use coracle_raft::{GroupId, LogLocation, LogPosition, Record};
use coracle_setup::data_dir::Offline;
use coracle_setup::fatal::{Exit, Fatal};
use coracle_wal::{Brief, RealDisk, Visitor};

/// Bytes of a key that are shown.
const SHOWN_BYTES_MAX: usize = 200;

/// Refuses a data directory with such keys. Its other faults are left to the start itself.
pub(crate) fn check(data_dir: &Path) -> Result<(), Fatal> {
    let dir = Offline::open(data_dir).ok().filter(|dir| !dir.has_colocated_databases);
    let Some(dir) = dir else { return Ok(()) };
    let found: Vec<_> = std::thread::scope(|scope| {
        let dir = &dir;
        let threads: Vec<_> = (0..dir.cores).map(|it| scope.spawn(move || find(dir, it))).collect();
        threads.into_iter().flat_map(|it| it.join().expect("readers take any bytes")).collect()
    });
    if found.is_empty() {
        return Ok(());
    }
    Err(Fatal::new(
        Exit::UnknownFormat,
        format!(
            "{} has keys that this version would take for keys of databases 100 to 163",
            data_dir.display()
        ),
        format!("database 0 has or had {}; nothing was changed", found.join(", ")),
        "start the earlier version again, rename these keys, and let it write a checkpoint; see \
         \"Reserved keys\" in docs/operations/upgrade.md",
    ))
}

/// The keys of one core, quoted for `coracle cli` and `redis-cli`.
fn find(dir: &Offline, core: u16) -> Vec<String> {
    let (disk, identity) = (RealDisk::read_only(&dir.core_dir(core)), dir.log_identity(core));
    let mut keys = Finder(ReservedKeys::new(&dir.map));
    let _ = coracle_wal::read_checkpoints(&disk, identity, &mut |it| keys.0.section(it.bytes));
    let _ = coracle_wal::inspect(&disk, Some(identity), &mut keys);
    let quoted = |key: &[u8]| {
        let dots = if key.len() > SHOWN_BYTES_MAX { "..." } else { "" };
        format!("\"{}\"{dots}", key[..key.len().min(SHOWN_BYTES_MAX)].escape_ascii())
    };
    keys.0.found().map(quoted).collect()
}

struct Finder<'a>(ReservedKeys<'a>);

impl Visitor for Finder<'_> {
    fn record(&mut self, _: LogLocation, record: Record) {
        self.0.record(&record);
    }

    fn brief(&mut self, brief: &Brief) -> bool {
        brief.position.is_none_or(|at| !self.0.is_replayed(brief.group, at.index))
    }

    fn lost(&mut self, _: LogLocation, _: GroupId, _: LogPosition) {}
}
