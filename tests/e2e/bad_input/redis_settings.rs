//! The configuration file and the flags of `redis-server` get a translation or advice.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::CORACLE;

/// The exit status and stderr.
fn run(dir: &Path, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(CORACLE);
    let output = command.env_clear().current_dir(dir).args(line.split(' ')).output().expect("run");
    (output.status.code(), String::from_utf8(output.stderr).expect("UTF-8"))
}

#[test]
fn a_file_of_redis_is_translated_however_it_is_named() {
    let dir = tempfile::tempdir().expect("temp dir");
    let conf = "\u{feff}port 7000\r\nappendonly yes\r\nmasterauth canary\r\n";
    let utf16: Vec<_> = conf.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(dir.path().join("redis.conf"), utf16).expect("write");
    for line in [
        "node --config redis.conf",
        "node check-config --config redis.conf",
        "node check-config redis.conf",
        "node redis.conf --appendonly yes",
        "node --port 7001 redis.conf",
        "redis.conf",
    ] {
        let (status, told) = run(dir.path(), line);
        assert_eq!(status, Some(2), "{line}: {told}");
        assert!(told.contains("file of Redis") && !told.contains("canary"), "{line}: {told}");
        let (_, page) = told.split_once("\n\n").expect("a page");
        assert!(page.contains("\nport = 7000\n"), "{line}: {told}");
        fs::write(dir.path().join("new.toml"), page).expect("write");
    }
    assert_eq!(run(dir.path(), "node check-config --config new.toml"), (Some(0), String::new()));
    assert!(run(dir.path(), "node new.toml").1.contains("write --config new.toml"));
}

#[test]
fn flags_of_redis_get_advice_and_misspelt_ones_a_suggestion() {
    let dir = tempfile::tempdir().expect("temp dir");
    for (line, want) in [
        ("node --tcp-keepalive 60", "TCP keepalive is always on"),
        ("node check-config --dir=/data", "set --data-dir"),
        ("--port 7000 --masterauth canary --replicaof h 1", "--replicaof: a node is no replica"),
        ("node --maxclient 5", "--maxclients"),
    ] {
        let (status, told) = run(dir.path(), line);
        assert_eq!(status, Some(2), "{line}: {told}");
        assert!(told.contains(want) && !told.contains("canary"), "{line}: {told}");
    }
}
