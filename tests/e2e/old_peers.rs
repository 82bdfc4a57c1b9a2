//! Nodes of earlier versions, played by the test, are refused in both directions, with advice.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use coracle_engine::testing::addr;
use coracle_net::frame::{self, Decoder, FrameBuf, Hello, Incoming};
use coracle_net::peers::StartHistory;

use crate::common::{Cluster, Options, PATIENCE};

const TOGETHER: &str = "stop all nodes, and upgrade them together";

fn next_frame(stream: &mut TcpStream) -> Incoming {
    stream.set_read_timeout(Some(PATIENCE)).expect("an option");
    let (mut decoder, mut buffer) = (Decoder::new(), [0; 4096]);
    loop {
        if let Some(frame) = decoder.next().expect("frames") {
            return frame;
        }
        let count = stream.read(&mut buffer).expect("an answer");
        assert!(count > 0, "closed without a reason");
        decoder.push(&buffer[..count]);
    }
}

fn send(stream: &mut TcpStream, encode: impl FnOnce(&mut FrameBuf)) {
    let mut frame = FrameBuf::new();
    encode(&mut frame);
    frame.take_parts().for_each(|part| stream.write_all(part.bytes()).expect("it is read"));
}

/// The refusal is the first frame, because all versions read that kind.
#[test]
fn an_earlier_version_that_dials_is_told_what_to_do() {
    let cluster = Cluster::start(&Options::single());
    cluster.settle();
    let below = "has feature level 7, while the cluster uses level 8: upgrade it";
    for (version, advice) in [(1, TOGETHER), (8, TOGETHER), (9, below)] {
        let hello = Hello {
            version,
            cluster_id: cluster_id(&cluster),
            from: addr(2, 0),
            to: addr(1, 0),
            incarnations: StartHistory::new(1, Vec::new(), 1),
        };
        let port = cluster.nodes[0].ports.peer;
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
        send(&mut stream, |frame| frame::encode_hello(&hello, frame));
        let Incoming::Refusal(refusal) = next_frame(&mut stream) else { panic!("{version}") };
        assert!(refusal.text.contains(advice), "{version}: {refusal:?}");
        cluster.nodes[0].log_with(advice);
    }
}

/// 0.1.0 sends its challenge without a greeting.
#[test]
fn an_earlier_version_that_is_dialled_gets_no_proof() {
    let mut cluster = Cluster::prepare(&Options::default());
    let port = cluster.nodes[2].ports.peer;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");
    cluster.nodes[0].start();
    let (mut accepted, _) = listener.accept().expect("node 1 dials");
    assert!(matches!(next_frame(&mut accepted), Incoming::Hello(_)));
    send(&mut accepted, |frame| frame::encode_challenge(&[9; 16], frame));
    assert_eq!(accepted.read(&mut [0]).expect("node 1 closes"), 0);
    cluster.nodes[0].log_with(TOGETHER);
}

/// The number of the cluster, as its nodes write it down.
fn cluster_id(cluster: &Cluster) -> u128 {
    let path = cluster.nodes[0].data_dir.join("identity.json");
    let text = std::fs::read_to_string(path).expect("node 1 runs");
    let identity: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let id = identity["cluster_id"].as_str().expect("a text");
    u128::from_str_radix(id, 16).expect("a number")
}
