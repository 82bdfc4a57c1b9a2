//! Data directories of released versions: whoever upgrades has all keys, and nothing to worry
//! about.
//! `tests/fixtures/README.md` says how they were made.

mod fields;
mod groups;
mod held_upgrade;
mod jobs;
mod recordings;
mod reserved_keys;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use coracle_control::{Change, Configuration, FeatureLevel};
use coracle_engine::Reply;
use coracle_engine::testing::show;

use crate::cluster_mode::shows_cluster;
use crate::common::client::{Client, text};
use crate::common::clock::Clock;
use crate::common::stored::info;
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

/// 2100-01-01 00:00:00 UTC, in milliseconds.
const YEAR_2100: i64 = 4_102_444_800_000;
/// 2025-01-01 00:02:00 UTC, in seconds: soon after the nodes of a fixture have stopped.
const AFTER_THE_STOP: i64 = 1_735_689_720;
/// Numbers of `INFO` that are 0 while nothing is wrong with the data.
const WORRIES: [&str; 6] = [
    "coracle_values_damaged",
    "coracle_entries_fetched",
    "coracle_groups_recalling",
    "coracle_groups_diverged",
    "coracle_groups_undecided",
    "coracle_checkpoints_failed",
];

/// When a key ends, in the words of `keys.txt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Never,
    /// With the year 2100.
    Year2100,
    /// So many seconds after it was written, within the first 100 s of 2100.
    Ex,
    /// Before today.
    Over,
}

/// A key of `keys.txt`.
#[derive(Debug)]
struct Key {
    name: Vec<u8>,
    end: End,
    value: Vec<u8>,
}

impl Key {
    fn parse(line: &str) -> Self {
        let (name, rest) = line.split_once(' ').expect("a key and more");
        let (end, value) = rest.trim_start().split_once(' ').unwrap_or((rest.trim(), ""));
        let end = match end {
            "never" => End::Never,
            "2100" => End::Year2100,
            "EX" => End::Ex,
            "over" => End::Over,
            _ => panic!("when does it end? {line}"),
        };
        Self { name: bytes(name), end, value: bytes(value) }
    }

    fn is_there(&self) -> bool {
        self.end != End::Over
    }
}

/// What words of `keys.txt` stand for: `ab*3` for ababab, `\x20` for a blank.
fn bytes(words: &str) -> Vec<u8> {
    let word = |word: &str| match word.rsplit_once('*') {
        Some((text, times)) => text.repeat(times.parse().expect("a number")),
        None => word.to_owned(),
    };
    let text: String = words.split_whitespace().map(word).collect();
    let mut parts = text.split("\\x");
    let mut bytes = parts.next().expect("split yields one part").as_bytes().to_vec();
    for part in parts {
        let (byte, rest) = part.split_at(2);
        bytes.push(u8::from_str_radix(byte, 16).expect("two digits"));
        bytes.extend_from_slice(rest.as_bytes());
    }
    bytes
}

/// The answer to a command that may be sent twice: leaderships move after a start.
fn ask(client: &mut Client, args: &[&[u8]]) -> Reply {
    let mut answer = Reply::Null;
    wait_until(&format!("{} is served", args[0].escape_ascii()), || {
        answer = client.call(args).expect("a reply");
        is_final(&answer)
    });
    answer
}

fn is_final(answer: &Reply) -> bool {
    let Reply::Error(why) = answer else { return true };
    !["TRYAGAIN ", "CLUSTERDOWN ", "UNCERTAIN "].iter().any(|later| why.starts_with(later))
}

/// The lines of a file of a release, without comments; none if it has no such file.
fn rows(release: &Path, name: &str) -> Vec<String> {
    let path = release.join(name);
    let table = if path.exists() { fs::read_to_string(path).expect("text") } else { String::new() };
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(str::to_owned).collect()
}

/// Repeats the commands of `retries.txt`. Returns each reply, with the one that was saved.
fn retry(node: &Node, release: &Path) -> Vec<(String, String)> {
    let (session, mut client) = (rows(release, "session.txt").concat(), node.client());
    let retry = |row: String| {
        let row = row.replace("SESSION", &session);
        let (commands, saved) = row.split_once(" => ").expect("a reply");
        let mut answer = Reply::Null;
        wait_until(commands, || {
            commands.split("; ").for_each(|command| answer = client.run(command));
            is_final(&answer)
        });
        (show(&answer), saved.to_owned())
    };
    rows(release, "retries.txt").into_iter().map(retry).collect()
}

