//! The commands of `docs/operations/backup-s3.md`, with a real cluster and a real S3 server.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::common::client::{bulk, words};
use crate::common::s3::{KEY, S3Server, SECRET};
use crate::common::{CORACLE, Cluster, Options};

const PAGE: &str = include_str!("../../docs/operations/backup-s3.md");
const CREATE: &str = "backup create s3://backups/main --keep 2";
const LIST: &str = "backup list s3://backups/main";
const VERIFY: &str = "backup verify s3://backups/main --all";
const RESTORE: &str = "restore s3://backups/main";

/// A shell whose environment names a cluster and the server.
#[derive(Clone, Copy)]
struct Shell<'a> {
    server: &'a S3Server,
    cluster: &'a Cluster,
    changes: &'a [(&'a str, &'a str)],
}

impl Shell<'_> {
    /// The exit status, stdout and stderr.
    fn run(self, line: &str) -> (Option<i32>, String, String) {
        let mut command = Command::new(CORACLE);
        command.env_clear().envs(self.server.variables(self.changes));
        command.env("CORACLE_ENDPOINTS", self.cluster.nodes[0].endpoint());
        let output = command.args(line.split(' ')).output().unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        (output.status.code(), out, error)
    }

    #[track_caller]
    fn json(self, line: &str) -> Value {
        assert!(PAGE.contains(&format!("$ coracle {line}\n")), "the page lacks `{line}`");
        let (status, out, error) = self.run(&format!("{line} -o json"));
        assert_eq!(status, Some(0), "{line}: {error}");
        serde_json::from_str(&out).unwrap()
    }

    /// The command must also leave the bucket as it was.
    #[track_caller]
    fn fails(self, line: &str, status: i32, expected: &str) {
        let before = objects(&self.server.files());
        let (found, _, error) = self.run(line);
        assert!(found == Some(status) && error.contains(expected), "{line}: {found:?} {error}");
        assert!(!error.contains(SECRET) && !error.contains("X-Amz-"), "{error}");
        assert!(objects(&self.server.files()) == before, "{line} has changed the bucket");
    }
}

/// All but the lock, which its holder rewrites.
fn objects(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(objects(&path));
        } else if !path.ends_with("lock") {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

fn numbers(list: &Value) -> Vec<u64> {
    list["backups"].as_array().unwrap().iter().map(|it| it["number"].as_u64().unwrap()).collect()
}

fn small_cluster() -> Cluster {
    Cluster::start(&Options { groups: 2, ..Options::single() })
}

#[test]
fn a_cluster_is_backed_up_pruned_and_restored() {
    let test = "a_cluster_is_backed_up_pruned_and_restored";
    let Some(server) = S3Server::start(test, &[]) else { return };
    let cluster = small_cluster();
    let shell = Shell { server: &server, cluster: &cluster, changes: &[] };
    let mut client = cluster.nodes[0].client();
    let large: String = std::iter::repeat_with(fastrand::alphanumeric).take(400_000).collect();
    client.call(&["SET", "large", &large]).unwrap();
    client.run("SET gone 1");
    let first = shell.json(CREATE);
    client.run("RPUSH list a b c");
    let second = shell.json(CREATE);
    let [first, second] = [first, second].map(|it| it["written_bytes"].as_u64().unwrap());
    assert!(second < first / 4, "{second} bytes after {first}");
    assert_eq!(numbers(&shell.json(LIST)), [1, 2]);

    let before = objects(&server.files());
    client.run("DEL gone");
    assert_eq!(shell.json(CREATE)["pruned"], 1);
    let after = objects(&server.files());
    assert!(before.keys().any(|it| !after.contains_key(it)), "nothing was removed");
    assert!(!server.files().join("main/lock").exists());
    assert_eq!(numbers(&shell.json(VERIFY)), [2, 3]);

    let restored = small_cluster();
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("credentials");
    let (example, _) = PAGE.split_once("```ini\n").unwrap().1.split_once("```").unwrap();
    assert!(example.contains(KEY));
    fs::write(&file, example).unwrap();
    let changes = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
    ];
    Shell { cluster: &restored, changes: &changes, ..shell }.json(RESTORE);
    let mut client = restored.nodes[0].client();
    assert!(client.run("GET large") == bulk(&large));
    assert_eq!(words(&client.run("LRANGE list 0 -1")), "a b c");
    assert_eq!(words(&client.run("DBSIZE")), "2");
}

/// The agent of EKS Pod Identity is a mock. `coracle-backup` tests the other kinds of role.
#[test]
fn a_role_takes_the_place_of_keys() {
    let Some(server) = S3Server::start("a_role_takes_the_place_of_keys", &[]) else { return };
    let (cluster, agent) = (small_cluster(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}/v1/credentials", agent.local_addr().unwrap());
    let keys = serde_json::json!({
        "AccessKeyId": KEY, "SecretAccessKey": SECRET, "Token": "a/token",
        "Expiration": "2100-01-01T00:00:00Z"
    });
    // One answer for each command, which makes many requests to S3.
    let answering = std::thread::spawn(move || {
        for mut stream in agent.incoming().flatten().take(2) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            assert!(lines.take_while(|line| !line.is_empty()).count() > 0);
            write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{keys}").unwrap();
        }
    });
    let changes = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url),
    ];
    let shell = Shell { server: &server, cluster: &cluster, changes: &changes };
    cluster.nodes[0].client().run("SET key value");
    shell.json(CREATE);
    assert_eq!(numbers(&shell.json(VERIFY)), [1]);
    answering.join().unwrap();
    shell.fails(CREATE, 1, "by the role of the container");
}

#[test]
fn mistakes_and_damage_are_named_and_change_nothing() {
    let test = "mistakes_and_damage_are_named_and_change_nothing";
    let Some(server) = S3Server::start(test, &[]) else { return };
    let cluster = small_cluster();
    let shell = Shell { server: &server, cluster: &cluster, changes: &[] };
    shell.fails(LIST, 1, "s3://backups/main has no backup");
    cluster.nodes[0].client().run("SET key value");
    shell.json(CREATE);

    for line in [CREATE, LIST] {
        let with = |changes| Shell { changes, ..shell };
        with(&[("AWS_ACCESS_KEY_ID", "other")]).fails(line, 1, "check AWS_ACCESS_KEY_ID");
        with(&[("AWS_SECRET_ACCESS_KEY", "other")]).fails(line, 1, "check AWS_SECRET_ACCESS_KEY");
        with(&[("AWS_SECRET_ACCESS_KEY", "")]).fails(line, 2, "no credentials for S3");
        shell.fails(&line.replace("//backups", "//missing"), 1, "create the bucket");
    }
    assert!(!server.files().with_file_name("missing").exists());

    let target = server.target("main", &[]);
    let lock = target.lock().unwrap();
    shell.fails(CREATE, 1, &format!("the lock is held by process {} on ", std::process::id()));
    assert_eq!(numbers(&shell.json(VERIFY)), [1], "readers need no lock");
    assert_eq!(lock.check(), Ok(()));
    drop(lock);

    let data = target.list("data").unwrap();
    let (name, len) = data.iter().find(|(name, _)| name.ends_with("r0")).expect("the records");
    let mut bytes = target.get(name, *len).unwrap().unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    target.put(name, &bytes).unwrap();
    shell.fails(VERIFY, 3, name);
    let empty = small_cluster();
    Shell { cluster: &empty, ..shell }.fails(RESTORE, 3, name);
    target.delete(name).unwrap();
    shell.fails(VERIFY, 3, "it is missing");
}
