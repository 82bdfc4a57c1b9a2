//! Nodes of version 1 of the protocol between nodes, played by the test: a node of this version
//! works with them in both directions, and sends them nothing that they do not read.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use coracle_engine::{CoreAddr, CoreId, PeerMessage};
use coracle_net::frame::{self, Decoder, FrameBuf, Hello, Incoming};
use coracle_net::peers::StartHistory;
use coracle_raft::{GroupId, NodeId, Term};
use hmac_sha256::HMAC;

use crate::common::client::text;
use crate::common::{Cluster, Options, PATIENCE, wait_until};

/// Kinds of frames of version 1.
const HELLO: u8 = 1;
const MESSAGES: u8 = 3;
const CHALLENGE: u8 = 4;
const PROOF: u8 = 5;

const fn core_of(node: u32) -> CoreAddr {
    CoreAddr { node: NodeId::new(node), core: CoreId(0) }
}

/// The next frame and its kind, read by the header as version 1 has it. That version closes the
/// link when it finds anything else.
fn next_frame(stream: &mut TcpStream) -> (u8, Incoming) {
    let mut bytes = vec![0; 32];
    stream.read_exact(&mut bytes).expect("a frame");
    assert_eq!(bytes[..6], *b"\xc7CRC\x01\0", "a frame of version 1");
    let kind = bytes[6];
    assert!((1..=5).contains(&kind) && bytes[7] == 0, "version 1 does not know kind {kind}");
    let length = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four"));
    let rest = length(8).next_multiple_of(16) + length(12);
    let mut rest = vec![0; rest as usize];
    stream.read_exact(&mut rest).expect("the rest of it");
    let mut decoder = Decoder::new();
    decoder.push(&bytes);
    decoder.push(&rest);
    (kind, decoder.next().expect("whole").expect("complete"))
}

fn send(stream: &mut TcpStream, encode: impl FnOnce(&mut FrameBuf)) {
    let mut frame = FrameBuf::new();
    encode(&mut frame);
    for part in frame.parts() {
        stream.write_all(part.bytes()).expect("it is read");
    }
}

/// What version 1 answers to a challenge if there is no password.
fn proof_of(challenge: &[u8]) -> [u8; 32] {
    HMAC::mac(challenge, [0; 32])
}

/// Node 3 of four is of version 1. It is listened to although it shows neither its layout nor who
/// is at its address, and counts as reachable only when both directions stand.
#[test]
fn nodes_of_version_1_are_talked_to_in_their_words() {
    const OLD: u32 = 3;
    let mut cluster = Cluster::prepare(&Options { nodes: 4, ..Options::default() });
    cluster.nodes[0].start();
    let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let peer_port = cluster.nodes[0].ports.peer;
    let mut dialled = None;
    wait_until("node 1 listens", || {
        dialled = TcpStream::connect(address(peer_port)).ok();
        dialled.is_some()
    });
    let mut dialled = dialled.expect("just seen");
    dialled.set_read_timeout(Some(PATIENCE)).expect("an option");

    // The old node dials.
    let (from, to) = (core_of(OLD), core_of(1));
    let start_history = StartHistory::new(7, vec![], 8);
    let hello = Hello {
        version: 1,
        cluster_id: cluster_id(&cluster),
        from,
        to,
        incarnations: start_history,
    };
    send(&mut dialled, |frame| frame::encode_hello(&hello, frame));
    let (kind, Incoming::Challenge(challenge)) = next_frame(&mut dialled) else {
        panic!("no challenge")
    };
    assert_eq!(kind, CHALLENGE);
    send(&mut dialled, |frame| frame::encode_proof(&proof_of(&challenge), frame));
    // Group 1 has no replica on node 1, which believes whoever says that it leads.
    let keys = Cluster::keys("key", 1000);
    let mut led_by_2 = keys.iter().filter(|key| cluster.leader_of(key, 0) == Some(1));
    let key = led_by_2.next().expect("a key of group 1");
    let lead = |stream: &mut TcpStream| {
        let led = PeerMessage::Leads(vec![(GroupId::new(1), Term::new(1))]);
        send(stream, |frame| frame::encode(&[led], frame).expect("short"));
    };
    lead(&mut dialled);
    wait_until("it is listened to", || cluster.leader_of(key, 0) == Some(2));
    let mut client = cluster.nodes[0].client();
    let mut is_reached = || {
        let line = format!("port={},reachable=1", cluster.nodes[2].ports.plain);
        text(&client.run("INFO cluster")).contains(&line)
    };
    assert!(!is_reached(), "nobody is at its address");

    // The old node is dialled.
    let listener = TcpListener::bind(address(cluster.nodes[2].ports.peer)).expect("a free port");
    let (mut accepted, _) = listener.accept().expect("node 1 dials again and again");
    accepted.set_read_timeout(Some(PATIENCE)).expect("an option");
    let (kind, Incoming::Hello(hello)) = next_frame(&mut accepted) else { panic!("no hello") };
    assert_eq!((kind, hello.from, hello.to), (HELLO, core_of(1), core_of(OLD)));
    assert_eq!(hello.version, frame::PROTOCOL, "version 1 looks over it");
    send(&mut accepted, |frame| frame::encode_challenge(&[9; 16], frame));
    let proof = next_frame(&mut accepted);
    assert_eq!(proof, (PROOF, Incoming::Proof(proof_of(&[9; 16]))));
    for _ in 0..3 {
        assert_eq!(next_frame(&mut accepted).0, MESSAGES, "and nothing else");
    }
    wait_until("both directions stand", || {
        lead(&mut dialled);
        is_reached()
    });

    // Nothing more was said to the one who dialled.
    drop(accepted);
    dialled.shutdown(std::net::Shutdown::Write).expect("it is open");
    let mut rest = Vec::new();
    dialled.read_to_end(&mut rest).expect("node 1 closes");
    assert_eq!(rest, b"");
}

/// The number of the cluster, as its nodes write it down.
fn cluster_id(cluster: &Cluster) -> u128 {
    let path = cluster.nodes[0].data_dir.join("identity.json");
    let text = std::fs::read_to_string(path).expect("node 1 runs");
    let identity: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let id = identity["cluster_id"].as_str().expect("a text");
    u128::from_str_radix(id, 16).expect("a number")
}
