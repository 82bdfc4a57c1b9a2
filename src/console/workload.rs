//! Hot keys, and the lengths of the queues that workers take from.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde::Serialize;
use serde_json::{Value, json};

use super::http::{Query, Refusal};
use super::keys::{Inspector, cut};
use crate::hot_keys::{HotKey, KeyRow};

/// Part of the names of Celery's reply boxes, which hold no jobs.
const REPLY_BOX: &[u8] = b".reply.celery.pidbox";
/// Queues that are shown: the longest ones, and then those with the most workers.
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
    // Queues with workers come first, as far as they are shown. Nobody waits on one with a backlog,
    // so all others are read too, while there is time.
    rows.sort_by_key(|row| Reverse(row.figure("waiting")));
    let awaited = rows.iter().filter(|row| row.figure("waiting") > 0).count();
    let (began, mut queues) = (Instant::now(), Vec::new());
    for (at, row) in rows.iter().enumerate() {
        // The workers of BullMQ wait on a marker beside the list of jobs.
        let key = row.key.strip_suffix(b":marker").map(|start| [start, b":wait"].concat());
        let (key, database) = (key.as_ref().unwrap_or(&row.key), row.figure("database"));
        let may_read = !(SHOWN_COUNT..awaited).contains(&at) && began.elapsed() < LENGTHS_MAX;
        // Celery makes such a list for the answers to each broadcast.
        if key.windows(REPLY_BOX.len()).any(|part| part == REPLY_BOX) {
            continue;
        }
        queues.push(Queue {
            name: cut(key, false),
            database,
            length: may_read.then(|| length(inspector, database, key).ok()).flatten(),
            waiting: row.figure("waiting"),
            idle_seconds: row.figure("idle"),
        });
    }
    let count = queues.len();
    let rank = |it: &Queue| (Reverse((it.length.unwrap_or(0), it.waiting)), it.idle_seconds);
    queues.sort_by_key(|it| (rank(it), it.name.clone()));
    queues.truncate(SHOWN_COUNT);
    Ok(json!({ "hot_keys": hot_keys, "queues": queues, "queue_count": count }))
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
