use coracle_control::{Configuration, FeatureLevel, Node};
use coracle_net::peers::{KnownPeers, Start, StartHistory};
use coracle_raft::NodeId;

use std::os::unix::fs::PermissionsExt as _;

use super::starts::STARTS;
use super::*;
use crate::config::{Config, test_config};

/// Opens the directory as a node with this configuration does.
fn open_dir(config: &Config) -> Result<DataDir, Fatal> {
    DataDir::open(&config.data_dir, &config.identity(), &config.replaces_disk)
}

/// Counts a start; a node has made its logs by then.
fn count(dir: &DataDir) -> StartHistory {
    (*dir.starts().count().expect("counted")).clone()
}

/// A configuration of node 1 of two on `dir`, changed by `flags`.
fn config(dir: &Path, flags: &str) -> Config {
    let nodes = "--node 1=h:1/2/9 --node 2=h2:1/2/9 --node 3=h3:1/2/9";
    test_config(&format!("--id 1 --cluster a --data-dir {} {nodes} {flags}", dir.display()))
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("exists").permissions().mode() & 0o777
}

/// The first start creates everything, private; later starts continue the count.
#[test]
fn first_start_creates_and_later_starts_count() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let dir = tmp.path().join("a/b");
    let config = config(&dir, "--cores 0,0");
    let mut before: Option<StartHistory> = None;
    for start in 1..=3 {
        drop(open_dir(&config).expect("own directory"));
        let opened = open_dir(&config).expect("own directory");
        let start_history = count(&opened);
        for core in 0..2 {
            fs::write(opened.core_dir(core).join("segment"), "").expect("write");
        }
        assert_eq!((start_history.count(), start_history.nonces().len()), (start, start as usize));
        assert_eq!(count(&opened), start_history, "once per process");
        if let Some(before) = before.replace(start_history.clone()) {
            assert_eq!(before.disk(), start_history.disk());
            assert!(start_history.nonces().starts_with(before.nonces()));
        }
        assert_eq!(opened.core_dir(1), dir.join("core-1"));
    }
    assert_eq!((mode(&dir), mode(&dir.join("core-1"))), (0o700, 0o700));
    for file in [LOCK, IDENTITY, STARTS] {
        assert_eq!(mode(&dir.join(file)), 0o600, "{file}");
    }
}

/// Only a new directory can replace a lost disk. It stays the replacement, whether the setting is
/// given again or not.
#[test]
fn a_lost_disk_is_replaced_by_a_new_directory() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let open = |name: &str, flags: &str| {
        let opened = open_dir(&config(&tmp.path().join(name), flags))?;
        let start_history = count(&opened);
        fs::write(opened.core_dir(0).join("segment"), "").expect("write");
        Ok::<_, Fatal>((opened.starts().is_replacement(), start_history.replaces().to_vec()))
    };
    let (seven, eight) = ("--replaces-disk 0000000000000007", "--replaces-disk 8");
    assert_eq!(open("new", seven).expect("new"), (true, vec![7]));
    assert_eq!(open("new", "").expect("its own"), (true, vec![7]));
    assert_eq!(open("new", seven).expect("its own"), (true, vec![7]));
    assert_eq!(open("new", eight).expect_err("another").exit, Exit::WrongIdentity);
    assert_eq!(open("old", "").expect("new"), (false, vec![]));
    assert_eq!(open("old", seven).expect_err("not new").exit, Exit::WrongIdentity);
}

/// A directory that other users could read is made private.
#[test]
fn an_open_directory_is_made_private() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let dir = tmp.path().join("d");
    fs::create_dir(&dir).expect("create");
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).expect("chmod");
    open_dir(&config(&dir, "")).expect("empty directory");
    assert_eq!(mode(&dir), 0o700);
}

/// Data of another owner or layout is never touched.
#[test]
fn another_identity_is_refused() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let dir = tmp.path();
    drop(open_dir(&config(dir, "--groups 4 --shards 64")).expect("first start"));
    let before = fs::read(dir.join(IDENTITY)).expect("identity");
    let same = "--groups 4 --shards 64";
    let cases: &[(&str, &str)] = &[
        ("--groups 5 --shards 64", "groups 4"),
        ("--groups 4 --shards 65", "shards 64"),
        ("--groups 4 --shards 64 --cores 0,0", "cores 1"),
        ("--groups 4 --shards 64 --node 4=h4:1/2/9", "[1, 2, 3]"),
    ];
    for &(flags, needle) in cases {
        let error = open_dir(&config(dir, flags)).expect_err(flags);
        assert_eq!(error.exit, Exit::WrongIdentity, "{flags}: {error}");
        assert!(error.cause.contains(needle), "{flags}: {error}");
    }
    let mut other = config(dir, same);
    other.id = coracle_raft::NodeId::new(2);
    let error = open_dir(&other).expect_err("other node");
    assert!(error.cause.contains("node 1") && error.cause.ends_with('2'), "{error}");
    let mut other = config(dir, same);
    other.cluster = "b".to_owned();
    let error = open_dir(&other).expect_err("other cluster");
    assert!(error.cause.contains("cluster a") && error.cause.ends_with('b'), "{error}");
    assert_eq!(fs::read(dir.join(IDENTITY)).expect("identity"), before);
    drop(open_dir(&config(dir, same)).expect("its owner"));
}

