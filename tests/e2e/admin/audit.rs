//! Flushes and changes of users and settings are logged with their sender, and without passwords.

use coracle_engine::Reply;

use crate::common::client::text;
use crate::common::{Cluster, Options};

#[test]
fn the_log_says_who_has_changed_what() {
    let (options, _secret) = Options::single().with_peer_secret();
    let cluster = Cluster::start(&options);
    let (node, mut client) = (&cluster.nodes[0], cluster.nodes[0].client());
    for refused in
        ["FLUSHALL NOW", "ACL SETUSER bob mistyped-password", "CONFIG SET requirepass hidden"]
    {
        assert!(matches!(client.run(refused), Reply::Error(_)), "{refused}");
    }
    for line in [
        "ACL SETUSER ann on >hidden ~* +@all",
        "AUTH ann hidden",
        "SELECT 3",
        "FLUSHDB",
        "FLUSHALL ASYNC",
        "CONFIG SET maxdisk 1gb",
        "MULTI",
        "CONFIG SET timeout 77",
        "EXEC",
        "CONFIG UNSET timeout",
        "SCRIPT FLUSH",
        "ACL SETUSER e\u{301}ve",
        "ACL DELUSER e\u{301}ve",
    ] {
        let reply = client.run(line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {}", text(&reply));
    }
    let info = text(&client.run("CLIENT INFO"));
    let address = info.split(' ').find_map(|it| it.strip_prefix("addr=")).expect("an address");
    let log = node.log_with("ACL DELUSER");
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("audit")));
    let wanted = [
        ("default", "ACL SETUSER ann on (redacted) ~* +@all"),
        ("ann", "database=3 command=\"FLUSHDB\""),
        ("ann", "FLUSHALL ASYNC"),
        ("ann", "CONFIG SET maxdisk 1gb"),
        ("ann", "CONFIG SET timeout 77"),
        ("ann", "CONFIG UNSET timeout"),
        ("ann", "SCRIPT FLUSH"),
        ("ann", "ACL SETUSER e"),
        ("ann", "ACL DELUSER e"),
    ];
    assert_eq!(lines.len(), wanted.len(), "{lines:#?}");
    for (line, (user, command)) in lines.into_iter().zip(wanted) {
        let sender = format!("user=\"{user}\" client=\"{address}\"");
        assert!(line.contains(&sender) && line.contains(command), "{sender} {command}: {line}");
    }
    assert!(!log.contains("hidden") && !log.contains("mistyped"), "{log}");
}
