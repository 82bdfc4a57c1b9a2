//! A network that loses everything for a while, between real processes: one of three nodes runs in
//! a network namespace of its own. Needs root and `ip`; is skipped elsewhere.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{CORACLE, alone, is_too_slow, skip, wait_until, wait_within};

/// Outages, and how soon a node may be back after them. TCP sends again after 0.2, 0.6, 1.4, 3.0, …
/// 12.6 and 25.4 s: a link that only waits for that is silent for 3 and for 12 s more.
const OUTAGES: [(Duration, Duration); 2] = [
    // It is dialled all the time. Much of this is for the machine.
    (Duration::from_millis(3_200), Duration::from_millis(1_500)),
    // A pause between two attempts to dial, and an election.
    (Duration::from_millis(13_500), Duration::from_secs(6)),
];
/// Tries of each: a busy machine may be slow twice.
const TRIES: usize = 4;
/// Enough for one in each group.
const KEYS: usize = 24;

/// Runs `ip`; whether it succeeded.
fn ip(args: &str) -> bool {
    let mut command = Command::new("ip");
    command.args(args.split_whitespace()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// A network of two hosts, this one and one that is a namespace.
struct Net {
    name: String,
    here: Ipv4Addr,
    there: Ipv4Addr,
}

impl Net {
    fn new() -> Option<Self> {
        let id = std::process::id();
        let address = |host| Ipv4Addr::new(10, 213, (id % 251) as u8, host);
        let net = Self { name: format!("outage{id}"), here: address(1), there: address(2) };
        let Self { name, here, there } = &net;
        let steps = [
            format!("netns add {name}"),
            format!("link add o{id} type veth peer name p{id} netns {name}"),
            format!("addr add {here}/30 dev o{id}"),
            format!("link set o{id} up"),
            format!("-n {name} addr add {there}/30 dev p{id}"),
            format!("-n {name} link set p{id} up"),
            format!("-n {name} link set lo up"),
        ];
        steps.iter().all(|step| ip(step)).then_some(net)
    }

    /// Sends everything to an address that nobody has, or no longer.
    fn lose_everything(&self, is_on: bool) {
        let (Self { name, here, there }, id) = (self, std::process::id());
        let what = if is_on { "replace" } else { "del" };
        let nobody = if is_on { "lladdr 02:00:00:00:00:99 nud permanent" } else { "" };
        assert!(ip(&format!("neigh {what} {there} {nobody} dev o{id}")));
        assert!(ip(&format!("-n {name} neigh {what} {here} {nobody} dev p{id}")));
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        ip(&format!("netns del {}", self.name));
    }
}

/// Ends the nodes also when the test fails.
struct Nodes(Vec<Child>);

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.0 {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

fn start(net: &Net, dir: &Path, ports: u16) -> Nodes {
    let hosts = [net.here, net.here, net.there];
    let node = |(at, host): (usize, &Ipv4Addr)| {
        let port = ports + 3 * at as u16;
        format!("{}={host}:{port}/{}/{}", at + 1, port + 1, port + 2)
    };
    let list: Vec<String> = hosts.iter().enumerate().map(node).collect();
    let start = |(at, host): (usize, &Ipv4Addr)| {
        let mut command = Command::new(if at == 2 { "ip" } else { CORACLE });
        if at == 2 {
            command.args(["netns", "exec", &net.name, CORACLE]);
        }
        let log = fs::File::create(dir.join(format!("{at}.log"))).expect("log file");
        let id = (at + 1).to_string();
        command
            .args(["node", "--cluster", "outage", "--groups", "4", "--shards", "64", "--id", &id])
            .args(["--node", &list.join(","), "--bind", &host.to_string(), "--allow-insecure"])
            .args(["--wal-segment-size", "16MiB", "--cores", "0", "--data-dir"])
            .arg(dir.join(&id));
        command.stderr(log).stdin(Stdio::null()).spawn().expect("start a node")
    };
    Nodes(hosts.iter().enumerate().map(start).collect())
}

/// Whether a key can be written through the node at this address.
fn is_written(at: SocketAddrV4, key: usize) -> bool {
    let limit = Duration::from_millis(500);
    let write = || {
        let mut stream = TcpStream::connect_timeout(&at.into(), limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.write_all(format!("SET key{key} v\r\n").as_bytes())?;
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).map(|()| answer)
    };
    write().is_ok_and(|answer| &answer == b"+OK\r\n")
}

/// A node that was cut off serves again soon after that, and not as late as TCP would have it.
#[test]
fn a_node_that_was_cut_off_is_soon_back() {
    let _alone = alone();
    let Some(net) = Net::new() else {
        return skip("a_node_that_was_cut_off_is_soon_back", "no network namespaces");
    };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
    let ports = 21_000;
    let _nodes = start(&net, dir.path(), ports);
    let (other, cut_off) =
        (SocketAddrV4::new(net.here, ports), SocketAddrV4::new(net.there, ports + 6));
    let all = |at| (0..KEYS).all(|key| is_written(at, key));
    wait_within(Duration::from_secs(30), "all groups serve", || all(cut_off) && all(other));
    for (outage, recovery) in OUTAGES {
        let lose_link = || {
            net.lose_everything(true);
            let began = Instant::now();
            wait_until("the others go on", || all(other));
            assert!(!is_written(cut_off, 0));
            thread::sleep(outage.saturating_sub(began.elapsed()));
            net.lose_everything(false);
            wait_within(Duration::from_secs(60), "it serves again", || all(cut_off))
        };
        let mut took = Vec::new();
        while took.last().is_none_or(|&took| is_too_slow(took, recovery)) {
            assert!(took.len() < TRIES, "back after {took:?}, and not within {recovery:?}");
            took.push(lose_link());
        }
    }
}
