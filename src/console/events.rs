//! Recent events as one node has seen them: the differences between its states. It records them
//! without visitors too, who come only after something has happened.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::UNIX_EPOCH;

use coracle_server::Observation;
use serde::Serialize;

use super::logins::lock;
use crate::text::counted;

const EVENTS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Good,
    Plain,
    Bad,
}

#[derive(Serialize)]
struct Event {
    time_ms: u64,
    level: Level,
    text: String,
}

#[derive(Default)]
pub(super) struct Events(Mutex<Recorded>);

#[derive(Default)]
struct Recorded {
    last: Option<Observation>,
    /// The newest first.
    events: VecDeque<Event>,
    json: String,
}

impl Events {
    pub(super) fn record(&self, me: u32, mut now: Observation) {
        let Recorded { last, events, json } = &mut *lock(&self.0);
        // After its start, a node learns of the last backup before it, which is no news.
        let known_ms = last.as_ref().map_or_else(now_ms, |last| last.last_backup_ms);
        now.last_backup_ms = now.last_backup_ms.max(known_ms);
        let news = match last {
            Some(last) => differences(me, last, &now),
            None => vec![(Level::Plain, format!("Node {me} started."))],
        };
        *last = Some(now);
        if !news.is_empty() {
            for (level, text) in news {
                events.push_front(Event { time_ms: now_ms(), level, text });
            }
            events.truncate(EVENTS_MAX);
            *json = serde_json::to_string(events).expect("events become JSON");
        }
    }

    pub(super) fn json(&self) -> String {
        Some(lock(&self.0).json.clone()).filter(|it| !it.is_empty()).unwrap_or("[]".to_owned())
    }
}

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

fn differences(me: u32, old: &Observation, new: &Observation) -> Vec<(Level, String)> {
    let mut news = Vec::new();
    for &(id, is_reached) in &new.peers {
        match (old.peers.contains(&(id, true)), is_reached) {
            (true, false) => news.push((Level::Bad, format!("Node {id} stopped answering."))),
            (false, true) => news.push((Level::Good, format!("Node {id} answers."))),
            _ => {}
        }
    }
    let (before, after) = (&old.configuration, &new.configuration);
    if before.number > 0 && after.number != before.number {
        let changes = after.changes_since(before);
        let changes = if changes.is_empty() { "stored".to_owned() } else { changes.join(", ") };
        news.push((Level::Plain, format!("Configuration {}: {changes}.", after.number)));
    }
    if new.elections_won > old.elections_won {
        let elections = counted((new.elections_won - old.elections_won) as usize, "election");
        news.push((Level::Plain, format!("Node {me} won {elections}.")));
    }
    if new.health != old.health {
        news.push(match new.health.split_once(": ") {
            None => (Level::Good, format!("Node {me} is healthy.")),
            Some((_, why)) => (Level::Bad, format!("Node {me} is not healthy: {why}.")),
        });
    }
    if new.last_backup_ms > old.last_backup_ms {
        news.push((Level::Good, "A backup was made.".to_owned()));
    }
    news
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_events_are_kept() {
        let events = Events::default();
        for round in 0..=100 {
            let peers = vec![(2, round % 2 == 1), (3, false)];
            events.record(1, Observation { peers, ..Observation::default() });
        }
        let kept: Vec<serde_json::Value> = serde_json::from_str(&events.json()).expect("JSON");
        assert_eq!(kept.len(), EVENTS_MAX);
        assert_eq!(kept[0]["text"], "Node 2 stopped answering.");
        assert_eq!(kept[1]["text"], "Node 2 answers.");
    }
}
