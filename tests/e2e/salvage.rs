//! `coracle backup create --from-data`, and the commands of `docs/operations/disasters.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use coracle_backup::{Backup, Source as _, Target};
use coracle_control::Loading;
use coracle_engine::Reply;
use coracle_setup::data_dir::Offline;
use coracle_wal::{CheckpointWriter, RealDisk};
use serde_json::Value;

use crate::common::client::{Client, text, words};
use crate::common::stored::{check_with, everything, files, flip, info, value, write};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

const ACCOUNTS: usize = 24;
const LONG: usize = 8 << 10;
/// Commands that are given once, and a read of what each leaves.
const TYPES: [(&str, &str); 9] = [
    ("HSET hash a 1 b 2", "HMGET hash a b"),
    ("RPUSH list a b c", "LRANGE list 0 -1"),
    ("SADD set a b", "SMISMEMBER set a b c"),
    ("ZADD sorted 1.5 a 2 b", "ZRANGE sorted 0 -1 WITHSCORES"),
    ("XADD stream 1-1 f v", "XRANGE stream - +"),
    ("XGROUP CREATE stream readers 0", "XINFO GROUPS stream"),
    ("PFADD counter a b c", "PFCOUNT counter"),
    ("SET dated v PXAT 4102444800000", "PEXPIRETIME dated"),
    ("COPY hash copy DB 3", "COPY hash copy DB 3"),
];

/// A directory in which those of the nodes are `node-1` and so on, and commands run.
pub(crate) struct Desk(tempfile::TempDir);

/// The status, stdout and stderr of a command.
type Told = (i32, String, String);

impl Desk {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self::of(cluster.nodes.iter().map(|node| node.data_dir.clone()))
    }

    pub(crate) fn of(dirs: impl Iterator<Item = PathBuf>) -> Self {
        let desk = Self(tempfile::tempdir().expect("a directory"));
        for (id, dir) in (1..).zip(dirs) {
            symlink(dir, desk.0.path().join(format!("node-{id}"))).expect("a link");
        }
        desk
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn link(&self, node: &Node, name: &str) {
        symlink(&node.data_dir, self.path(name)).expect("a link");
    }

    pub(crate) fn run(&self, line: &str, cluster: Option<&Cluster>) -> Told {
        let mut command = Command::new(CORACLE);
        command.env_clear().current_dir(&self.0).args(line.split(' '));
        command.envs(cluster.map(|it| ("CORACLE_ENDPOINTS", it.nodes[0].endpoint())));
        let output = command.output().expect("it runs");
        let [out, err] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("UTF-8"));
        (output.status.code().expect("it exits"), out, err)
    }

    /// Makes a backup in a new target, and returns its report.
    fn salvage(&self, target: &str, dirs: &str) -> Value {
        let told = self.run(&format!("backup create {target} -o json --from-data {dirs}"), None);
        assert_eq!(told.0, 0, "{told:?}");
        serde_json::from_str::<Value>(&told.1).expect("JSON")["report"].take()
    }

    fn restore(&self, target: &str) -> Cluster {
        let cluster = Cluster::start(&Options::single());
        let told = self.run(&format!("restore {target}"), Some(&cluster));
        assert_eq!(told.0, 0, "{told:?}");
        cluster
    }

    /// The strings in a backup.
    pub(crate) fn strings(&self, target: &str) -> BTreeMap<String, String> {
        let (target, mut all) = (Target::folder(&self.path(target)), BTreeMap::new());
        let read = Backup::open(&target, None).expect("a backup").read(&(), &mut |record| {
            if let coracle_rdb::Value::String(value) = record.value {
                let [key, value] = [record.key, value].map(|it| it.escape_ascii().to_string());
                assert_eq!(all.insert(key, value), None);
            }
            Ok(())
        });
        read.expect("it is readable");
        all
    }

    fn follow(&self, heading: &str, cluster: Option<&Cluster>) -> String {
        self.follow_page(include_str!("../../docs/operations/disasters.md"), heading, cluster)
    }

    /// Runs the commands below a heading of a page. Returns their output.
    pub(crate) fn follow_page(
        &self,
        page: &str,
        heading: &str,
        cluster: Option<&Cluster>,
    ) -> String {
        let section = page.split("\n## ").find(|it| it.starts_with(heading)).expect("a heading");
        let lines = section.lines().filter_map(|line| line.trim().strip_prefix("$ coracle "));
        let told: Vec<_> = lines.map(|line| self.run(line, cluster)).collect();
        assert!(!told.is_empty() && told.iter().all(|it| it.0 == 0), "{told:#?}");
        told.into_iter().map(|it| it.1).collect()
    }
}