/// All nodes follow what the operator had chosen, and the controller has its history.
fn read_configuration(cluster: &Cluster, release: &Path) {
    let Some(json) = rows(release, "configuration.json").pop() else { return };
    let old = Configuration::decode(json.as_bytes()).expect("valid");
    let chosen = |it: &Configuration| {
        (it.cluster_id, it.sets.clone(), it.shards.clone(), it.pins.clone(), it.policy)
    };
    for node in &cluster.nodes {
        let now = node.configuration();
        assert!(now.number >= old.number, "node {} follows {}", node.id, now.number);
        assert_eq!(chosen(&now), chosen(&old), "node {}", node.id);
    }
    let number = old.number.to_string();
    let stored = ask(&mut cluster.nodes[0].client(), &[b"KV.CONFIG", b"GET", number.as_bytes()]);
    assert_eq!(Configuration::decode(text(&stored).as_bytes()).expect("valid"), old);
}

/// Every key is there with its value and its end, whichever node is asked, and no other.
fn read_back(cluster: &Cluster, keys: &[Key]) {
    let there = || keys.iter().filter(|key| key.is_there());
    for node in &cluster.nodes {
        let mut client = node.client();
        for key in keys {
            read_key(&mut client, key);
        }
        read_replicas(node, there());
        let Reply::Array(names) = ask(&mut client, &[b"KEYS", b"*"]) else { panic!("no list") };
        let names: BTreeSet<_> = names.iter().map(text).collect();
        let wanted = there().map(|key| String::from_utf8_lossy(&key.name).into_owned());
        assert_eq!(names, wanted.collect(), "by node {}", node.id);
        // Keys that are over count until they are removed.
        let count = i64::try_from(there().count()).expect("a few");
        wait_until("keys that are over are removed", || {
            ask(&mut client, &[b"DBSIZE"]) == Reply::Integer(count)
        });
    }
    compare_replicas(cluster);
    cluster.nodes.iter().for_each(expect_no_worries);
}

fn expect_no_worries(node: &Node) {
    for name in WORRIES {
        assert_eq!(info(&mut node.client(), name), 0, "{name} of node {}", node.id);
    }
    let log = node.log();
    // What warnings of other components tell of may come from a machine that is busy.
    let mut lines = log.lines().filter(|line| {
        [" ERROR ", " WARN wal: ", " WARN engine: "].iter().any(|mark| line.contains(mark))
    });
    assert_eq!(lines.next(), None, "node {}", node.id);
}

/// Only clusters that were founded before 0.5.0 show themselves in all databases.
fn expect_cluster_mode(node: &Node, folder: &Path) {
    assert_eq!(shows_cluster(node, 5), is_before_0_5(folder), "{}", folder.display());
}

/// `folder` is that of a release, or one in it.
fn is_before_0_5(folder: &Path) -> bool {
    let releases = ["20e0d2e", "876ff7b", "328ad74b", "a7a95321"];
    folder.iter().rev().take(2).any(|name| releases.iter().any(|it| name == *it))
}

fn compare_replicas(cluster: &Cluster) {
    let addr = format!("127.0.0.1:{}", cluster.nodes[0].ports.plain);
    let told = coracle(&["ctl", "digest", "--timeout", "30", "--addr", &addr]);
    assert!(told.contains(" 0 with different replicas, 0 replicas without"), "{told}");
}

fn read_key(client: &mut Client, Key { name, end, value }: &Key) {
    let told = name.escape_ascii();
    let wanted = if *end == End::Over { Reply::Null } else { Reply::Bulk(value.clone()) };
    let got = ask(client, &[b"GET", name]);
    assert!(got == wanted, "{told} is {}, not {}", text(&got), text(&wanted));
    let ends_at = match ask(client, &[b"PEXPIRETIME", name]) {
        Reply::Integer(ends_at) => ends_at,
        other => panic!("{told}: {other:?}"),
    };
    let is_right = match end {
        End::Never => ends_at == -1,
        End::Year2100 => ends_at == YEAR_2100,
        End::Ex => (YEAR_2100..YEAR_2100 + 100_000).contains(&ends_at),
        End::Over => ends_at == -2,
    };
    assert!(is_right, "{told} ends at {ends_at}, not {end:?}");
}

