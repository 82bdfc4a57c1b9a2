//! The arguments of commands. A node executes them, because handlers parse some of them, and rely
//! on the checks of the others.
//!
//! An input is a byte, which is odd for a transaction, and then requests.

use coracle_engine::command::{Command, Selection, decode_in, decode_queued, lookup, transaction};
use coracle_engine::{Database, WallMillis};
use coracle_net::resp::Limits;

use crate::{commands, dumps, node, resp, seeds, slices};

const PLAIN: Selection = Selection::of(Database::FIRST);

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let episodes = seeds::episodes().zip([b'0', b'1'].into_iter().cycle());
    episodes.map(|(calls, mode)| [vec![mode], seeds::inline(&calls)].concat()).collect()
}

pub(crate) fn check(input: &[u8]) {
    let Some((mode, input)) = input.split_first() else { return };
    let (mut calls, _) = resp::requests(&[input], Limits::DEFAULT);
    for call in calls.iter_mut().filter(|call| call[0].eq_ignore_ascii_case(b"restore")) {
        call.iter_mut().skip(3).take(1).for_each(|payload| dumps::repair_checksum(payload));
    }
    node::with_empty(|cluster| {
        for command in decode_all(&calls, mode % 2 == 1, cluster.wall()) {
            node::execute(cluster, command).iter().for_each(resp::check_encoding);
        }
    });
}

/// The valid commands among `calls`. A transaction leaves out the first, which fills a key for it.
pub(crate) fn decode_all(calls: &[seeds::Call], is_atomic: bool, at: WallMillis) -> Vec<Command> {
    let (mut commands, mut queued) = (Vec::new(), Vec::new());
    for call in calls {
        let Some(spec) = lookup(&call[0]) else { continue };
        if is_atomic && !commands.is_empty() {
            queued.extend(decode_queued(PLAIN, spec, &slices(call), at));
        } else {
            commands.extend(decode_in(PLAIN, spec, &slices(call), at));
        }
    }
    commands.extend((!queued.is_empty()).then(|| transaction(&[], &queued, at)));
    commands
}

/// Other nodes accept whatever a node makes of a client's command.
pub(crate) fn check_decoding(args: &[&[u8]]) {
    let Some(spec) = lookup(args[0]) else { return };
    let (at, colocated) = (WallMillis(1 << 40), PLAIN.select(b"100").expect("it exists"));
    for selection in [Selection::CLUSTER, colocated] {
        let queued = decode_queued(selection, spec, args, at).map(|it| transaction(&[], &[it], at));
        for command in [decode_in(selection, spec, args, at), queued].iter().flatten() {
            let parsed = commands::parse(command.payload().bytes()).expect("its encoding is valid");
            assert_eq!(parsed.slot(), command.slot());
            assert!(parsed.keys().eq(command.keys()));
        }
    }
}