fn verdicts(report: &Value) -> Vec<&str> {
    let shards = report["shards"].as_array().expect("shards").iter();
    shards.map(|shard| shard["verdict"].as_str().expect("a word")).collect()
}

fn with_checkpoints(options: Options) -> Cluster {
    let flags = ["--checkpoint-bytes", "1MiB"].map(str::to_owned).into();
    Cluster::start(&Options { flags, ..options })
}

/// Writes until all nodes have compacted the log of core 0 that they have now.
fn compact(cluster: &Cluster) {
    let number = |node: &Node| -> u64 {
        let Some(newest) = files(node, ".ckp").pop() else { return 0 };
        let name = newest.file_stem().expect("a name").to_string_lossy();
        name.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().expect("a number")
    };
    let (before, keys) = (cluster.nodes.iter().map(number).max(), Cluster::keys("filler", 16));
    wait_until("checkpoints are written", || {
        write(&mut cluster.nodes[0].client(), &keys, 1, 32 << 10);
        cluster.nodes.iter().all(|node| Some(number(node)) >= before.map(|it| it + 3))
    });
}

/// Makes transfers until the node is gone. Each leaves a receipt beside both accounts. Returns the
/// receipts of those that were acknowledged.
pub(crate) fn transfer(mut client: Client, teller: u64, count: &AtomicUsize) -> Vec<String> {
    let (mut random, mut acknowledged) = (fastrand::Rng::with_seed(teller), Vec::new());
    for number in 0.. {
        let [from, to] = [(); 2].map(|()| format!("account:{}", random.usize(..ACCOUNTS)));
        let receipts = [(&from, "out"), (&to, "in")];
        let receipts = receipts.map(|(it, way)| format!("{{{it}}}receipt:{teller}-{number}:{way}"));
        let lines = format!(
            "MULTI\r\nDECRBY {from} 7\r\nINCRBY {to} 7\r\nMSET {} 1 {} 1\r\nEXEC\r\n",
            receipts[0], receipts[1]
        );
        let sent = client.send_raw(lines.as_bytes());
        match (0..5).try_fold(Reply::Null, |_, _| client.reply()).ok().filter(|_| sent.is_ok()) {
            Some(Reply::Array(_)) => acknowledged.extend(receipts),
            Some(_) => continue,
            None => break,
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged
}

/// The sum of all accounts, and the receipts whose counterpart is missing.
pub(crate) fn audit(strings: &BTreeMap<String, String>) -> (i64, Vec<&str>) {
    let accounts = strings.iter().filter(|(key, _)| key.starts_with("account:"));
    let mut halves = BTreeMap::new();
    for key in strings.keys().filter(|key| key.contains("receipt:")) {
        let id = key.rsplit(':').nth(1).expect("a number");
        if halves.remove(id).is_none() {
            halves.insert(id, key.as_str());
        }
    }
    let total = accounts.map(|(_, it)| it.parse::<i64>().expect("a number")).sum();
    (total, halves.into_values().collect())
}

#[test]
fn a_bank_that_is_killed_under_load_comes_back() {
    let mut cluster = with_checkpoints(Options { cores: 2, ..Options::default() });
    let long = Cluster::keys("long", 20);
    write(&mut cluster.nodes[0].client(), &long, 1, LONG);
    let mut client = cluster.nodes[0].client();
    let large: Vec<_> = (0..300).map(|n| format!("{n:02000}")).collect();
    let push: Vec<_> = ["RPUSH", "large"].into_iter().chain(large.iter().map(|it| &**it)).collect();
    assert_eq!(client.call(&push).expect("a reply"), Reply::Integer(300));
    for line in TYPES.map(|it| it.0).into_iter().chain(["SET ttl v EX 5000", "SET over v PX 1"]) {
        assert!(!matches!(client.run(line), Reply::Error(_)), "{line}");
    }
    let typed = TYPES.map(|(_, read)| words(&client.run(read)));
    let count = AtomicUsize::new(0);
    let acknowledged: Vec<_> = thread::scope(|scope| {
        let mut cluster = KillOnDrop(&mut cluster);
        let tellers = [0, 1, 2].map(|at| {
            let (client, count) = (cluster.0.nodes[at].client(), &count);
            scope.spawn(move || transfer(client, at as u64, count))
        });
        compact(cluster.0);
        for key in &long {
            assert_eq!(client.run(&format!("APPEND {key} !")), Reply::Integer(LONG as i64 + 1));
        }
        let enough = count.load(Ordering::Relaxed) + 30;
        wait_until("transfers go on", || count.load(Ordering::Relaxed) >= enough);
        cluster.kill();
        tellers.into_iter().flat_map(|it| it.join().expect("a teller")).collect()
    });
    let desk = Desk::new(&cluster);
    let look = || cluster.nodes.iter().map(|it| everything(&it.data_dir)).collect::<Vec<_>>();
    // A start would remove the one, and create the other.
    fs::write(cluster.nodes[0].data_dir.join("core-0/0000000099.ckp.tmp"), "x").expect("write");
    fs::remove_file(cluster.nodes[1].data_dir.join("LOCK")).expect("a lock file");
    let before = look();

    for (target, dirs) in [("three", "node-1 node-2 node-3"), ("two", "node-3 node-2")] {
        let report = desk.salvage(target, dirs);
        assert_eq!(
            (verdicts(&report), &report["is_complete"]),
            (vec!["complete"; 4], &true.into())
        );
        assert_eq!(audit(&desk.strings(target)), (0, vec![]), "{report:#}");
        let restored = desk.restore(target);
        let mut client = restored.nodes[0].client();
        check_with(&mut client, &acknowledged, &|_| b"1".to_vec());
        check_with(&mut client, &long, &|key| [value(key, 1, LONG), b"!".to_vec()].concat());
        let balance = |n| text(&client.run(&format!("GET account:{n}"))).parse().unwrap_or(0);
        assert_eq!((0..ACCOUNTS).map(balance).sum::<i64>(), 0);
        assert_eq!(TYPES.map(|(_, read)| words(&client.run(read))), typed);
        assert!(words(&client.run("LRANGE large 0 -1")) == large.join(" "));
        assert!(matches!(client.run("TTL ttl"), Reply::Integer(4000..=5000)));
        assert_eq!(client.run("EXISTS over"), Reply::Integer(0));
    }
    for dir in ["node-1", "node-2", "node-3"] {
        let (target, report) = (format!("of-{dir}"), desk.salvage(&format!("of-{dir}"), dir));
        assert_eq!(verdicts(&report), ["uncertain"; 4]);
        let listed = report["transactions"].as_array().expect("a list").iter();
        let torn = listed.filter(|it| it["maybe_torn_in"] != serde_json::json!([]));
        let keys = torn.flat_map(|it| it["keys"].as_array().expect("keys"));
        let named: BTreeSet<_> = keys.filter_map(Value::as_str).collect();
        let strings = desk.strings(&target);
        let (total, halves) = audit(&strings);
        assert!(halves.iter().all(|key| named.contains(key)), "{halves:?} in {report:#}");
        let owed = halves.iter().map(|key| if key.ends_with(":in") { 7 } else { -7 });
        assert_eq!(total, owed.sum::<i64>());
    }
    assert!(look() == before, "a directory has changed");
}

/// Ends the tellers also if the test fails.
struct KillOnDrop<'a>(&'a mut Cluster);

impl KillOnDrop<'_> {
    fn kill(&mut self) {
        self.0.nodes.iter_mut().for_each(Node::kill);
    }
}