/// A node has all values itself, whoever leads.
fn read_replicas<'a>(node: &Node, keys: impl Iterator<Item = &'a Key>) {
    let connect = |core| Client::connect(node.ports.core + core).expect("the core serves");
    let mut cores = [0, 1].map(connect);
    for client in &mut cores {
        assert_eq!(client.run("READONLY"), Reply::OK);
    }
    for Key { name, value, .. } in keys {
        // The other core names one that has the key.
        let got = cores.each_mut().map(|client| ask(client, &[b"GET", name]));
        let told = format!("{} on node {}: {got:?}", name.escape_ascii(), node.id);
        assert!(got.contains(&Reply::Bulk(value.clone())), "{told}");
    }
}

/// New keys, and changes of old ones; all of them may be done twice.
fn go_on(node: &Node, keys: &mut Vec<Key>) {
    let mut client = node.client();
    let mut is_next = false;
    keys.retain_mut(|Key { name, end, value }| {
        is_next = !is_next;
        match end {
            End::Never if is_next => {
                let offset = value.len().to_string();
                value.extend(b", and more");
                let len = i64::try_from(value.len()).expect("short");
                let told = ask(&mut client, &[b"SETRANGE", name, offset.as_bytes(), b", and more"]);
                assert_eq!(told, Reply::Integer(len), "{}", name.escape_ascii());
            }
            End::Year2100 if is_next => {
                let told = ask(&mut client, &[b"DEL", name]);
                assert!(matches!(told, Reply::Integer(0 | 1)), "{told:?}");
                return false;
            }
            _ => {}
        }
        true
    });
    for n in 0..16 {
        let (name, value) = (format!("new:{n}").into_bytes(), vec![b'v'; 1 << n]);
        assert_eq!(ask(&mut client, &[b"SET", &name, &value]), Reply::OK, "new:{n}");
        keys.push(Key { name, end: End::Never, value });
    }
}

/// What the program says when it succeeds and has nothing to complain about.
fn coracle(args: &[&str]) -> String {
    quiet(Command::new(CORACLE).args(args).env_clear())
}

fn quiet(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let is_quiet = output.status.success() && err.is_empty();
    assert!(is_quiet, "{command:?}: {}\n{out}{err}", output.status);
    out.into_owned()
}

/// The files of a node that does not run are whole.
fn check(node: &Node) {
    let told = coracle(&["ctl", "check", node.data_dir.to_str().expect("UTF-8")]);
    assert!(told.ends_with("\nok: nothing is damaged\n"), "{told}");
}

fn extract(archive: &Path, dir: &Path) {
    fs::create_dir(dir).expect("create");
    quiet(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(dir));
}

fn clock_after_the_stop(cluster: &Cluster) -> Clock {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs().cast_signed();
    Clock::new(cluster.dir(), AFTER_THE_STOP - now)
}

/// Nodes on copies of a release's directories, with its configuration but for ports and CPUs.
fn unpack(release: &Path) -> Cluster {
    let mut cluster = Cluster::prepare(&Options { cores: 2, ..Options::default() });
    let config = release.join("coracle.toml").into_os_string().into_string().expect("UTF-8");
    for node in &mut cluster.nodes {
        let (id, data_dir) = (node.id.to_string(), &node.data_dir);
        extract(&release.join(format!("node-{id}.tar.gz")), data_dir);
        let data_dir = data_dir.to_str().expect("UTF-8");
        let flags = ["--config", &config, "--id", &id, "--data-dir", data_dir];
        coracle(&[&["node", "check-config"], &flags[..]].concat());
        for flag in ["--cluster", "--shards", "--groups", "--wal-segment-size"] {
            node.unset(flag);
        }
        node.set("--config", &config);
    }
    cluster
}

fn releases() -> Vec<PathBuf> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let entries = fs::read_dir(fixtures).expect("a directory");
    let mut releases: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    releases.retain(|path| path.is_dir());
    assert!(!releases.is_empty(), "nothing to open");
    releases
}

