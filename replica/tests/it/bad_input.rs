//! Bad input gets a typed error and changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use coracle_replica::{Error, Failure, Options, Replica, Secret, StateMachine, parse_members};

use crate::common::{Cluster, Journal, PATIENCE, until};

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(items) => items.flat_map(|item| files(&item.unwrap().path())).collect(),
        Err(_) => fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect(),
    }
}

#[track_caller]
fn refusal_of(options: &Options, machine: impl StateMachine) -> Failure {
    let before = files(&options.dir);
    let failure = Replica::start(options.clone(), machine).unwrap_err();
    assert!(files(&options.dir) == before, "files have changed: {failure}");
    failure
}

#[track_caller]
fn refusal(options: &Options) -> Failure {
    refusal_of(options, <Journal>::default())
}

/// A stopped member with one command in its snapshot and one in its log.
fn used_directory() -> (Cluster, Options) {
    let mut cluster = Cluster::new(1, |options| options.snapshot_log_bytes_min = 1000);
    cluster.fill(1, 1, 1000);
    until("there is a snapshot", || cluster.status(1).snapshot_index > 1);
    cluster.options.get_mut(&1).unwrap().snapshot_log_bytes_min = 1 << 30;
    cluster.restart_all();
    cluster.at(1).replicate("in the log").unwrap();
    cluster.stop(1);
    let options = cluster.options[&1].clone();
    (cluster, options)
}

