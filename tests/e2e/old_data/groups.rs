//! The recordings `groups`: consumer groups that count more entries than their streams have had.

use super::clock_after_the_stop;
use super::recordings::{expect_digests, prepare, recordings, restore, start, unpack};
use crate::common::Node;
use crate::common::client::words;

fn expect_progress(node: &Node, want: &str) {
    let mut client = node.client();
    for key in ["created", "set", "lowered"]
        .map(|it| [format!("old:{it}"), format!("new:{it}")])
        .as_flattened()
    {
        for read in [format!("XINFO GROUPS {key}"), format!("XINFO STREAM {key} FULL")] {
            let found = words(&client.run(&read));
            assert!(found.contains(want), "{read}: {found}");
        }
    }
}

/// The digests show that the counts stay as they are, as they must beside replicas of the release.
#[test]
fn wrong_counts_are_replayed_as_they_were_and_show_no_negative_lag() {
    for folder in recordings("groups") {
        let mut upgraded = unpack(&folder, 1);
        let clock = clock_after_the_stop(&upgraded);
        start(&mut upgraded, &clock.environment());
        expect_progress(&upgraded.nodes[0], "entries-read 3 lag 1");
        expect_digests(&upgraded.nodes[0], &folder);

        let mut restored = prepare(1);
        restore(&mut restored, &folder);
        expect_progress(&restored.nodes[0], "entries-read _ lag _");
    }
}
