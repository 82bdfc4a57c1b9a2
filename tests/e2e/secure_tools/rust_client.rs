//! The Rust client with a CA of its own, a client certificate and a restricted user.

use std::fs;
use std::time::Instant;

use coracle_client::{Client, Error, Options, Tls};

use super::{CANARY, Place, SHOP, TLS};
use crate::common::{Cluster, Node, PATIENCE};

#[tokio::main(flavor = "current_thread")]
pub(super) async fn check(place: &Place, cluster: &Cluster) {
    let file = |name: &str| fs::read(place.path().join(name)).unwrap();
    let trusting = Tls::default().with_ca(file("certs/ca.crt"));
    let tls = trusting.clone().with_identity(file("certs/tool.crt"), file("certs/tool.key"));
    let connect = |url: &str, tls: &Tls| {
        Client::connect_with_tls([url.to_owned()], Options::default(), tls.clone())
    };
    // Only the port of one core is given, so the rest goes to nodes that the client discovers.
    let address = format!("{SHOP}@127.0.0.1:{}", cluster.nodes[0].ports.core);
    let client = connect(&address, &tls).await.unwrap();
    let keys = Cluster::keys("shop:rust", 8);
    // Only its connections to the leaders use the ports of other cores.
    let is_connected = |node: &Node| {
        let port = node.ports.core;
        let list = format!("cli {TLS} --requirepass-file default -p {port} CLIENT LIST");
        let is_ours = |line: &str| line.contains(&format!(":{port} ")) && line.contains("=shop");
        place.run(&list).1.split("id=").any(is_ours)
    };
    let began = Instant::now();
    // Leaderships may still move, and the client learns of a move only by a key of that shard.
    while !cluster.nodes[1..].iter().any(is_connected) {
        assert!(began.elapsed() < PATIENCE, "it has no connection to the core of another node");
        for key in &keys {
            assert_eq!(client.get(key).await, Ok(None::<String>));
        }
    }
    for key in &keys {
        assert_eq!(client.incr(key).await, Ok(1));
    }
    let all: Vec<i64> = client.query(coracle_client::cmd("MGET").arg(&keys)).await.unwrap();
    assert_eq!(all, [1; 8]);
    let refused = client.incr("other").await.unwrap_err();
    assert!(matches!(&refused, Error::Rejected(text) if text.starts_with("NOPERM")), "{refused}");
    assert!(!format!("{client:?} {tls:?}").contains(CANARY));

    let foreign = tls.clone().with_ca(file("other/ca.crt"));
    let mismatched = tls.clone().with_identity(file("certs/tool.crt"), file("other/tool.key"));
    let cases = [
        (connect(&address, &foreign).await, "Tls::with_ca"),
        (connect(&address, &trusting).await, "Tls::with_identity"),
        (connect(&address.replace("127.0.0.1", "localhost"), &tls).await, "certificate names"),
        (connect(&address.replace("%40", ""), &tls).await, "WRONGPASS"),
        (connect(&address, &mismatched).await, "does not fit"),
        (connect(&address, &Tls::default().with_ca("ca.crt")).await, "not its name"),
        (connect(&format!("redis://{address}"), &tls).await, "for plain text"),
        (Client::connect([&address]).await, "write rediss://"),
    ];
    for (result, want) in cases {
        let error = result.unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(want) && !text.contains(CANARY), "{want}: {text}");
        assert!(matches!(error, Error::Tls(_) | Error::Denied(_) | Error::Invalid(_)), "{text}");
    }
}