#[test]
fn bad_options_are_named() {
    type Case = (&'static str, fn(&mut Options));
    let cases: [Case; 15] = [
        ("cluster", |it| it.cluster.clear()),
        ("id", |it| it.id = 2),
        ("dir", |it| it.dir.clear()),
        ("members", |it| it.members.clear()),
        ("secret", |it| it.secret = Some(Secret::new(""))),
        ("heartbeat_period", |it| it.heartbeat_period = Duration::MAX),
        ("election_timeout", |it| it.election_timeout = it.heartbeat_period),
        ("request_entries_max", |it| it.request_entries_max = 0),
        ("snapshot_log_bytes_min", |it| it.snapshot_log_bytes_min = 0),
        ("snapshot_period", |it| it.snapshot_period = Duration::ZERO),
        ("segment_bytes", |it| it.segment_bytes = 4096),
        ("segment_bytes", |it| it.segment_bytes = 1_000_000),
        ("call_timeout", |it| it.call_timeout = Duration::MAX),
        ("change_timeout", |it| it.change_timeout = Duration::ZERO),
        ("pending_bytes_max", |it| it.pending_bytes_max = 0),
    ];
    let cluster = Cluster::plan(1, |_| {});
    for (wanted, change) in cases {
        let mut options = cluster.options[&1].clone();
        change(&mut options);
        assert!(matches!(refusal(&options), Failure::Option { name, .. } if name == wanted));
        assert!(!options.dir.exists(), "{wanted}");
    }
}

#[test]
fn lists_of_members_are_read_as_people_write_them() {
    for text in ["1=a:1,2=[::1]:2", " 2 = [::1]:2 , 1=a:1,", "\u{feff}1=a:1\r\n2=[::1]:2\r\n"] {
        assert_eq!(parse_members(text), Ok([(1, "a:1".into()), (2, "[::1]:2".into())].into()));
    }
    let bad = "|a:1|1=a|1=a:0|0=a:1|1=0.0.0.0:1|1=tcp://a:1|1=a:1,1=b:1|1=a:1,2=a:1|1=a:1;2=b:1";
    for text in bad.split('|') {
        assert!(matches!(parse_members(text), Err(Failure::Option { .. })), "{text}");
    }
}

#[test]
fn directories_and_ports_of_others_are_refused() {
    let (mut cluster, own) = used_directory();
    let changes: [fn(&mut Options); 3] = [
        |it| it.cluster = "other".to_owned(),
        |it| (it.id, it.members) = (2, [(2, it.members[&1].clone())].into()),
        |it| it.dir = it.dir.parent().unwrap().to_owned(),
    ];
    for change in changes {
        let mut options = own.clone();
        change(&mut options);
        assert!(matches!(refusal(&options), Failure::Foreign { .. }));
    }
    let (_other, mut other) = used_directory();
    fs::copy(own.dir.join("snapshot"), other.dir.join("snapshot")).unwrap();
    assert!(matches!(refusal(&other), Failure::Foreign { .. }));
    cluster.start(1);
    let second = Replica::start(own.clone(), <Journal>::default());
    assert_eq!(second.unwrap_err(), Failure::DirectoryInUse(own.dir));
    (other.dir, other.listen) = (other.dir.join("new"), own.listen);
    assert!(matches!(refusal(&other), Failure::System { .. }));
    assert_eq!(cluster.lines(1).len(), 2);
}

#[test]
fn damaged_and_missing_files_are_refused() {
    let (mut cluster, options) = used_directory();
    let mut damaged = 0;
    for (path, bytes) in files(&options.dir) {
        let places = match path.parent() == Some(&options.dir) {
            true => vec![0, 8, 15, 20, bytes.len() / 2, bytes.len() - 1],
            false => bytes.windows(10).position(|it| it == b"in the log").into_iter().collect(),
        };
        for at in places {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            fs::write(&path, flipped).unwrap();
            assert!(matches!(refusal(&options), Failure::Damaged { .. }), "{path:?} at {at}");
            if path.parent() == Some(&options.dir) {
                fs::write(&path, &bytes[..at]).unwrap();
                assert!(matches!(refusal(&options), Failure::Damaged { .. }), "{path:?} to {at}");
            }
            damaged += 1;
        }
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(damaged, 13);
    for name in ["member", "snapshot", "log"] {
        let (path, aside) = (options.dir.join(name), options.dir.with_file_name("aside"));
        fs::rename(&path, &aside).unwrap();
        assert!(matches!(refusal(&options), Failure::Damaged { .. }), "{name}");
        fs::rename(aside, path).unwrap();
    }
    fs::write(options.dir.join("snapshot.tmp"), "left by a crash").unwrap();
    cluster.start(1);
    assert_eq!(cluster.lines(1)[1], "in the log");
    assert!(!options.dir.join("snapshot.tmp").exists());
}

#[test]
fn snapshots_of_another_version_are_refused_unless_they_are_converted() {
    let (_cluster, options) = used_directory();
    let failure = refusal_of(&options, Journal::<3>::default());
    assert_eq!(failure, Failure::SnapshotVersion { found: 1, known: 3 });
    let failing = <Journal>::default();
    failing.controls.fails_once.store(true, SeqCst);
    assert_eq!(refusal_of(&options, failing), Failure::SnapshotRejected("no".to_owned()));
    let next = Replica::start(options.clone(), Journal::<2>::default()).unwrap();
    assert_eq!(next.replicate("x"), Ok(3));
    drop(next);

    let path = options.dir.join("snapshot");
    let mut bytes = fs::read(&path).unwrap();
    bytes[8] = 2;
    let (content, checksum) = bytes.split_last_chunk_mut().unwrap();
    *checksum = coracle_crc::crc32c(content).to_le_bytes();
    fs::write(&path, bytes).unwrap();
    assert_eq!(refusal(&options), Failure::Format { path, found: 2, known: 1 });
}

#[test]
fn the_longest_command_passes_and_a_longer_one_does_not() {
    let sizes: [fn(&mut Options); 2] =
        [|it| it.segment_bytes = 64 << 10, |it| it.segment_bytes = 16 << 20];
    for adjust in sizes {
        let cluster = Cluster::new(2, adjust);
        cluster.lead(1);
        let limit_bytes = cluster.options[&2].command_bytes_max();
        let bytes = limit_bytes + 1;
        let refused = cluster.at(2).replicate(vec![b'x'; bytes]);
        assert_eq!(refused, Err(Error::TooLarge { bytes, limit_bytes }));
        assert_eq!(cluster.at(2).replicate(vec![b'x'; limit_bytes]), Ok(1));
    }
}

#[test]
fn a_client_on_the_members_port_is_disconnected() {
    let cluster = Cluster::new(1, |_| {});
    let mut stream = TcpStream::connect(cluster.options[&1].listen.unwrap()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(cluster.at(1).replicate("x"), Ok(1));
}