/// All nodes were stopped and come back as this version; later they are stopped and started again,
/// and a new node takes the place of one of them.
#[test]
#[expect(clippy::print_stdout, reason = "shown if the test fails")]
fn everything_is_there_after_an_upgrade() {
    for release in releases() {
        println!("data of {}", release.display());
        let mut keys: Vec<_> = rows(&release, "keys.txt").iter().map(|it| Key::parse(it)).collect();
        let mut cluster = unpack(&release);
        for node in &mut cluster.nodes {
            check(node);
            node.start();
        }
        cluster.wait_until_ready();
        read_back(&cluster, &keys);
        read_configuration(&cluster, &release);
        for node in &mut cluster.nodes {
            node.wait_for_configuration(1);
            expect_cluster_mode(node, &release);
        }
        // The session has ended long ago. The keys are read again below: nothing is executed twice.
        for (reply, saved) in retry(&cluster.nodes[0], &release) {
            assert!(reply == saved || reply.starts_with("-SESSIONEXPIRED"), "{reply}, not {saved}");
        }

        go_on(&cluster.nodes[0], &mut keys);
        cluster.nodes[2].kill();
        for node in &mut cluster.nodes[..2] {
            assert!(node.terminate().success(), "node {}", node.id);
        }
        for node in &mut cluster.nodes {
            check(node);
            node.start();
        }
        cluster.wait_until_ready();
        read_back(&cluster, &keys);

        let new = cluster.add_node();
        cluster.nodes[new].set("--cluster", "orders");
        cluster.nodes[new].start();
        wait_until("it has joined", || cluster.nodes[new].configuration().nodes.contains_key(&4));
        cluster.change(&Change::Replace { old: 1, new: 4 });
        cluster.settle();
        read_replicas(&cluster.nodes[new], keys.iter().filter(|key| key.end != End::Over));
    }
}

/// The clocks of the nodes show that the upgrade took less than two minutes.
#[test]
fn sessions_and_times_to_live_outlast_an_upgrade() {
    let with_sessions: Vec<_> =
        releases().into_iter().filter(|release| release.join("retries.txt").exists()).collect();
    assert!(!with_sessions.is_empty(), "nothing to open");
    for release in with_sessions {
        let mut cluster = unpack(&release);
        let clock = clock_after_the_stop(&cluster);
        cluster.nodes.iter_mut().for_each(|node| node.start_with(&clock.environment()));
        cluster.wait_until_ready();
        for node in &cluster.nodes {
            // A new level changes how some commands are encoded, but a retry must still match.
            wait_until("the level is raised", || {
                node.configuration().level == FeatureLevel::NEWEST
            });
            for (reply, saved) in retry(node, &release) {
                assert_eq!(reply, saved, "by node {}", node.id);
            }
        }
        let mut client = cluster.nodes[0].client();
        for key in rows(&release, "keys.txt").iter().map(|row| Key::parse(row)) {
            let name = key.name.escape_ascii().to_string();
            assert!(ask(&mut client, &[b"GET", &key.name]) == Reply::Bulk(key.value), "{name}");
            if key.end == End::Over {
                let left = ask(&mut client, &[b"TTL", &key.name]);
                assert!(matches!(left, Reply::Integer(3000..7200)), "{name}: {left:?}");
            }
        }
        // A retry is answered by the leader, but the digests cover the sessions of all replicas.
        compare_replicas(&cluster);
    }
}

/// Node 3 lacks the last writes, so those come from the other one.
#[test]
fn a_backup_is_made_from_the_directories_of_a_release() {
    for release in releases() {
        let old = unpack(&release);
        let dirs = [2, 0].map(|at| old.nodes[at].data_dir.to_str().expect("UTF-8"));
        let target = tempfile::tempdir().expect("a directory");
        let target = target.path().to_str().expect("UTF-8");
        let told = coracle(&["backup", "create", target, "--from-data", dirs[0], dirs[1]]);
        assert!(told.starts_with("shards 0-3: complete"), "{told}");

        let new = Cluster::start(&Options { cores: 2, ..Options::single() });
        let mut restore = Command::new(CORACLE);
        restore.args(["restore", target, "--endpoints", &new.nodes[0].endpoint()]);
        let output = restore.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        let keys: Vec<_> = rows(&release, "keys.txt").iter().map(|it| Key::parse(it)).collect();
        read_back(&new, &keys);
        expect_cluster_mode(&new.nodes[0], &release);
    }
}
