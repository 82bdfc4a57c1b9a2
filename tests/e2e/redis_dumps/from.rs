//! `coracle import --from`.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener};
use std::process::{Command, Output, Stdio};

use super::server::{Kind, Server};
use super::{assert_refused, coracle, files_in, json, one_node, printed, scratch};
use crate::common::client::{text, words};
use crate::common::relay::Relay;
use crate::common::{CORACLE, skip, wait_until};

#[test]
fn every_server_sends_its_dump_from_disk_and_without() {
    let dir = scratch();
    for kind in [Kind::Redis6, Kind::Redis7, Kind::Redis8, Kind::Valkey9] {
        let Some(source) = Server::start("every_server_sends", kind) else { continue };
        source.run("DEBUG POPULATE 3000 key 100\nCONFIG SET rdbcompression no");
        for diskless in ["no", "yes"] {
            source.run(&format!("CONFIG SET repl-diskless-sync {diskless}"));
            let line = format!("import --from {} --dry-run -o json", source.url(""));
            let report = json(&coracle(dir.path(), None, &line));
            assert_eq!(report["databases"]["0"]["strings"], 3000, "{kind:?} {diskless}: {report}");
        }
    }
    assert_eq!(files_in(dir.path()), [""; 0]);
}

#[test]
fn passwords_and_rights_are_checked_and_no_password_is_shown() {
    let Some(source) = Server::start("passwords_and_rights", Kind::Redis7) else { return };
    source.run(
        "SET key value
         ACL SETUSER reader on >secret +@read
         ACL SETUSER replica on >secret +sync +replconf
         CONFIG SET requirepass secret@/",
    );
    let dir = scratch();
    let fetch = |url: String| {
        let output = coracle(dir.path(), None, &format!("import kept.rdb --dry-run --from {url}"));
        assert!(!printed(&output).contains("secret"), "{}", printed(&output));
        output
    };
    assert_refused(&fetch(source.url("")), "NOAUTH");
    assert_refused(&fetch(source.url(":secret@")), "WRONGPASS");
    assert_refused(&fetch(source.url("reader:secret@")), "does not send its dump cause: NOPERM");
    assert_refused(&fetch(source.url(":secret@").replace("redis:", "rediss:")), "TLS");
    let as_file = coracle(dir.path(), None, &format!("import {}", source.url(":secret@")));
    assert_refused(&as_file, "put --from before");
    assert!(!printed(&as_file).contains("secret"));
    assert_eq!(files_in(dir.path()), [""; 0]);

    let succeeds = |output: Output| assert!(output.status.success(), "{}", printed(&output));
    succeeds(fetch(source.url(":secret%40%2F@")));
    assert_refused(&fetch(source.url("replica:secret@")), "kept.rdb cause: it exists");
    succeeds(coracle(dir.path(), None, "import kept.rdb --dry-run"));
    std::fs::remove_file(dir.path().join("kept.rdb")).unwrap();
    succeeds(fetch(source.url("replica:secret@")));
}

#[test]
fn the_primaries_of_a_redis_cluster_are_one_import() {
    let start = || Server::start_with("primaries", Kind::Redis7, None, "--cluster-enabled yes");
    let Some((first, second)) = start().and_then(|first| Some((first, start()?))) else { return };
    first.run("CLUSTER ADDSLOTSRANGE 0 8191");
    second.run("CLUSTER ADDSLOTSRANGE 8192 16383");
    first.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", second.ports.plain, second.ports.peer));
    for server in [&first, &second] {
        let is_up = || text(&server.client().run("CLUSTER INFO")).contains("cluster_state:ok");
        wait_until("the cluster is up", is_up);
    }
    first.run("SET b 1");
    second.run("SET a 2");
    let (dir, cluster, first, second) = (scratch(), one_node(), first.url(""), second.url(""));
    let import = |flags: String| coracle(dir.path(), Some(&cluster), &format!("import {flags}"));
    let alone = printed(&import(format!("--from {first} --dry-run")));
    assert!(alone.contains("only one of the 2 shards"), "{alone}");
    assert_refused(&import(format!("--from {first}")), "keys would be missing");
    assert_refused(
        &import(format!("--from {first} --from {first}")),
        "both have keys in slot 3300",
    );
    let both = printed(&import(format!("--from {first} --from {second}")));
    assert!(both.contains("imported 2 keys") && !both.contains("warning"), "{both}");
    assert_eq!(words(&cluster.nodes[0].client().run("MGET b a")), "1 2");
    assert!(crate::cluster_mode::shows_cluster(&cluster.nodes[0], 0));
}

