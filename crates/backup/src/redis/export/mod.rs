//! Writes the keys of a backup as a dump.
//!
//! The backup is read twice. The first reading finds what the data needs and all that would stop
//! the export, so nothing is written unless the dump can be whole.

mod library;
mod output;
mod plan;

use coracle_dial::Info;
use coracle_engine::Database;
use coracle_rdb::{Needs, Outline, Record, Value, Writer};
use coracle_setup::fatal::Fatal;

pub use self::library::{Library, Quirk};
pub use self::output::Output;
pub use self::plan::{Choices, Family, Plan, Release, Releases, Taker};
use super::held_jobs::HeldJobs;
use crate::shards::Shards;
use crate::{Cluster, DatabaseMap, Mapped, Progress, Source, libraries};

/// What an export has written.
#[derive(Debug)]
pub struct Export {
    /// The number of keys.
    pub keys: u64,
    /// The size of the dump.
    pub bytes: u64,
    /// The held jobs that it has put into their queues.
    pub held_jobs: u64,
    /// The setting `databases` that a server needs, if its default is too low.
    pub databases: Option<u64>,
    /// The format, and who loads it.
    pub plan: Plan,
}

/// What the first reading finds.
#[derive(Default)]
struct Contents {
    outline: Outline,
    keys: u64,
    last_database: u32,
}

/// Writes all keys of `source`. Jobs that are held for redelivery go into their queues.
///
/// # Errors
/// If the source cannot be read, the output cannot be written, a colocated database was given no
/// number for Redis, or the `choices` do not suit the data. Nothing is left of a file then, and
/// what a pipe has got lacks the end and the checksum of a dump.
pub fn export(
    source: &Mapped<'_>,
    mut output: Output,
    choices: Choices,
    progress: &dyn Progress,
) -> Result<Export, Fatal> {
    let (mut held, mut contents) = (HeldJobs::default(), Contents::default());
    progress.begin("checking", source.total_bytes());
    source.read(progress, &mut |record| {
        held.collect(record).map_or(Ok(()), |it| contents.add(&it, source.map))
    })?;
    // A queue may come before its holds. Most sources have none.
    if held.has_jobs() {
        progress.begin("returning held jobs", source.total_bytes());
        contents = Contents::default();
        read_merged(source, &mut held.clone(), progress, |it| contents.add(it, source.map))?;
    }
    let Contents { outline, keys, last_database } = contents;
    let plan = Plan::new(choices, outline.needs(), source.libraries()?)?;

    progress.begin("exporting", source.total_bytes());
    let failed = output.explainer();
    let mut writer = Writer::outlined(&mut output, plan.version, plan.form, outline);
    plan.libraries.iter().try_for_each(|it| writer.write_library(&it.source)).map_err(&failed)?;
    let stranded =
        read_merged(source, &mut held, progress, |record| writer.write(record).map_err(&failed))?;
    writer.finish().map_err(failed)?;
    let bytes = output.finish()?;
    stranded.iter().for_each(|warning| progress.warn(warning));
    let databases = Some(u64::from(last_database) + 1).filter(|&it| it > Database::COUNT as u64);
    Ok(Export { keys, bytes, held_jobs: held.returned, databases, plan })
}

/// Finds before the copy of a cluster what would make its export fail after it, as far as the
/// cluster tells. Returns the approximate size of the copy.
///
/// # Errors
/// If a database with keys has no number of its own for Redis, or the `choices` do not suit the
/// libraries of functions.
pub fn check_before_export(
    cluster: &Cluster,
    map: &DatabaseMap,
    choices: Choices,
    progress: &dyn Progress,
) -> Result<u64, Fatal> {
    let mut shards = Shards::new(cluster, None, progress)?;
    let keyspace = Info::of(&cluster.call(&[b"INFO", b"keyspace"])?);
    for (name, _) in keyspace.fields().filter(|it| !it.1.starts_with("keys=0,")) {
        let Some(Ok(database)) = name.strip_prefix("db").map(str::parse) else { continue };
        map.number(database)?.map_or(Ok(()), |to| check_number(to, map))?;
    }
    Plan::new(choices, Needs::default(), libraries::of(cluster)?)?;
    shards.retry("cannot read all shards", Shards::size)
}

impl Contents {
    fn add(&mut self, record: &Record, map: &DatabaseMap) -> Result<(), Fatal> {
        self.outline.add(record);
        self.keys += u64::from(record.is_first);
        self.last_database = self.last_database.max(record.database);
        check_number(record.database, map)
    }
}

/// Passes on the records of the dump. Returns a warning for each hash of holds that stays.
fn read_merged(
    source: &Mapped<'_>,
    held: &mut HeldJobs,
    progress: &dyn Progress,
    mut take: impl FnMut(&Record) -> Result<(), Fatal>,
) -> Result<Vec<String>, Fatal> {
    source.read(progress, &mut |record| held.merge(record).map_or(Ok(()), |it| take(&it)))?;
    let mut warnings = Vec::new();
    for record in held.rest() {
        if matches!(record.value, Value::Hash(..)) {
            warnings.push(format!(
                "held jobs stay in the hash {} of database {}, because their queue is no list; \
                 push them to a queue yourself",
                record.key.escape_ascii(),
                record.database
            ));
        }
        take(&record)?;
    }
    Ok(warnings)
}

/// `database` is the number in the dump.
fn check_number(database: u32, map: &DatabaseMap) -> Result<(), Fatal> {
    if (database as usize) < Database::COUNT || map.is_chosen(database) {
        return Ok(());
    }
    Err(Fatal::usage(
        format!("database {database} has keys, and no number for Redis"),
        format!("Redis has {} databases by default, and would not start", Database::COUNT),
        format!(
            "give it a free one with --map-db {database}:N, or keep it with --map-db \
             {database}:{database} and raise `databases` in Redis"
        ),
    ))
}
