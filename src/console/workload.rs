//! Hot keys, and the lengths of the queues that workers take from.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde::Serialize;
use serde_json::{Value, json};

use super::http::{Query, Refusal};
use super::keys::{Inspector, cut};
use crate::hot_keys::{HotKey, KeyRow};

/// Queues that are shown: the longest ones.
const SHOWN_COUNT: usize = 10;
/// Time for reading their lengths.
const LENGTHS_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Queue {
    name: String,
    database: u64,
    /// For a stream with consumer groups, the entries that the slowest one has not read.
    length: Option<u64>,
    waiting: u64,
    idle_seconds: u64,
}

pub(super) fn read(inspector: &mut Inspector, _: &Query) -> Result<Value, Refusal> {
    let hot_keys = HotKey::all(&inspector.call(&[b"KV.HOTKEYS"])?);
    let mut rows = KeyRow::all(&inspector.call(&[b"KV.QUEUES", b"COUNT", b"1000"])?);
    // Nobody waits on a queue with a backlog, so those come first.
    rows.sort_by_key(|row| (row.figure("waiting") > 0, row.figure("database")));
    let (began, mut queues) = (Instant::now(), Vec::new());
    for row in &rows {
        // The workers of BullMQ wait on a marker beside the list of jobs.
        let key = row.key.strip_suffix(b":marker").map(|start| [start, b":wait"].concat());
        let (key, database) = (key.as_ref().unwrap_or(&row.key), row.figure("database"));
        let is_wanted = row.figure("waiting") == 0 || queues.len() < SHOWN_COUNT;
        let may_read = is_wanted && began.elapsed() < LENGTHS_MAX;
        queues.push(Queue {
            name: cut(key, false),
            database,
            length: may_read.then(|| length(inspector, database, key).ok()).flatten(),
            waiting: row.figure("waiting"),
            idle_seconds: row.figure("idle"),
        });
    }
    queues.sort_by_key(|it| (Reverse((it.length, it.waiting)), it.name.clone()));
    queues.truncate(SHOWN_COUNT);
    Ok(json!({ "hot_keys": hot_keys, "queues": queues, "queue_count": rows.len() }))
}

fn length(inspector: &mut Inspector, database: u64, key: &[u8]) -> Result<u64, Refusal> {
    inspector.select(database as u32);
    let facts = match inspector.facts(key) {
        Err(refusal) if refusal.status == StatusCode::NOT_FOUND => return Ok(0),
        facts => facts?,
    };
    if facts.kind != "stream" {
        return Ok(facts.length);
    }
    let groups = inspector.call(&[b"XINFO", b"GROUPS", key])?;
    let lags = KeyRow::all(&groups).into_iter().map(|group| group.known("lag"));
    Ok(lags.map(|lag| lag.unwrap_or(facts.length)).max().unwrap_or(facts.length))
}
