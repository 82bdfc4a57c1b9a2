//! A session belongs to the user who has asked for its id.

use coracle_engine::Reply;
use coracle_engine::command::{CLIENT_CHECK_BITS, is_client_id};

use super::{Scene, check};
use crate::common::client::Client;

fn session(client: &mut Client) -> u64 {
    let Reply::Integer(id) = client.run("KV.SESSION") else { panic!("no client id") };
    id.cast_unsigned()
}

#[test]
fn no_user_reaches_the_session_of_another() {
    let mut scene = Scene::new();
    let mut owner = scene.user("owner", "~* +@role-application");
    let mut other = scene.user("other", "~* +@role-application");
    let id = session(&mut owner);
    let take = format!("KV.ONCE k {id} 1 0 GETDEL k");
    check(&mut owner, &[(&format!("SET k private; {take}"), "private")]);

    let acknowledge = format!("MULTI; INCR k; KV.ONCE k {id} 9 8 EXEC");
    for stranger in [&mut other, &mut scene.admin] {
        check(stranger, &[(&take, "SESSIONUNKNOWN"), (&acknowledge, "SESSIONUNKNOWN")]);
    }

    // `default` and `node` can compute their ids. The one with the same count is another session.
    let plain = session(&mut scene.admin);
    let cluster = (0..1 << CLIENT_CHECK_BITS)
        .map(|check| id >> CLIENT_CHECK_BITS << CLIENT_CHECK_BITS | check);
    let Reply::Bulk(json) = scene.admin.run("KV.CONFIG GET") else { panic!("no configuration") };
    let cluster_id = coracle_control::Configuration::decode(&json).expect("valid").cluster_id;
    assert!(is_client_id(cluster_id, plain));
    let twin = cluster.into_iter().find(|&it| is_client_id(cluster_id, it)).expect("there is one");
    check(&mut scene.admin, &[(&format!("KV.ONCE k {twin} 1 0 GETDEL k"), "_")]);

    // The session outlasts a change of its user, but not a deletion.
    scene.set("owner", ">second");
    check(&mut scene.login("owner"), &[(&take, "private")]);
    check(&mut scene.admin, &[("ACL DELUSER owner", "1")]);
    check(&mut scene.user("owner", "~* +@all"), &[(&take, "SESSIONUNKNOWN")]);

    // Guessing costs the connection.
    let guess =
        |n: u64| other.call(&["KV.ONCE", "k", &(id + n).to_string(), "1", "0", "INCR", "k"]);
    assert!((1..10).map(guess).any(|reply| reply.is_err()));
}