/// A node that was first started with a wrong layout was refused by all others and has only waited:
/// it starts with the right one. That is over once it has admitted a peer or written a record.
#[test]
fn an_unused_directory_takes_another_layout() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let with = |flags: &str| open_dir(&config(tmp.path(), flags));
    let opened = with("--groups 4").expect("first start");
    count(&opened);
    // As a log is before its first record.
    fs::write(opened.core_dir(0).join("0000000001.seg"), [0; 8192]).expect("write");
    drop(opened);
    let opened = with("--groups 5").expect("nothing has happened");
    assert_eq!(count(&opened).count(), 2, "still the same disk");
    drop(opened);
    let error = with("--groups 5 --cores 0,0").expect_err("there is no second log");
    assert!(error.fix.contains("nothing has happened on it yet: remove it"), "{error}");
    with("--groups 5").expect("unchanged").peers_file(0).write(&[]).expect("written");
    let error = with("--groups 4").expect_err("it has admitted a peer");
    assert!(error.fix.contains("set it back"), "{error}");
}

/// Two processes on one directory would destroy it; the error names the process that uses it.
#[test]
fn a_second_user_is_refused_with_the_pid_of_the_first() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let config = config(tmp.path(), "");
    let first = open_dir(&config).expect("first");
    let error = open_dir(&config).expect_err("second");
    assert_eq!(error.exit, Exit::WrongIdentity);
    assert!(error.cause.contains(&std::process::id().to_string()), "{error}");
    drop(first);
    open_dir(&config).expect("free again");
}

/// Files of other programs are not mixed with those of a node.
#[test]
fn a_foreign_directory_is_refused() {
    let tmp = tempfile::tempdir().expect("temp dir");
    fs::write(tmp.path().join("photo.jpg"), "x").expect("write");
    let error = open_dir(&config(tmp.path(), "")).expect_err("foreign");
    assert_eq!(error.exit, Exit::WrongIdentity);
    assert!(error.cause.contains("photo.jpg"), "{error}");
    assert!(!tmp.path().join(LOCK).exists(), "nothing is written into it");
}

/// A crash between any two steps of the first start leaves a directory that starts.
#[test]
fn a_first_start_that_was_cut_short_is_repeated() {
    let tmp = tempfile::tempdir().expect("temp dir");
    fs::write(tmp.path().join(LOCK), "1\n").expect("write");
    fs::write(tmp.path().join("identity.json.tmp"), "{\"for").expect("write");
    let config = config(tmp.path(), "");
    drop(open_dir(&config).expect("opens"));
    fs::write(tmp.path().join("starts.json.tmp"), "{\"di").expect("write");
    assert_eq!(count(&open_dir(&config).expect("opens")).count(), 1);
}

/// What cannot be understood is never overwritten.
#[test]
fn damage_and_unknown_formats_are_refused() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let config = config(tmp.path(), "");
    drop(open_dir(&config).expect("first start"));
    let identity = tmp.path().join(IDENTITY);
    let good = fs::read_to_string(&identity).expect("identity");
    let cases = [
        (good[..20].to_owned(), Exit::DataDamaged),
        (good.replace("\"format\": 7", "\"format\": 9"), Exit::UnknownFormat),
        ("{\"format\": 9, \"new\": true}".to_owned(), Exit::UnknownFormat),
    ];
    for (text, exit) in cases {
        fs::write(&identity, &text).expect("write");
        let error = open_dir(&config).expect_err(&text);
        assert_eq!(error.exit, exit, "{error}");
    }
    fs::write(&identity, &good).expect("write");
    for text in ["x", "{}", r#"{"disk": "1", "starts": 1, "nonces": []}"#] {
        fs::write(tmp.path().join(STARTS), text).expect("write");
        assert_eq!(open_dir(&config).expect_err(text).exit, Exit::DataDamaged);
    }
}