impl Drop for KillOnDrop<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Waits until a node has applied, and so written, this version of the keys.
fn wait_for(node: &Node, keys: &[String], version: u32, len: usize) {
    let mut client = node.client().in_bucket_order();
    assert_eq!(client.run("READONLY"), Reply::OK);
    check_with(&mut client, keys, &|key| value(key, version, len));
    let digest = ["ctl", "digest", "--timeout", "30", "--endpoints", &node.endpoint()];
    assert!(Command::new(CORACLE).args(digest).output().expect("it runs").status.success());
}

#[test]
fn a_survivor_that_was_behind_says_so() {
    let mut cluster = Cluster::start(&Options::default());
    let keys = Cluster::keys("key", 40);
    write(&mut cluster.nodes[0].client(), &keys, 1, 100);
    wait_for(&cluster.nodes[0], &keys, 1, 100);
    cluster.nodes[0].kill();
    write(&mut cluster.nodes[1].client(), &keys, 2, 100);
    cluster.nodes.iter_mut().for_each(Node::kill);

    let (desk, new) = (Desk::new(&cluster), Cluster::start(&Options::single()));
    let told = desk.follow("A majority of the disks is lost", Some(&new));
    let head = "shards 0-3: uncertain, 40 keys\n  later writes may be missing";
    assert!(told.starts_with(head) && told.contains("nodes 2, 3\n  from node-1\n"), "{told}");
    check_with(&mut new.nodes[0].client(), &keys, &|key| value(key, 1, 100));
    let listed = desk.run("backup list rescued -o json", None).1;
    assert!(listed.contains(r#""verdict":"uncertain""#), "{listed}");

    let report = desk.salvage("both", "node-1 node-3");
    assert_eq!(verdicts(&report), ["complete"; 4]);
    assert_eq!(report["shards"][0]["directories"][0], "node-3");
    assert!(desk.strings("both").values().all(|value| value.contains("/2 ")));
    let stale = desk.run("backup create both --from-data node-1", None);
    assert!(stale.0 == 1 && stale.2.contains("is later than these directories"), "{stale:?}");
    desk.salvage("other", "node-1 --db 1");
    assert!(desk.strings("other").is_empty());
}

#[test]
fn lost_settings_and_half_a_load_need_consent() {
    let mut cluster = Cluster::start(&Options::single());
    cluster.settle();
    let (desk, mut client) = (Desk::new(&cluster), cluster.nodes[0].client());
    assert_eq!(client.run("CONFIG SET timeout 900"), Reply::OK);
    let mut next = cluster.configuration();
    let loading = Loading { source: "a dump".into(), started_ms: 1, paused_at_ms: None, loader: 1 };
    (next.number, next.loading) = (next.number + 1, Some(loading));
    assert_eq!(client.call(&[b"KV.CONFIG", &b"SET"[..], &next.encode()]).unwrap(), Reply::OK);
    wait_until("it follows", || cluster.configuration().loading.is_some());
    let needs_consent = |target: &str, words: &str| {
        let told = desk.run(&format!("backup create {target} --from-data node-1"), None);
        assert!(told.0 == 3 && told.2.contains(words), "{told:?}");
        assert_eq!(desk.salvage(target, "node-1 --allow-missing")["is_complete"], false);
    };
    cluster.nodes[0].kill();
    needs_consent("half", "is loading");
    cluster.nodes[0].start();
    wait_until("the load has ended", || {
        desk.run("cli KV.LOAD ABANDON", Some(&cluster)).0 == 0
            && cluster.configuration().loading.is_none()
    });
    cluster.nodes[0].kill();
    fs::write(cluster.nodes[0].data_dir.join("settings.json"), "damaged").expect("write");
    needs_consent("bare", "settings.json");
}

/// Writes a newer checkpoint in which some bytes differ, as if memory had flipped them.
fn falsify(node: &Node, from: &[u8], to: &[u8]) {
    let dir = Offline::open(&node.data_dir).expect("the node is stopped");
    let (disk, identity) =
        (RealDisk::open(&dir.core_dir(0), false).expect("open"), dir.log_identity(0));
    let mut sections = BTreeMap::new();
    let read = coracle_wal::read_checkpoints(&disk, identity, &mut |it| {
        sections.entry((it.group, it.bucket)).or_insert_with(|| it.bytes.to_vec());
    });
    let number = read.expect("checkpoints").1.newest_number + 1;
    let mut writer = CheckpointWriter::create(disk, identity, number).expect("a new file");
    for ((group, bucket), mut bytes) in sections {
        if let Some(at) = bytes.windows(from.len()).position(|it| it == from) {
            bytes[at..at + to.len()].copy_from_slice(to);
        }
        writer.add(group, bucket, &bytes).expect("a section");
    }
    writer.finish().expect("a checkpoint");
}

#[test]
fn a_diverged_replica_is_used_only_if_there_is_no_other() {
    let mut cluster = with_checkpoints(Options::default());
    assert_eq!(cluster.nodes[0].client().run("SET truth it-is-right"), Reply::OK);
    compact(&cluster);
    cluster.nodes[1].terminate();
    falsify(&cluster.nodes[1], b"it-is-right", b"it-is-wrong");
    cluster.nodes[1].start();
    cluster.wait_until_ready();
    wait_until("the difference is found", || {
        cluster.nodes[0].client().run("CLUSTER DIGESTS NOW");
        info(&mut cluster.nodes[1].client(), "coracle_groups_diverged") == 1
    });
    // The finding is in the log before the write that follows it, which needs this node.
    cluster.nodes[2].kill();
    write(&mut cluster.nodes[0].client(), &["{truth}later".to_owned()], 1, 10);
    cluster.nodes.iter_mut().for_each(Node::kill);

    let desk = Desk::new(&cluster);
    let told = desk.follow("Replicas have diverged", None);
    assert!(told.contains("the replica in node-2 had diverged"), "{told}");
    assert_eq!(desk.salvage("two", "node-2 node-3")["is_complete"], true);
    let alone = desk.salvage("alone", "node-2").to_string();
    assert_eq!(alone.matches("they come from a diverged replica").count(), 1, "{alone}");
    for (target, want) in [("rescued", "right"), ("two", "right"), ("alone", "wrong")] {
        let strings = desk.strings(target);
        assert_eq!(strings["truth"], format!("it-is-{want}"), "{target}");
        assert!(strings.contains_key("{truth}later"), "{target}");
    }
}

/// Where a node's log has these bytes.
fn places(node: &Node, bytes: &[u8]) -> Vec<(PathBuf, u64)> {
    let in_file = |file: PathBuf| {
        let content = fs::read(&file).expect("a segment");
        let starts = (0..content.len()).step_by(bytes.len() / 2);
        // The bytes repeat themselves, so a few places of a long value are enough.
        let hit = |&at: &usize| bytes[..64].windows(32).any(|it| content[at..].starts_with(it));
        starts.filter(hit).map(|at| (file.clone(), at as u64)).collect::<Vec<_>>()
    };
    files(node, ".seg").into_iter().flat_map(in_file).collect()
}

fn rot(node: &Node, key: &str) {
    let places = places(node, &value(key, 1, LONG));
    assert!(!places.is_empty(), "{key} is in the log");
    places.iter().for_each(|(file, at)| flip(file, *at));
}

#[test]
fn damage_costs_only_what_no_directory_has() {
    let mut cluster = with_checkpoints(Options::default());
    let (old, new) = (Cluster::keys("old", 8), Cluster::keys("new", 8));
    write(&mut cluster.nodes[0].client().in_bucket_order(), &old, 1, LONG);
    compact(&cluster);
    write(&mut cluster.nodes[0].client(), &new, 1, LONG);
    wait_for(&cluster.nodes[0], &new, 1, LONG);
    cluster.nodes.iter_mut().for_each(Node::kill);
    let desk = Desk::new(&cluster);
    desk.salvage("before", "node-1");
    let mut all = desk.strings("before");

    rot(&cluster.nodes[0], "old:1");
    rot(&cluster.nodes[1], "old:2");
    rot(&cluster.nodes[1], "new:3");
    let checkpoint = files(&cluster.nodes[1], ".ckp").pop().expect("a checkpoint");
    flip(&checkpoint, fs::metadata(&checkpoint).expect("a file").len() / 2);
    assert_eq!(desk.salvage("both", "node-1 node-2")["has_losses"], false);
    assert!(desk.strings("both") == all);

    let (status, out, err) = desk.run("backup create none --from-data node-1", None);
    assert!(status == 3 && out.contains("lost: old:1") && err.contains("--allow-missing"), "{out}");
    assert!(Backup::open(&Target::folder(&desk.0.path().join("none")), None).is_err());
    desk.follow("The report", None);
    all.remove("old:1");
    assert!(desk.strings("partial") == all);
}

/// More is gone than later batches repeat, so a start would drop all that follows.
#[test]
fn writes_on_both_sides_of_a_hole_are_saved() {
    let mut cluster = Cluster::start(&Options::single());
    let keys = Cluster::keys("key", 200);
    write(&mut cluster.nodes[0].client(), &keys, 1, 32 << 10);
    cluster.nodes[0].terminate();
    let segment = fs::File::options().write(true).open(&files(&cluster.nodes[0], ".seg")[0]);
    segment.expect("open").write_all_at(&vec![0; 3 << 20], 1 << 20).expect("write");
    let desk = Desk::new(&cluster);
    let report = desk.salvage("rest", "node-1 --allow-missing");
    assert_eq!(report["unlisted_maybe_torn_in"], serde_json::json!([0, 1, 2, 3]));
    assert_eq!(verdicts(&report), ["damaged"; 4]);
    let strings = desk.strings("rest");
    let kept = ["key:0", "key:70", "key:199"].map(|key| strings.contains_key(key));
    assert!(kept == [true, false, true] && strings.len() > 90, "{}: {report:#}", strings.len());
}

#[test]
fn wrong_directories_are_refused() {
    let options = Options { cores: 2, ..Options::single() };
    let (mut cluster, mut other) = (Cluster::start(&options), Cluster::start(&options));
    [&cluster, &other].iter().for_each(|it| drop(it.settle()));
    let desk = Desk::new(&cluster);
    desk.link(&cluster.nodes[0], "again");
    desk.link(&other.nodes[0], "other");
    let refused = |args: &str, status, words: &str| {
        let told = desk.run(&format!("backup create target {args}"), None);
        assert!(told.0 == status && told.2.contains(words), "{args}: {told:?}");
        told.1
    };
    refused("--from-data node-1", 5, "node-1 is in use");
    cluster.nodes[0].kill();
    other.nodes[0].kill();
    refused("--from-data node-1 again", 2, "are of the same node");
    refused("--from-data node-1 other", 5, "are of different clusters");
    refused("--from-data nowhere", 5, "not a data directory");
    refused("--from-data node-1 --every 1s", 2, "cannot be used with");
    refused("--allow-missing", 2, "--from-data");
    assert!(!Path::exists(&desk.0.path().join("target")));
    fs::remove_dir_all(cluster.nodes[0].data_dir.join("core-1")).expect("remove");
    let out = refused("--from-data node-1", 3, "no backup was written");
    assert!(out.contains("shards 0,2: complete") && out.contains("shards 1,3: missing"), "{out}");
}