#[test]
fn a_broken_transfer_or_another_protocol_leaves_no_file() {
    let greeting =
        "+PONG\r\n-ERR no cluster\r\n$24\r\nrdb_bgsave_in_progress:0\r\n+OK\r\n+OK\r\n+OK\r\n";
    let cases = [
        (format!("{greeting}\n\n$100\r\nREDIS0009"), "it has closed the connection"),
        (format!("{greeting}$EOF:{}\r\nREDIS0009", "m".repeat(40)), "it has closed the connection"),
        (format!("{greeting}$-1\r\n"), "does not answer as Redis does"),
        ("HTTP/1.1 400 Bad Request\r\n".to_owned(), "does not answer as Redis does"),
    ];
    let dir = scratch();
    for (answers, want) in cases {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let line =
            format!("import a.rdb --dry-run --from redis://{}", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(answers.as_bytes()).unwrap();
            // From here on the client may reset the connection.
            let _ = stream.shutdown(Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        });
        assert_refused(&coracle(dir.path(), None, &line), want);
        server.join().unwrap();
        assert_eq!(files_in(dir.path()), [""; 0]);
    }
}

/// The second user may not ask whether a dump is being written.
#[test]
fn a_dump_that_was_begun_earlier_is_not_taken() {
    let Some(source) = Server::start("a_dump_that_was_begun", Kind::Redis7) else { return };
    source.run("CONFIG SET repl-diskless-sync no\nACL SETUSER replica on >x +sync +replconf");
    let dir = scratch();
    for login in ["", "replica:x@"] {
        source.run("FLUSHALL\nSET old 1\nCONFIG SET rdb-key-save-delay 1500000");
        let mut other = source.client();
        for line in ["REPLCONF capa eof", "REPLCONF rdb-only 1"] {
            other.run(line);
        }
        other.send(&["SYNC"]).unwrap();
        wait_until("it saves", || source.client().info::<u8>("rdb_bgsave_in_progress") == 1);
        source.run("SET new 1\nCONFIG SET rdb-key-save-delay 0");
        let line = format!("import --from {} --dry-run -o json", source.url(login));
        assert_eq!(json(&coracle(dir.path(), None, &line))["databases"]["0"]["strings"], 2);
    }
}

#[test]
fn the_target_is_checked_first_and_the_command_can_be_repeated() {
    let Some(source) = Server::start("the_target_is_checked", Kind::Redis7) else { return };
    let (dir, cluster) = (scratch(), one_node());
    let (line, mut client) =
        (format!("import kept.rdb --from {}", source.url("")), cluster.nodes[0].client());
    source.run("MSET balance 100 gone 1");
    client.run("SET other 1");
    assert_refused(&coracle(dir.path(), Some(&cluster), &line), "not empty");
    assert_eq!((source.client().info("sync_full"), files_in(dir.path()).len()), (0, 0));
    client.run("FLUSHALL");

    // It is killed when it has sent its keys.
    let relay = Relay::start(cluster.nodes[0].ports.plain, "KV.BACKUP");
    let mut import = Command::new(CORACLE);
    import.env_clear().env("CORACLE_ENDPOINTS", &relay.endpoint).current_dir(dir.path());
    let mut import = import.args(line.split(' ')).stdout(Stdio::null()).spawn().unwrap();
    relay.release_after(|| import.kill().unwrap());
    import.wait().unwrap();
    source.run("SET balance 5\nDEL gone");
    let output = coracle(dir.path(), Some(&cluster), &line);
    if printed(&output).contains("it exists") {
        return skip("the_target_is_checked", "the file system has no extended attributes");
    }
    assert!(output.status.success(), "{}", printed(&output));
    assert_eq!(words(&cluster.nodes[0].client().run("MGET balance gone")), "5 _");
}

#[test]
fn newlines_behind_the_mark_do_not_hide_it() {
    let Some(source) = Server::start("newlines_behind_the_mark", Kind::Redis7) else { return };
    source.run("SET key value");
    let (dump, mark) = (std::fs::read(source.save().join("dump.rdb")).unwrap(), "a".repeat(40));
    let head = format!("+PONG\r\n-ERR no\r\n-ERR no\r\n+OK\r\n+OK\r\n+OK\r\n$EOF:{mark}\r\n");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let line = format!("import a.rdb --dry-run --from redis://{}", listener.local_addr().unwrap());
    let answers = [head.as_bytes(), &dump, mark.as_bytes(), b"\n\n"].concat();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(&answers).and_then(|()| stream.read_to_end(&mut Vec::new()))
    });
    let dir = scratch();
    assert!(coracle(dir.path(), None, &line).status.success());
    assert_eq!(std::fs::read(dir.path().join("a.rdb")).unwrap(), dump);
}
