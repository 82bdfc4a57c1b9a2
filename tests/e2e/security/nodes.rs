//! Who is admitted as a node.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};

use coracle_engine::Reply;
use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Validity};

use super::recorder::Recorder;
use super::{FILES, Login, Site, assert_no_secret_is_logged, node_certificate, reload};
use crate::common::{Cluster, Options, PATIENCE, wait_until};

const REQUIRED: &str = "clients = 'optional'\npeers = 'required'";

/// Starts a node that joins with the files of `own`, and returns its last words.
fn refusal_to_join(cluster: &mut Cluster, own: &Site) -> String {
    let node = cluster.nodes.last_mut().expect("a node was added");
    let logged = node.log().len();
    node.set("--config", &own.config());
    node.start();
    assert!(!node.wait_for_exit().success());
    node.log()[logged..].split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn what_a_client_has_admits_no_node() {
    let (site, own) = (Site::new(), Site::new());
    site.configure_tls(REQUIRED);
    site.install("client", &site.ca.client("shop", Validity::days(1)));
    let mut cluster = site.prepare(Options::default());
    Login::PLAIN.start(&mut cluster);
    cluster.add_node();
    let mut refused = |cause: &str| {
        let said = refusal_to_join(&mut cluster, &own);
        assert!(said.contains(cause), "{cause}: {said}");
    };

    own.write("ca.crt", &site.ca.own().certificate);
    own.install("node", &node_certificate(&site.ca));
    own.configure(&format!("[tls]\n{FILES}\n{REQUIRED}"));
    refused("a client's password is none");
    own.configure_tls(REQUIRED);
    own.write("secret", super::PASSWORD);
    refused("a client's password is none");
    own.write("secret", "canary-guessed-secret");
    refused("has another peer secret");
    own.write("secret", super::SECRET);
    own.configure("peer_secret_file = 'DIR/secret'");
    refused("its nodes use TLS");
    own.configure_tls(REQUIRED);
    own.install("node", &site.ca.client("shop", Validity::days(1)));
    refused("other nodes would refuse it: the certificate was issued for another purpose");
    own.install("node", &site.ca.node(&[], "other.example", Validity::days(1)).expect("a name"));
    refused("is not for the name node.coracle.internal, but for other.example");

    // A node checks its own certificate first, so the others' check needs a program that does not.
    let stranger = Authority::new(Validity::days(1));
    site.install("stranger", &node_certificate(&stranger));
    site.install("other", &site.ca.node(&[], "other.example", Validity::days(1)).expect("a name"));
    let first = &cluster.nodes[0];
    for (certificate, logged) in [
        (None, "has shown no certificate"),
        (Some("client"), "issued for another purpose"),
        (Some("other"), "is not for the name"),
        (Some("stranger"), "not signed by a trusted authority"),
    ] {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, first.ports.peer)).expect("connect");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let tls = site.login(certificate).tls.expect("it has TLS");
        let error = tls.connect(socket, PEER_NAME).and_then(|mut it| it.read(&mut [0]));
        assert!(error.expect_err(logged).to_string().contains("certificate"), "{logged}");
        first.log_with(logged);
    }
    let mut plain = TcpStream::connect((Ipv4Addr::LOCALHOST, first.ports.peer)).expect("connect");
    plain.write_all(b"\xc7CRC").expect("write");
    first.log_with("it speaks plain text, and tls.peers is required");
    assert_eq!(Login::PLAIN.connect(first).info::<String>("cluster_enabled"), "1");
    let known = super::text(&Login::PLAIN.connect(first).run("KV.CONFIG GET"));
    assert!(!known.contains(&cluster.nodes[3].ports.plain.to_string()), "{known}");

    cluster.nodes[3].set("--config", &site.config());
    cluster.nodes[3].start();
    Login::PLAIN.wait_until_healthy(&cluster.nodes[3]);
    assert_eq!(Login::PLAIN.connect(&cluster.nodes[3]).run("SET key value"), Reply::OK);
    assert_no_secret_is_logged(&cluster);
}

/// One node skips the steps of a change. Its links serve on for a while, so there is time to
/// correct that; then those that its new secret would not admit are closed.
#[test]
fn a_secret_that_is_withdrawn_ends_the_links_that_have_proven_it() {
    let (site, own) = (Site::new(), Site::new());
    [&site, &own].iter().for_each(|it| it.configure("peer_secret_file = 'DIR/secret'"));
    let mut cluster = site.prepare(Options::default());
    cluster.nodes[2].set("--config", &own.config());
    Login::PLAIN.start(&mut cluster);
    let (third, mut client) = (&cluster.nodes[2], Login::PLAIN.connect(&cluster.nodes[2]));
    reload(third, &mut client, || own.write("secret", "canary-another-secret"));
    third.log_with("the peer secret (`peer_secret_file`) is not ours");
    assert_eq!(client.info::<String>("coracle_peer_links_outdated"), "2");
    assert_eq!(client.run("MSET a 1 b 2 c 3 d 4"), Reply::OK);
    third.log_with("since a reload, the secret of the link is not in `peer_secret_file`");
    wait_until("it is cut off", || client.info::<String>("coracle_health") != "ok");
    reload(third, &mut client, || own.write("secret", super::SECRET));
    wait_until("it is back", || client.run("SET a 5") == Reply::OK);
    wait_until("its links are new", || client.info::<String>("coracle_peer_links_outdated") == "0");
}

/// Without peer certificates, a node that joins is a client with TLS like any other.
#[test]
fn a_node_joins_through_ports_that_require_tls() {
    let site = Site::new();
    site.configure_tls("clients = 'required'\nclient_certificates = 'required'");
    let (mut cluster, login) = (site.prepare(Options::single()), site.login(Some("node")));
    let recorder = Recorder::before(&mut cluster);
    login.start(&mut cluster);
    let (index, forgetful) = (cluster.add_node(), Site::new());
    let through_recorder = Recorder::address(&cluster.nodes[0]).to_string();
    cluster.nodes[index].set("--join", &through_recorder);
    forgetful.configure("peer_secret_file = 'DIR/secret'");
    assert!(refusal_to_join(&mut cluster, &forgetful).contains("requires TLS"));
    assert_eq!(recorder.take()[0].canaries, 0, "it has sent its secret in plain text");
    cluster.nodes[index].set("--config", &site.config());
    cluster.nodes[index].start();
    login.wait_until_healthy(&cluster.nodes[index]);
}

/// The nodes that still dial it speak TLS, and it must understand them.
#[test]
fn a_sole_founder_without_its_disk_founds_no_second_cluster() {
    let site = Site::new();
    site.configure_tls(REQUIRED);
    let mut cluster = site.prepare(Options::single());
    Login::PLAIN.start(&mut cluster);
    let index = cluster.add_node();
    cluster.nodes[index].start();
    Login::PLAIN.wait_until_healthy(&cluster.nodes[index]);
    let founder = &mut cluster.nodes[0];
    founder.kill();
    fs::remove_dir_all(&founder.data_dir).expect("empty its disk");
    founder.start();
    assert_eq!(founder.wait_for_exit().code(), Some(5));
    assert!(founder.log().contains("founds no new cluster"));
}