/// Removing only the log must not make the node forget in silence.
#[test]
fn a_log_that_is_gone_is_missed() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let config = config(tmp.path(), "");
    let log = tmp.path().join("core-0");
    count(&open_dir(&config).expect("first start"));
    fs::create_dir(log.join("lost+found")).expect("as on a new file system");
    for _ in 0..2 {
        let error = open_dir(&config).expect_err("without files, then missing");
        assert_eq!(error.exit, Exit::DataDamaged, "{error}");
        if log.exists() {
            fs::remove_dir_all(&log).expect("removed");
        }
    }
}

/// The book of peers is there again after a restart, and cannot be read past damage.
#[test]
fn a_book_of_peers_is_kept() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let file = open_dir(&config(tmp.path(), "")).expect("first start").peers_file(1);
    assert_eq!(file.read().expect("nothing yet"), KnownPeers::default());
    let start = Start { disk: u64::MAX, count: 3, nonce: 1 };
    let starts = [(NodeId::new(2), start), (NodeId::new(3), Start { nonce: 0, ..start })];
    file.write(&starts).expect("written");
    assert_eq!(file.read().expect("there").starts().collect::<Vec<_>>(), starts);
    assert_eq!(mode(&tmp.path().join("peers-1.json")), 0o600);
    let path = tmp.path().join("peers-1.json");
    let whole = fs::read_to_string(&path).expect("it is there");
    // One wrong digit would have a healthy node refused.
    for text in ["{".to_owned(), whole.replacen("ffff", "fffe", 1), whole.replace("3", "4")] {
        fs::write(&path, text).expect("write");
        assert_eq!(file.read().expect_err("damaged").exit, Exit::DataDamaged);
    }
}

/// 0.5.0 opens formats up to 6. It must be able to until the level is raised, and no
/// longer, also if the configuration was copied into the directory.
#[test]
fn the_format_rises_with_the_feature_level() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let config = config(tmp.path(), "--shard-count 64");
    let identity = tmp.path().join(IDENTITY);
    let format = || {
        let json = fs::read(&identity).expect("identity");
        serde_json::from_slice::<serde_json::Value>(&json).expect("JSON")["format"].clone()
    };
    let (host, plain_port, core_port, peer_port) = ("127.0.0.1".to_owned(), 7000, 7100, 7200);
    let node = Node { host, plain_port, core_port, peer_port, ..Node::default() };
    let (nodes, map) = ([(1, node)].into(), &config.map);
    let first =
        Configuration::first(nodes, map.core_count(), map.bucket_count(), map.shard_count());
    let at = |level| Configuration { level, ..first.clone() };
    let file = open_dir(&config).expect("first start").cluster_file();
    assert_eq!(format(), 6);
    file.save(&at(FeatureLevel::OLDEST)).expect("saved");
    assert_eq!(file.read_to_follow().expect("read"), Some(at(FeatureLevel::OLDEST)));
    assert_eq!(format(), 6);
    assert!(tmp.path().join("identity.json.tmp").exists(), "space is kept for the next one");
    let before = fs::read(&identity).expect("identity");

    // The configuration is not saved unless the format is.
    let in_the_way = tmp.path().join("identity.json.tmp");
    fs::remove_file(&in_the_way).and_then(|()| fs::create_dir(&in_the_way)).expect("a directory");
    file.save(&at(FeatureLevel::V8)).expect_err("the identity cannot be written");
    assert_eq!(file.read().expect("read"), Some(at(FeatureLevel::OLDEST)));
    fs::remove_dir(&in_the_way).expect("removed");

    file.save(&at(FeatureLevel::V8)).expect("saved");
    assert_eq!(format(), 7);
    drop(open_dir(&config).expect("this version opens it"));
    assert_eq!(format(), 7);

    fs::write(&identity, before).expect("write");
    assert_eq!(file.read_to_follow().expect("read"), Some(at(FeatureLevel::V8)));
    assert_eq!(format(), 7);
}

/// The node appends entries of level 7 before any configuration says so.
#[test]
fn a_start_on_older_data_locks_earlier_releases_out_before_it_counts() {
    let tmp = tempfile::tempdir().expect("temp dir");
    let (config, identity) = (config(tmp.path(), "--groups 64"), tmp.path().join(IDENTITY));
    drop(open_dir(&config).expect("first start"));
    let text = fs::read_to_string(&identity).expect("identity");
    fs::write(&identity, text.replace("\"format\": 6", "\"format\": 1")).expect("write");
    let in_the_way = tmp.path().join("identity.json.tmp");
    fs::create_dir(&in_the_way).expect("a directory");
    open_dir(&config).expect_err("the identity cannot be written");
    fs::remove_dir(&in_the_way).expect("removed");
    drop(open_dir(&config).expect("the next start"));
    assert_eq!(fs::read_to_string(&identity).expect("identity"), text);
}
