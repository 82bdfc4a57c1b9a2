//! Encoded commands, as they come from a log or from another node.
//!
//! They are not executed. Nodes trust each other for the meaning of a well-formed command, for
//! example that its slot is that of its keys.

use coracle_engine::command::Command;
use coracle_engine::{PeerMessage, WallMillis};
use coracle_raft::{Body, Message, Payload};

use crate::{arguments, node, seeds, with_bounded_memory};

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let decode = |calls: Vec<_>| arguments::decode_all(&calls, false, WallMillis(1 << 40));
    let of_clients = seeds::episodes().flat_map(decode).map(|it| it.payload().clone());
    let of_nodes = node::messages().into_iter().flat_map(|message| match message {
        PeerMessage::Forward(forward) | PeerMessage::FollowerRead(forward) => {
            vec![forward.payload]
        }
        PeerMessage::Raft {
            message: Message { body: Body::Append { entries, .. }, .. }, ..
        } => entries.iter().map(|entry| entry.payload.clone()).collect(),
        _ => Vec::new(),
    });
    of_clients.chain(of_nodes).map(|payload| payload.bytes().to_vec()).collect()
}

pub(crate) fn check(input: &[u8]) {
    let Some(command) = with_bounded_memory(input, 1, || parse(input)) else { return };
    // An encoding says where it ends.
    assert_eq!(parse(&input[..input.len() - 1]), None);
    assert_eq!(parse(&[input, &[0]].concat()), None);
    // These rely on the checks of the parser, and panic if one is missing.
    let keys: Vec<_> = command.keys().collect();
    let used = command.read_keys().chain(command.written_keys()).chain(command.script_keys());
    let mut used = used.chain(command.key_accesses().map(|(key, _)| key));
    assert!(used.all(|key| keys.contains(&key)));
    std::hint::black_box((command.has_script(), command.may_read(), command.key_pattern_option()));
}

pub(crate) fn parse(bytes: &[u8]) -> Option<Command> {
    Command::parse(Payload::new(bytes, coracle_crc::crc32c(bytes)))
}
