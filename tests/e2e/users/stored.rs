//! Users are stored once, and in force on every node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use coracle_engine::Reply;

use super::secured::{PASSWORD, PEER_SECRET, Secured, admin, info, login, users};
use crate::common::client::{Client, text};
use crate::common::{Cluster, Options, wait_until};

/// Sends a change again while the controller elects a leader.
fn change(client: &mut Client, line: &str) {
    wait_until(line, || {
        let reply = text(&client.run(line));
        assert!(
            reply == "OK" || reply.starts_with("TRYAGAIN") || reply.starts_with("UNCERTAIN"),
            "{reply}"
        );
        reply == "OK"
    });
}

#[test]
fn changes_through_any_node_are_in_force_on_all_when_they_are_answered() {
    let secured = Secured::start(Options { cores: 2, ..Options::default() });
    let nodes = &secured.cluster.nodes;
    let mut client = login(&nodes[0], "default", PASSWORD).expect("the file decides");
    assert_eq!(client.run("ACL DELUSER nobody"), Reply::Integer(0));
    assert_eq!(info(&nodes[0], "users_version"), "0", "nothing has changed");
    for (round, node) in nodes.iter().enumerate() {
        let password = format!("canary-{round}");
        change(&mut admin(node), &format!("ACL SETUSER ann on resetpass >{password} +ping"));
        assert!(nodes.iter().all(|node| login(node, "ann", &password).is_some()));
    }
    assert!(login(&nodes[1], "ann", "canary-0").is_none());
    assert!(login(&nodes[2], "default", PASSWORD).is_some(), "its password is taken over");

    // Each pipeline needs its order, and all change one user.
    let mut clients: Vec<_> = nodes.iter().cycle().take(12).map(admin).collect();
    for (n, client) in clients.iter_mut().enumerate() {
        let lines = format!(
            "ACL SETUSER ann >canary-x{n} ~key{n}\r\nACL SETUSER ann <canary-x{n}\r\n\
             ACL SETUSER u{n}\r\nACL DELUSER u{n} nobody\r\n"
        );
        client.send_raw(lines.as_bytes()).expect("send");
    }
    for client in &mut clients {
        let replies = [(); 4].map(|()| client.reply().expect("a reply"));
        assert_eq!(replies, [Reply::OK, Reply::OK, Reply::OK, Reply::Integer(1)]);
    }
    let all = users(&nodes[0]);
    assert_eq!(
        (all.len(), all[0].matches(" ~key").count(), all[0].matches('#').count()),
        (2, 12, 1)
    );
    assert!(nodes.iter().all(|node| users(node) == all));

    let refusals = [
        (format!("ACL SETUSER ann >{PEER_SECRET}"), "is a peer secret"),
        ("ACL SETUSER ann off +nonsense".to_owned(), "Unknown command or category"),
        ("ACL DELUSER ann default".to_owned(), "cannot be removed"),
        ("ACL SETUSER".to_owned(), "wrong number of arguments"),
        ("KV.USERS IMPORT canary".to_owned(), "line 1"),
    ];
    for (line, part) in refusals {
        let reply = text(&client.run(&line));
        assert!(reply.contains(part) && !reply.contains("canary"), "{line}: {reply}");
    }
    client.run("MULTI");
    assert!(text(&client.run("ACL DELUSER ann")).contains("outside of MULTI"));
    assert!(text(&client.run("EXEC")).starts_with("EXECABORT"));
    assert_eq!(users(&nodes[0]), all);

    client.run("CONFIG SET slowlog-log-slower-than 0");
    assert_eq!(client.call(&["KV.USERS", "IMPORT", "user bob >canary"]).expect("reply"), Reply::OK);
    change(&mut client, "ACL SETUSER bob >canary-2");
    let slow = crate::common::client::words(&client.run("SLOWLOG GET"));
    assert!(slow.contains("KV.USERS") && !slow.contains("canary"), "{slow}");
    secured.assert_logs_have_no_secret(&users(&nodes[0]));
}

#[test]
fn nodes_that_were_down_or_join_admit_nobody_by_older_users() {
    let mut secured = Secured::start(Options::default());
    let cluster = &mut secured.cluster;
    cluster.nodes[2].terminate();
    let mut client = admin(&cluster.nodes[0]);
    change(&mut client, "ACL SETUSER default resetpass >canary-new");
    let joining = cluster.add_node();
    for index in [2, joining] {
        let node = &mut cluster.nodes[index];
        node.start();
        // On a busy machine it may stop waiting for the controller, and close the connection later.
        if let Some(mut early) = login(node, "default", PASSWORD) {
            assert!(early.read_to_close().is_ok());
        }
        assert!(login(node, "default", "canary-new").is_some());
        node.log_with("`requirepass_file` no longer decides");
    }
    let removal = secured.run("ctl node remove 4 --wait", "canary-new");
    assert!(removal.status.success(), "{removal:?}");
    change(&mut client, "ACL SETUSER ann on >canary-ann +ping");
    secured.assert_logs_have_no_secret(&users(&secured.cluster.nodes[0]));
}

