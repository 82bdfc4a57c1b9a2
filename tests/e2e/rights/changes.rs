//! Changes of users reach the connections that are open.

use coracle_engine::Reply;

use super::{PASSWORD, Scene, check};
use crate::common::client::{Client, text, words};
use crate::common::wait_until;
use crate::users::secured::login;

#[test]
fn open_connections_follow_changes_of_their_user() {
    let mut scene = Scene::new();
    between_queuing_and_exec(&mut scene);
    subscribers_and_blocked_clients(&mut scene);
    passwords(&mut scene);
    deletion(&mut scene);
}

fn assert_closed(client: &mut Client) {
    assert_eq!(client.read_to_close().expect("the node closes it"), b"");
}

fn between_queuing_and_exec(scene: &mut Scene) {
    let cases = [
        ("SET b 1", "resetkeys ~a", "NOPERM No permissions to access a key"),
        ("INCR b", "-incr", "NOPERM User u has no permissions to run the 'incr' command"),
        ("PUBLISH c m", "resetchannels", "NOPERM No permissions to access a channel"),
        ("EVAL return(1) 1 b", "resetkeys ~a", "NOPERM No permissions to access a key"),
        ("PING", "-exec", "EXECABORT Transaction discarded because of: NOPERM"),
    ];
    for (line, rules, want) in cases {
        let mut user = scene.user("u", "~* &* +@all");
        check(&mut user, &[(&format!("MULTI; SET a 1; {line}"), "QUEUED")]);
        scene.set("u", rules);
        check(&mut user, &[("EXEC", want), ("GET a", "_")]);
    }
}

fn subscribers_and_blocked_clients(scene: &mut Scene) {
    scene.user("u", "~kept ~lost &kept &lost &p* +@all");
    let lines = ["SUBSCRIBE kept", "SUBSCRIBE lost", "SSUBSCRIBE lost", "PSUBSCRIBE p*"];
    let [mut kept, mut lost @ ..] = lines.map(|line| {
        let mut subscriber = scene.login("u");
        assert!(words(&subscriber.run(line)).ends_with(" 1"), "{line}");
        subscriber
    });
    let [mut waits, mut loses] = ["kept", "lost"].map(|key| {
        let mut client = scene.login("u");
        client.send(&["BLPOP", key, "0"]).expect("send");
        client
    });
    wait_until("both are blocked", || {
        text(&scene.admin.run("CLIENT LIST")).matches("flags=b").count() == 2
    });
    scene.set("u", "resetkeys ~kept resetchannels &kept");
    lost.iter_mut().chain([&mut loses]).for_each(assert_closed);
    check(&mut scene.admin, &[("PUBLISH kept m", "1"), ("RPUSH kept x; RPUSH lost y", "1")]);
    assert_eq!(words(&kept.reply().expect("a message")), "message kept m");
    assert_eq!(words(&waits.reply().expect("an element")), "kept x");
    check(&mut scene.admin, &[("LLEN lost", "1")]);
}

fn passwords(scene: &mut Scene) {
    let mut open = scene.user("u", "+ping");
    for (rules, want) in
        [(">new", [true, true]), ("<canary-user", [false, true]), ("off", [false; 2])]
    {
        scene.set("u", rules);
        assert_eq!(
            [PASSWORD, "new"].map(|it| login(scene.node(), "u", it).is_some()),
            want,
            "{rules}"
        );
        check(&mut open, &[("PING", "PONG")]);
    }
}

fn deletion(scene: &mut Scene) {
    let mut killed = scene.user("killed", "+@all");
    let mut deleted = scene.user("deleted", "+@all");
    check(&mut scene.admin, &[("CLIENT KILL USER killed", "1"), ("CLIENT KILL USER x", "ERR No")]);
    assert_closed(&mut killed);
    // What follows its own deletion is not executed.
    let mut itself = scene.login("deleted");
    itself.send_raw(b"ACL DELUSER deleted\r\nACL SETUSER deleted on\r\n").expect("send");
    assert_eq!(itself.read_to_close().expect("the node closes it"), b":1\r\n");
    assert_closed(&mut deleted);
    assert_eq!(scene.admin.run("ACL GETUSER deleted"), Reply::Null);
}
