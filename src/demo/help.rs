//! The texts of `help` in a demo.

use crate::cli::help::{self, Example};
use crate::cli::style::heading;

const FIRST: [Example; 10] = [
    ("set greeting \"hi there\"", "store a value; quote one that has spaces"),
    ("get greeting", "read it"),
    ("del greeting", "remove it"),
    ("incr visits", "add 1 to a counter"),
    ("status", "show which nodes are up, and how many more may fail"),
    ("kill 1", "end node 1 at once, as a crash does"),
    ("start 1", "start it again"),
    ("add", "start another node and give it its share of shards"),
    ("remove 4", "move the shards of node 4 away and remove it for good"),
    ("exit", "stop all nodes; only --keep saves their data"),
];

const MORE: [Example; 19] = [
    ("subscribe news", "print the messages of a channel until Ctrl-C"),
    ("publish news hi", "send one; use `coracle cli` in another terminal"),
    ("blpop jobs 0", "wait for an element of a list, or until Ctrl-C"),
    ("rpush jobs one", "add one; use `coracle cli` in another terminal"),
    ("nodes", "list the nodes and their processes"),
    ("add spare", "start another node, but give it no shards"),
    ("backup", "make a backup; `backup DIR` keeps it after the demo"),
    ("restore", "replace the cluster by a new one with the last backup"),
    ("replicas 5", "keep five replicas of each shard; needs five nodes"),
    ("query", "show the set of each shard, and the nodes of each set"),
    ("top", "show the busiest cores, shards and keys until Ctrl-C"),
    ("lead 7 2", "let node 2 lead shard 7, and pin it there"),
    ("move 7 2", "move shard 7 to set 2, and pin it there"),
    ("unpin 7", "let later changes move shard 7 again"),
    ("join 2=4,5,6", "make nodes 4 to 6 a new set, and give it shards"),
    ("leave 2", "dissolve set 2, and give its shards to the others"),
    ("node drain 3", "move everything away from node 3"),
    ("policy auto", "let the cluster replace failed nodes by spares"),
    ("digest", "check that the replicas of each shard are equal"),
];

pub(super) fn first() -> String {
    help::first(&FIRST)
}

/// The commands of the demo come last, where they stay on the screen.
pub(super) fn all() -> String {
    format!(
        "{}\n{}\n{}Ctrl-C leaves the view of a move; the move goes on.\n",
        help::all(),
        heading("Commands: demo"),
        help::table(&[&FIRST[4..], &MORE].concat()),
    )
}

/// The examples of one command of the demo.
pub(super) fn one(name: &str) -> String {
    let all = FIRST.into_iter().chain(MORE);
    help::table(&all.filter(|(typed, _)| typed.split(' ').next() == Some(name)).collect::<Vec<_>>())
}