#[test]
fn a_node_without_a_majority_admits_logins_by_its_copy_and_never_without_it() {
    let mut secured = Secured::start(Options::default());
    let nodes = &mut secured.cluster.nodes;
    let mut client = admin(&nodes[1]);
    change(&mut client, "ACL SETUSER ann on >canary-ann +ping");
    nodes[0].terminate();
    change(&mut client, "ACL SETUSER ann resetpass >canary-new");
    nodes.iter_mut().for_each(|node| node.kill());

    let path = nodes[0].data_dir.join("users.json");
    assert_eq!(fs::metadata(&path).expect("a copy").permissions().mode() & 0o777, 0o600);
    let copy = fs::read_to_string(&path).expect("a copy");
    for damaged in [Some(copy.replace("+ping", "+@all")), Some(String::new()), None] {
        damaged.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).expect("damage");
        nodes[0].start();
        assert_eq!(nodes[0].wait_for_exit().code(), Some(3), "{}", nodes[0].log());
    }
    fs::write(&path, copy).expect("repair");

    nodes[0].start();
    let mut ann = login(&nodes[0], "ann", "canary-ann").expect("the copy admits");
    assert!(text(&ann.run("GET key")).starts_with("CLUSTERDOWN this node cannot tell"));
    assert!(text(&ann.run("INFO")).starts_with("NOPERM"));
    assert!(login(&nodes[0], "ann", "canary-wrong").is_none());
    let refusal = text(&admin(&nodes[0]).run("ACL SETUSER bob"));
    assert!(refusal.starts_with("CLUSTERDOWN"), "{refusal}");

    nodes[1].start();
    assert!(ann.read_to_close().is_ok(), "it has logged in with a password that is gone");
    assert!(login(&nodes[0], "ann", "canary-new").is_some());
}

#[test]
fn a_node_that_cannot_reach_the_others_is_reported_with_its_older_users() {
    let mut secured = Secured::start(Options::default());
    let node = &mut secured.cluster.nodes[2];
    node.terminate();
    let other = secured.dir.path().join("other-secret");
    fs::copy(secured.dir.path().join("peer-secret"), &other).expect("a private file");
    fs::write(&other, "canary-other-0123456789abcdef").expect("write");
    node.set("--peer-secret-file", &other.display().to_string());
    node.start();
    change(&mut admin(&secured.cluster.nodes[0]), "ACL SETUSER ann");
    wait_until("the status names it", || {
        secured.succeed("ctl status").contains("node 3 has older users: version 0 of 1")
    });
}

/// As after going back to a copy of the directory, with the newest `users.json` kept.
#[test]
fn changes_go_on_from_a_copy_that_is_newer_than_the_controller_and_of_this_cluster() {
    let [mut ours, mut other] = [(); 2].map(|()| Secured::start(Options::single()));
    let (node, earlier) = (&mut ours.cluster.nodes[0], ours.dir.path().join("earlier"));
    node.terminate();
    let copied = Command::new("cp").arg("-a").args([&node.data_dir, &earlier]).status();
    assert!(copied.expect("start cp").success());
    node.start();
    for node in [&*node, &other.cluster.nodes[0]] {
        change(&mut admin(node), "ACL SETUSER ann");
        change(&mut admin(node), "ACL SETUSER bob");
    }
    node.terminate();
    let path = node.data_dir.join("users.json");
    fs::copy(&path, earlier.join("users.json")).expect("copy");
    node.set("--data-dir", &earlier.display().to_string());
    node.start();
    change(&mut admin(node), "ACL SETUSER cem");
    assert_eq!((users(node).len(), info(node, "users_version")), (4, "3".to_owned()));

    let stranger = &mut other.cluster.nodes[0];
    stranger.terminate();
    fs::copy(&path, stranger.data_dir.join("users.json")).expect("copy");
    stranger.start();
    assert_eq!(stranger.wait_for_exit().code(), Some(3));
    assert!(stranger.log().contains("it belongs to another cluster"));
}

#[test]
fn no_users_are_stored_without_a_peer_secret() {
    let cluster = Cluster::start(&Options::single());
    let refusal = text(&cluster.nodes[0].client().run("ACL SETUSER ann on nopass"));
    assert!(refusal.starts_with("ERR") && refusal.contains("peer_secret_file"), "{refusal}");
    assert!(!cluster.nodes[0].data_dir.join("users.json").exists());
}
