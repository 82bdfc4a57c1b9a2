//! The places where backups are kept, below the command line: folders and a real S3 server.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use coracle_backup::Target;
use coracle_setup::fatal::{Exit, Fatal};

use crate::common::mount::Tmpfs;
use crate::common::s3::S3Server;
use crate::common::skip;

#[track_caller]
fn fails<T>(result: Result<T, Fatal>, expected: &str) -> Fatal {
    let error = result.err().expect(expected);
    assert!(error.to_string().contains(expected), "{expected}: {error}");
    error
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> =
        entries.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// What every kind of target does. Its objects are the files below `files`.
fn behaves(target: &Target, files: &Path) {
    assert_eq!(target.list("data"), Ok(Vec::new()));
    assert_eq!(target.get("data/a", 9), Ok(None));
    assert_eq!(target.delete("data/a"), Ok(()));
    assert!(!files.exists(), "nothing is created without a write");

    let lock = target.lock().unwrap();
    fails(target.lock(), &format!("held by process {} on ", std::process::id()));
    let large: Vec<u8> = (0..3 << 18).flat_map(u32::to_le_bytes).collect();
    let objects: [(&str, &[u8]); 6] = [
        ("data/b", &large),
        ("data/a", b"old"),
        ("data/a", b"0123456789"),
        ("data/c +%&ü", b""),
        ("data/deeper/d", b"d"),
        ("database/e", b"e"),
    ];
    for (name, bytes) in objects {
        target.put(name, bytes).unwrap();
        assert!(target.get(name, bytes.len() as u64).unwrap().unwrap() == bytes, "{name}");
    }
    let listed = [("data/a", 10), ("data/b", 3 << 20), ("data/c +%&ü", 0)];
    assert_eq!(target.list("data").unwrap(), listed.map(|(name, len)| (name.to_owned(), len)));

    assert_eq!(target.get_range("data/a", 0, 10).unwrap(), b"0123456789");
    assert_eq!(target.get_range("data/a", 9, 1).unwrap(), b"9");
    assert_eq!(target.get_range("data/b", 2_000_001, 99).unwrap(), large[2_000_001..][..99]);
    for (offset, len) in [(9, 2), (10, 1), (99, 1), (1, 1 << 40), (u64::MAX, 1)] {
        assert_eq!(
            fails(target.get_range("data/a", offset, len), "has no").exit,
            Exit::DataDamaged
        );
    }
    fails(target.get_range("data/z", 0, 1), "it is missing");
    fails(target.get("data/a", 9), "longer than 9 bytes");
    for name in ["", "../x", "/x", "data/../data/a"] {
        fails(target.delete(name), "no object has such a name");
    }

    target.delete("data/b").unwrap();
    assert_eq!((target.get("data/b", 9), target.list("data").unwrap().len()), (Ok(None), 2));
    assert_eq!(lock.check(), Ok(()));
    drop(lock);
    let lock = target.lock().unwrap();
    target.delete("lock").unwrap();
    let next = target.lock().unwrap();
    fails(lock.check(), "was lost");
    drop(lock);
    assert_eq!(next.check(), Ok(()));
}

#[test]
fn a_folder_keeps_objects() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("new/backups");
    behaves(&Target::parse(root.as_os_str()).unwrap(), &root);
    for name in ["", "lock", "data", "data/a"] {
        assert_eq!(root.join(name).metadata().unwrap().permissions().mode() & 0o77, 0, "{name}");
    }
}

#[test]
fn a_bucket_keeps_objects() {
    let Some(server) = S3Server::start("a_bucket_keeps_objects", &[]) else { return };
    server.target("a/bc", &[]).put("data/neighbour", b"x").unwrap();
    for prefix in ["a/b", "odd +%20&=?#ü/x/"] {
        behaves(&server.target(prefix, &[]), &server.files().join(prefix));
    }
    assert_eq!(server.target("", &[]).list("a/bc/data").unwrap().len(), 1);
}

#[test]
fn a_certificate_must_be_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let made = Command::new("openssl")
        .args(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s3".split(' '),
        )
        .args(["-addext", "subjectAltName=IP:127.0.0.1"])
        .args(["-keyout", "key", "-out", "cert"])
        .current_dir(dir.path())
        .stderr(Stdio::null())
        .status();
    let test = "a_certificate_must_be_trusted";
    if !made.is_ok_and(|status| status.success()) {
        return skip(test, "no openssl");
    }
    let [key, cert] = ["key", "cert"].map(|name| dir.path().join(name).display().to_string());
    let Some(server) = S3Server::start(test, &["--key", &key, "--cert", &cert]) else { return };
    let put = |changes: &[_]| server.target("", changes).put("data/a", b"a");
    assert!(!fails(put(&[]), "name its CA in AWS_CA_BUNDLE").cause.contains("attempts"));
    fails(put(&[("AWS_CA_BUNDLE", &key)]), "holds no certificate");
    assert_eq!(put(&[("AWS_CA_BUNDLE", &cert)]), Ok(()));
}

#[test]
fn other_urls_are_not_taken_for_folders() {
    let parse = |text: &str| Target::parse_with(text.as_ref(), &|_| None);
    for text in ["gs://x", "S3:/bucket", "S3://b", "s3:b", " s3://b", "host:dir", "file:///x", ""] {
        assert_eq!(fails(parse(text), "is no place for backups").exit, Exit::Usage);
    }
    assert!(!fails(parse("https://me:hunter2@host"), "`https:`").to_string().contains("hunter2"));
    for text in ["./a:b", "2030-01-01T00:00", "s3", "s3://bucket", "s3://bucket/a b"] {
        assert_eq!(parse(text).unwrap().to_string(), text);
    }
}

#[test]
fn the_next_writer_removes_unfinished_files() {
    let dir = tempfile::tempdir().unwrap();
    for name in [".coracle-partial-x", "lock", "notes"] {
        fs::write(dir.path().join(name), "of a killed writer").unwrap();
    }
    Target::folder(dir.path()).lock().unwrap();
    assert_eq!(names(dir.path()), ["lock", "notes"]);
    fails(Target::folder(&dir.path().join("notes")).lock(), "name a folder, not a file");
}

#[test]
fn a_full_or_read_only_folder_keeps_what_it_has() {
    let dir = tempfile::tempdir().unwrap();
    let test = "a_full_or_read_only_folder_keeps_what_it_has";
    let Some(disk) = Tmpfs::mount(test, dir.path(), 1 << 20) else { return };
    let target = Target::folder(dir.path());
    target.put("data/a", b"old").unwrap();
    assert!(fails(target.put("data/a", &vec![1; 2 << 20]), "free space").is_full_disk);
    assert_eq!(names(dir.path()), ["data"]);

    disk.fill();
    drop(target.lock().expect("pruning needs the lock, and no space"));

    let remount = Command::new("mount").args(["-o", "remount,ro"]).arg(dir.path()).status();
    assert!(remount.unwrap().success());
    assert_eq!(target.list("data"), Ok(vec![("data/a".to_owned(), 3)]));
    assert_eq!(target.get("data/a", 3), Ok(Some(b"old".to_vec())));
    fails(target.lock(), "mount it for writing");
}
