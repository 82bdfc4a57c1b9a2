//! The settings that must be equal on all nodes, although nodes that differ can run together.

use std::collections::BTreeSet;

use super::Config;
use super::types::SettingType;

impl Config {
    /// The key of each, and its value on one line. Values that mean the same have the same text.
    pub fn uniform_settings(&self) -> Vec<(&'static str, String)> {
        let values = &self.values;
        vec![
            ("sentinel_name", self.sentinel_names().join(",").show()),
            ("sentinel_mode", values.sentinel_mode.show()),
            ("redeliver", as_set(&values.redeliver)),
            ("redeliver_limit", values.redeliver_limit.show()),
            ("notify_keyspace_events", values.notify_keyspace_events.show()),
            ("raft.leaders", as_set(&values.raft_leaders)),
        ]
    }
}

fn as_set<T: SettingType + Ord + Clone>(list: &[T]) -> String {
    Vec::from_iter(list.iter().cloned().collect::<BTreeSet<_>>()).show()
}
