//! Three replicas of a counter in one process, with the smallest possible driver: no disk, no
//! network and no clock. `coracle-replica` is a complete one.

#![expect(clippy::print_stdout, reason = "an example shows its result")]

use coracle_raft::{
    BatchSeq, Config, Drain, EntryKind, Membership, Message, NodeId, Payload, Raft, Ready,
    Recovered,
};

struct Node {
    raft: Raft,
    batch: BatchSeq,
    counter: u64,
}

impl Node {
    fn new(id: NodeId, members: [NodeId; 3]) -> Self {
        let recovered =
            Recovered { membership: Membership::of_voters(members), ..Recovered::default() };
        let raft = Raft::new(Config::new(id, id.get().into()), recovered);
        Self { raft, batch: BatchSeq::default(), counter: 0 }
    }

    /// Lets one tick pass, applies what is committed, and returns the messages to send.
    fn turn(&mut self) -> Vec<Message> {
        self.raft.tick();
        let mut ready = Ready::default();
        self.batch = self.batch.next();
        self.raft.drain(Drain::All, self.batch, &mut ready);
        // A real driver first makes `ready.hard_state` and `ready.entries` durable.
        self.raft.persisted(self.batch);
        for entry in self.raft.next_committed(1 << 20) {
            if entry.kind == EntryKind::Command {
                let bytes = entry.payload.bytes().try_into().expect("commands have eight bytes");
                self.counter += u64::from_le_bytes(bytes);
            }
            self.raft.applied(entry.index);
        }
        ready.messages
    }
}

/// Adds the numbers from 1 to 10.
fn run() -> [Node; 3] {
    let members = [1, 2, 3].map(NodeId::new);
    let mut nodes = members.map(|id| Node::new(id, members));
    let mut amounts = 1..=10u64;
    for _ in 0..500 {
        let messages: Vec<_> = nodes.iter_mut().flat_map(Node::turn).collect();
        for message in messages {
            nodes[message.to.get() as usize - 1].raft.step(message);
        }
        if let Some(leader) = nodes.iter_mut().find(|node| node.raft.accepts_proposals())
            && let Some(amount) = amounts.next()
        {
            // A real driver gives the CRC32C of the bytes, for its log and its network to check.
            let payload = Payload::new(amount.to_le_bytes(), 0);
            leader.raft.propose(payload).expect("the leader accepts proposals");
        }
    }
    nodes
}

fn main() {
    for node in run() {
        println!("{} {:?} counter={}", node.raft.node(), node.raft.role(), node.counter);
    }
}

#[test]
fn all_replicas_reach_the_sum() {
    assert_eq!(run().map(|node| node.counter), [55; 3]);
}
