//! Connections of clients with TLS.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, SystemTime};

use coracle_engine::Reply;
use coracle_tls::PEER_NAME;
use coracle_tls::issue::{Authority, Validity};

use super::{Login, PASSWORD, Site, reload};
use crate::common::client::Client;
use crate::common::{Node, Options, http, wait_until};

#[test]
fn long_values_and_deep_pipelines_pass_between_clients_and_nodes() {
    let site = Site::new();
    site.configure_tls("clients = 'required'\npeers = 'required'");
    let (mut cluster, login) = (site.prepare(Options::default()), site.login(None));
    login.start(&mut cluster);
    let value: Vec<u8> = (0..8 << 20).map(|at: u32| (at % 251) as u8).collect();
    let set = [b"SET", &b"long"[..], &value];
    wait_until("it is stored", || {
        login.connect(&cluster.nodes[0]).call(&set).ok() == Some(Reply::OK)
    });
    for node in &cluster.nodes {
        // The node stops reading at the long reply, and goes on with what it has decrypted.
        let (mut client, count) = (login.connect(node), 3000);
        let counter = format!("INCR counter{}\r\n", node.id);
        client
            .send_raw(format!("GET long\r\n{}QUIT\r\n", counter.repeat(count)).as_bytes())
            .expect("send");
        assert!(client.reply().expect("the value") == Reply::Bulk(value.clone()));
        for number in 1..=count as i64 {
            assert_eq!(client.reply().expect("a reply"), Reply::Integer(number));
        }
        assert_eq!(client.read_to_close().expect("an end"), b"+OK\r\n");
    }
    // Far more than a connection may leave unread, and all of it after the client's last record.
    let mut client = login.connect(&cluster.nodes[0]);
    client.send_raw(&b"MSET a 1 b 2\r\nGET long\r\n".repeat(6)).expect("send");
    client.finish().expect("half-close");
    for _ in 0..6 {
        assert_eq!(client.reply().expect("a reply"), Reply::OK);
        assert!(client.reply().expect("the value") == Reply::Bulk(value.clone()));
    }
    commands_may_come_with_the_handshake(&login, &cluster.nodes[0]);
    for node in &cluster.nodes {
        assert!(!node.log().contains("peer link broken"));
    }
}

/// They are decrypted on another thread, and no further bytes wake the connection.
fn commands_may_come_with_the_handshake(login: &Login, node: &Node) {
    let mut session = login.tls.as_ref().expect("TLS").session(PEER_NAME).expect("a name");
    let mut socket = http::connect(node.ports.plain).expect("connect");
    let (mut records, mut plain, mut piece) = (Vec::new(), Vec::new(), [0; 4096]);
    // It is kept until the handshake ends, and then sent with its last message.
    session.encrypt(format!("AUTH {PASSWORD}\r\nPING\r\n").as_bytes(), &mut records);
    while plain != b"+OK\r\n+PONG\r\n" {
        session.take_records(&mut records);
        socket.write_all(&std::mem::take(&mut records)).expect("send");
        let count = socket.read(&mut piece).expect("an answer");
        assert!(count > 0 && session.decrypt(&piece[..count], &mut plain).expect("TLS"));
    }
}

#[test]
fn each_mode_admits_its_clients_and_tells_the_others_why_not() {
    let site = Site::new();
    let mut cluster = site.prepare(Options::single());
    let admin_port = cluster.free_ports().plain;
    cluster.nodes[0].set("--admin-port", &admin_port.to_string());
    cluster.nodes[0].set("--maxclients", "20");
    Login::PLAIN.start(&mut cluster);
    let (node, tls) = (&cluster.nodes[0], site.login(None));
    let mut admin = Login::PLAIN.connect(node);
    let mut configure = |lines: &str| reload(node, &mut admin, || site.configure_tls(lines));
    let https = || {
        let socket = http::connect(admin_port).expect("connect");
        let connector = tls.tls.as_ref().expect("TLS");
        let (mut stream, mut answer) = (connector.connect(socket, "127.0.0.1")?, String::new());
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: test\r\n\r\n")?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };

    assert!(tls.refusal(node).contains("does not answer with TLS"));
    configure("clients = 'off'\npeers = 'accept'");
    assert!(tls.refusal(node).contains("does not answer with TLS"));
    node.log_with("it speaks TLS, and tls.clients is off");
    assert!(Login::PLAIN.try_connect(node).is_ok() && https().is_err());

    configure("");
    let mut silent = Client::connect(node.ports.plain).expect("connect");
    assert!(Login::PLAIN.try_connect(node).is_ok() && tls.try_connect(node).is_ok());
    assert_eq!(http::health(admin_port), "ok");
    assert!(https().expect("HTTPS").contains("coracle_tls_certificate_expiry_time_seconds 1"));
    assert_eq!(silent.run(&format!("AUTH {PASSWORD}")), Reply::OK);

    configure("clients = 'required'\nclient_certificates = 'optional'");
    assert!(Login::PLAIN.refusal(node).starts_with("ERR this node requires TLS: connect with it"));
    let refused = http::get(admin_port, "/metrics").expect("an answer");
    assert!(refused.status == 400 && refused.body.contains("https://"), "{refused:?}");
    let soon = SystemTime::now() + Duration::from_secs(2);
    site.install("good", &site.ca.client("good", Validity::days(1)));
    site.install("brief", &site.ca.client("brief", Validity { until: soon, ..Validity::days(1) }));
    site.install("foreign", &Authority::new(Validity::days(1)).client("x", Validity::days(1)));
    let [good, brief, foreign] = ["good", "brief", "foreign"].map(|it| site.login(Some(it)));
    assert!(tls.try_connect(node).is_ok() && good.try_connect(node).is_ok());
    assert!(foreign.refusal(node).contains("does not trust the authority of our certificate"));

    configure("clients = 'required'\nclient_certificates = 'required'");
    assert!(tls.refusal(node).contains("requires a client certificate"));
    assert!(https().is_ok(), "probes have no certificate");
    wait_until("it has expired", || {
        brief.try_connect(node).is_err_and(|it| it.contains("expired"))
    });
    node.log_with("client refused: the certificate expired at 20");

    // Those that never finish a handshake keep nobody out.
    let address = (Ipv4Addr::LOCALHOST, node.ports.plain);
    let _stalled: Vec<_> =
        (0..100).map(|_| TcpStream::connect(address).expect("connect")).collect();
    let open: Vec<_> = std::iter::from_fn(|| good.try_connect(node).ok()).take(30).collect();
    assert!((15..20).contains(&open.len()), "{}", open.len());
    let mut more = Client::connect_with(address.into(), good.tls.as_ref()).expect("a handshake");
    assert_eq!(more.reply().expect("why"), Reply::error("ERR max number of clients reached"));
    let count = open.len().to_string();
    wait_until("they are counted", || admin.info::<String>("tls_connected_clients") == count);
}
