//! The six services of `compose.yaml` as processes, with their command, variables, configuration
//! file and seccomp profile. Only addresses and paths differ from the containers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{between, read, scratch};
use crate::common::client::{Client, words};
use crate::common::http::health;
use crate::common::{CORACLE, Cluster, Options, Ports, confine, wait_until};

/// The first YAML list of this name.
fn list<'a>(text: &'a str, name: &str) -> Vec<&'a str> {
    between(text, &format!("{name}: ["), "]").split(", ").collect()
}

/// Builds a program that runs its arguments under a seccomp profile.
pub(crate) fn launcher(profile: &str, default_errno: u8, dir: &Path) -> PathBuf {
    let profile: Value = serde_json::from_str(profile).expect("JSON");
    let mut rules = String::new();
    for rule in profile["syscalls"].as_array().expect("rules") {
        let action = match rule["action"].as_str() {
            Some("SCMP_ACT_ALLOW") => "ALLOW".to_owned(),
            _ => format!("REFUSE({})", rule["errnoRet"]),
        };
        for name in rule["names"].as_array().expect("names") {
            let (call, arg) = (format!("SYS_{}", name.as_str().expect("a name")), &rule["args"][0]);
            let [index, one, two] = ["index", "value", "valueTwo"].map(|field| &arg[field]);
            let test = match arg["op"].as_str() {
                Some(op) => format!("{op}({call}, {index}, {one}, {two})"),
                None => format!("ON({call}, {action})"),
            };
            rules += &format!("#ifdef {call}\n{test},\n#endif\n");
        }
    }
    confine::with_rules(&format!("{rules}REFUSE({default_errno})"), dir)
}

#[test]
fn six_services_serve_with_and_without_the_seccomp_profile() {
    let (dir, compose) = (scratch(), read("compose.yaml"));
    assert_eq!((compose.matches("build:").count(), compose.matches("seccomp").count()), (1, 0));
    // Half of them on each back end. Docker before 23 refuses with `EPERM`, whatever a profile
    // says.
    let launchers = [
        (confine::without_io_uring(confine::REFUSE, &dir.path().join("default")), "epoll"),
        (launcher(&read("container/seccomp.json"), 1, dir.path()), "io_uring"),
    ];
    let lines = between(&compose, "\nservices:\n", "\n\n").lines();
    let services: Vec<_> = lines.filter_map(|line| line.trim().strip_suffix(':')).collect();
    assert_eq!(services.len(), 6);

    // Never started: it only reserves ports and directories.
    let mut places = Cluster::prepare(&Options { nodes: 6, ..Options::default() });
    let admin_ports = [(); 6].map(|()| places.free_ports().plain);
    let sentinel_ports = [(); 6].map(|()| places.free_ports().plain);
    let mut config = read(between(&compose, "    file: ", "\n")).replace("0.0.0.0", "127.0.0.1");
    for (service, node) in services.iter().zip(&places.nodes) {
        let address = |host, Ports { plain, core, peer }| {
            format!("host = \"{host}\"\nport = {plain}\ncore_port = {core}\npeer_port = {peer}\n")
        };
        let inside = address(*service, Ports { plain: 6379, core: 7110, peer: 7210 });
        assert!(config.contains(&inside), "{inside}");
        // A name, so that the resolver runs under the profile too.
        config = config.replace(&inside, &address("localhost", node.ports));
    }
    let file = dir.path().join("coracle.toml").display().to_string();
    fs::write(&file, config).expect("write");

    let coracle = |at: usize| {
        let mut command = Command::new(&launchers[at % 2].0);
        let endpoint = format!("127.0.0.1:{}", places.nodes[at].ports.plain);
        command.arg(CORACLE).env_clear().env("CORACLE_ENDPOINTS", endpoint);
        command.env("CORACLE_HEALTH_SOCKET", format!("health-{at}")).current_dir(dir.path());
        command
    };
    let start = |at: usize| -> Child {
        let (_, service) = compose.split_once(&format!("\n  {}:\n", services[at])).expect("listed");
        let service = &service.replace("26379", &sentinel_ports[at].to_string());
        let mounted = between(&compose, "target: ", "}");
        coracle(at)
            .args(list(&compose, "command").iter().map(|word| word.replace(mounted, &file)))
            .envs(list(service, "environment").iter().filter_map(|pair| pair.split_once('=')))
            .args(["--admin-port", &admin_ports[at].to_string()])
            .args(["--exit-with-parent", "--log", "error", "--data-dir"])
            .arg(&places.nodes[at].data_dir)
            .stdin(Stdio::piped())
            .spawn()
            .expect("start a node")
    };
    let run = |at, line: &str| {
        let output = coracle(at).args(line.split(' ')).output().expect("run");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };

    for count in ["1\n", "2\n"] {
        let children: Vec<Child> = (0..6).map(start).collect();
        let check = list(&compose, "test")[2..].join(" ");
        wait_until("all are healthy", || (0..6).all(|at| run(at, &check).is_some()));
        assert_eq!(run(3, "cli incr starts").as_deref(), Some(count), "healthy nodes serve");
        wait_until("all serve", || admin_ports.iter().all(|&port| health(port) == "ok"));
        let status = run(3, "ctl status --wait --timeout 60 -o json").expect("it settles");
        let status: Value = serde_json::from_str(&status).expect("JSON");
        assert_eq!(status["controller"]["voters"], json!([1, 2, 3]));
        let shards = status["shards"].as_array().expect("shards");
        let voters: Vec<_> = shards.iter().map(|it| &it["voters"]).collect();
        assert_eq!(voters, [&json!([4, 5, 6]); 1], "three data nodes have a shard for each core");
        (0..6).for_each(|at| {
            assert_eq!(status["nodes"][(at + 1).to_string()]["io"], launchers[at % 2].1);
        });
        assert_eq!(run(0, "cli get starts").as_deref(), Some(count), "a controller forwards");
        wait_until("a Sentinel names a node", || {
            let ask = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"];
            let master = Client::connect(sentinel_ports[3]).and_then(|mut it| it.call(&ask));
            let mut nodes =
                places.nodes[3..].iter().map(|it| format!("localhost {}", it.ports.plain));
            master.is_ok_and(|master| nodes.any(|it| it == words(&master)))
        });
        let stop = |it| kill_process(Pid::from_child(it), Signal::TERM).expect("signal a child");
        children[4..].iter().for_each(stop);
        wait_until("a node without a majority is unhealthy", || {
            count == "1\n" || run(3, &check).is_none()
        });
        children[..4].iter().for_each(stop);
        for mut child in children {
            // Closing it would count as a second signal.
            let _stdin = child.stdin.take();
            assert!(child.wait().expect("wait for a child").success());
        }
    }
}
