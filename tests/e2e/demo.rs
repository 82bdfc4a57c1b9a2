//! `coracle demo` and `coracle cli` as people use them: one command, a pipe, a load.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};

use crate::common::client::{Client, text, words};
use crate::common::{CORACLE, Cluster, Options, wait_until};

/// A directory on a real disk for temporary and kept data.
fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir")
}

/// `coracle` with nothing of this environment but where to put files.
fn coracle(dir: &Path) -> Command {
    let mut command = Command::new(CORACLE);
    command.env_clear().env("TMPDIR", dir).env("XDG_DATA_HOME", dir).env("XDG_STATE_HOME", dir);
    command
}

fn with_input(mut command: Command, input: impl AsRef<[u8]>) -> Output {
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = pipes.spawn().expect("start coracle");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(input.as_ref()).expect("it reads");
    drop(stdin);
    child.wait_with_output().expect("it ends")
}

fn shown(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

/// Process numbers in the table of a demo.
fn pids(table: &str) -> Vec<i32> {
    let rows = table.lines().filter(|line| line.contains("node-") && line.contains(".log"));
    rows.map(|row| row.split_whitespace().nth(3).expect("a pid").parse().expect("a number"))
        .collect()
}

fn is_alive(pid: i32) -> bool {
    test_kill_process(Pid::from_raw(pid).expect("not zero")).is_ok()
}

/// A load on a fresh cluster: a report, status 0, and nothing left behind.
#[test]
fn a_demo_load_reports_and_leaves_nothing() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--load", "2000", "--seconds", "2"]);
    let output = with_input(command, "");
    let (out, err) = shown(&output);
    assert_eq!(output.status.code(), Some(0), "{out}\n{err}");
    for part in ["redis-cli -p ", "redis-cli -c -p ", "export CORACLE_ENDPOINTS=", "99.9 %"] {
        assert!(out.contains(part), "'{part}' is not in\n{out}");
    }
    let pids = pids(&out);
    assert_eq!(pids.len(), 3, "{out}");
    assert!(!pids.iter().any(|&pid| is_alive(pid)), "nodes are left");
    assert_eq!(std::fs::read_dir(dir.path()).expect("directory").count(), 0, "data is left");
}

/// Without a number, the demo finds a rate and runs at it.
#[test]
fn a_demo_load_finds_its_rate() {
    let dir = scratch();
    let (page, json) = (dir.path().join("run.html"), dir.path().join("run.json"));
    let mut command = coracle(dir.path());
    command.args(["demo", "--load", "--seconds", "1", "--value-size", "100", "--groups", "2"]);
    command.arg("--html").arg(&page).arg("--json").arg(&json);
    let output = with_input(command, "");
    let (out, err) = shown(&output);
    assert_eq!(output.status.code(), Some(0), "{out}\n{err}");
    let result: serde_json::Value =
        serde_json::from_slice(&std::fs::read(json).expect("the result")).expect("JSON");
    let rate = result["options"]["rate"].as_f64().expect("an open loop");
    assert!(err.contains(&format!("Running at {rate} requests/s")), "{err}");
    assert!(std::fs::read_to_string(page).expect("the page").contains("<svg"));
}

#[test]
fn a_demo_of_one_node_grows() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--nodes", "1", "--cores", "0", "--groups", "2"]);
    let output = with_input(command, "set name coracle\nadd\nget name\n");
    let (out, err) = shown(&output);
    assert_eq!(output.status.code(), Some(0), "{out}\n{err}");
    assert!(out.contains("node 2: spare -> active") && out.ends_with("\ncoracle\n"), "{out}");
}

/// The prompt over a pipe, and data that is kept under a name.
#[test]
fn the_prompt_works_over_a_pipe_and_data_can_be_kept() {
    let dir = scratch();
    let demo = || {
        let mut command = coracle(dir.path());
        command.args(["demo", "--nodes", "3", "--cores", "0", "--groups", "3", "--keep", "mine"]);
        command
    };
    let input = "PUT name coracle\nget name\nGet missing\nAPPEND name ' boat'\nget name\n\
                 SET n 1\nincr n\ndel n\nget n\nexit\nget name\n";
    let output = with_input(demo(), input);
    let (out, err) = shown(&output);
    assert_eq!(output.status.code(), Some(0), "{out}\n{err}");
    let (_, answers) = out.split_once("coracle cli\n\n").expect("the table ends so");
    assert_eq!(answers, "ok\ncoracle\n\nok\ncoracle boat\nok\n2\n1\n\n");

    let kept = format!("are kept in\n  {}/coracle/demo/mine\n", dir.path().display());
    assert!(err.contains(&kept) && err.contains("coracle demo --keep mine"), "{err}");

    let output = with_input(demo(), "get name\nnosuch\n");
    let (out, err) = shown(&output);
    assert!(out.ends_with("\ncoracle boat\n"), "{out}\n{err}");
    assert!(err.contains("error: ERR unknown command 'nosuch'"), "{err}");
    assert_eq!(output.status.code(), Some(1), "an error in a pipe shows in the status");
}

/// A restore needs no majority, and the new cluster can be backed up and grow again.
#[test]
fn the_demo_restores_its_last_backup() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--cores", "0", "--groups", "3"]);
    let input = "restore\nset k 1\nadd spare\nbackup\nincr k\nkill 1\nkill 2\nrestore\nincr k\n\
                 backup\nflushall\nrestore\nadd spare\nrestore k 0 nonsense\nget k\n";
    let (out, err) = shown(&with_input(command, input));
    assert!(err.contains("has no backup") && err.contains("DUMP payload"), "{out}\n{err}");
    assert_eq!(err.matches("error:").count(), 2, "{out}\n{err}");
    assert!(out.matches("restored 1 key").count() == 2 && out.ends_with("\n2\n"), "{out}\n{err}");
}

/// Its own commands work with TLS, and so does what it prints for another terminal.
#[test]
fn a_secure_demo_needs_tls_and_its_password() {
    let dir = scratch();
    let args = ["demo", "--secure", "--nodes", "1", "--cores", "0", "--groups", "2", "--keep"];
    let (mut terminal, mut child) = with_terminal(dir.path(), &args);
    let mut seen = String::new();
    let mut type_line = |line: &str, answer: &str| {
        terminal.write_all(line.as_bytes()).expect("it reads");
        read_until(&mut terminal, &mut seen, answer) + &read_until(&mut terminal, &mut seen, "> ")
    };
    let start = type_line("", "redis-cli --tls");
    let exports = start.lines().filter_map(|line| line.split_once("export CORACLE_"));
    let exports: Vec<_> = exports.filter_map(|(_, rest)| rest.trim().split_once('=')).collect();
    let cli = |variable_count: usize, line: &str| {
        let variables = exports[..variable_count].iter();
        let mut command = coracle(dir.path());
        command.envs(variables.map(|(name, value)| (format!("CORACLE_{name}"), value)));
        let (out, err) = shown(&command.args(line.split(' ')).output().expect("it runs"));
        out + &err
    };
    assert!(cli(1, "cli get k").contains("requires TLS"));
    assert!(cli(2, "cli get k").contains("NOAUTH"));
    assert_eq!(cli(3, "cli set k kept"), "ok\n");
    type_line("add spare\r", "has joined");
    type_line("backup\r", "has 1 key");
    type_line("restore\r", "restored 1 key");

    // Ctrl-C closes one direction of TLS, and the node then ends the command.
    terminal.write_all(b"blpop jobs 0\r").expect("it reads");
    wait_until("it blocks", || cli(3, "cli client list").contains("cmd=blpop"));
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    read_until(&mut terminal, &mut seen, "(nil)");
    read_until(&mut terminal, &mut seen, "> ");
    terminal.write_all(b"exit\r").expect("it reads");
    assert!(child.wait().expect("it ends").success());

    let mut command = coracle(dir.path());
    command.args(["demo", "--keep", "--load", "200", "--seconds", "0.3", "--value-size", "100"]);
    let output = with_input(command, "");
    let (out, err) = shown(&output);
    assert!(output.status.success() && out.contains("CORACLE_CACERT"), "{out}\n{err}");
}

#[test]
fn a_demo_offers_sentinels_and_redelivery() {
    let dir = scratch();
    let flags = ["demo", "--cores", "0", "--groups", "3", "--sentinel", "--redeliver", "jobs*"];
    let ((mut terminal, mut child), mut shown) = (with_terminal(dir.path(), &flags), String::new());
    read_until(&mut terminal, &mut shown, "`mymaster`: 127.0.0.1:");
    let port = read_until(&mut terminal, &mut shown, " ").trim().parse().expect("a port");
    let mut address = None;
    wait_until("the Sentinel answers", || {
        let ask = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"];
        address = Client::connect(port).and_then(|mut it| it.call(&ask)).ok();
        address.is_some()
    });
    let port = words(&address.expect("a reply")).replace("127.0.0.1 ", "");
    let mut worker = Client::connect(port.parse().expect("a port")).expect("it listens");
    worker.run("LPUSH jobs one");
    assert_eq!(words(&worker.run("BRPOP jobs 0")), "jobs one");
    assert_eq!(words(&worker.run("CONFIG GET redeliver")), "redeliver jobs*");
    read_until(&mut terminal, &mut shown, "demo> ");
    terminal.write_all(b"exit\r").expect("it reads");
    assert!(child.wait().expect("it ends").success());
}

/// A demo that is killed takes its nodes with it.
#[test]
fn a_killed_demo_takes_its_nodes_with_it() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--cores", "0", "--groups", "3"]);
    let out = std::fs::File::create(dir.path().join("out")).expect("create");
    let pipes = command.stdin(Stdio::piped()).stdout(out).stderr(Stdio::null());
    let mut child = pipes.spawn().expect("start coracle");
    let mut nodes = Vec::new();
    wait_until("the table is shown", || {
        let text = std::fs::read_to_string(dir.path().join("out")).expect("readable");
        nodes = pids(&text);
        text.contains("coracle cli")
    });
    assert_eq!(nodes.len(), 3);
    assert!(nodes.iter().all(|&pid| is_alive(pid)));
    child.kill().expect("kill a child");
    child.wait().expect("wait for a child");
    wait_until("the nodes end", || !nodes.iter().any(|&pid| is_alive(pid)));
}

/// Ctrl-C and SIGTERM end a demo in order.
#[test]
fn a_signal_ends_a_demo_in_order() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--nodes", "1", "--cores", "0", "--groups", "1"]);
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = pipes.spawn().expect("start coracle");
    // Open until the end, so that it is the signal that ends the prompt.
    let _stdin = child.stdin.take();
    let mut table = String::new();
    let mut reader = std::io::BufReader::new(child.stdout.take().expect("a pipe"));
    while !table.contains("coracle cli") {
        assert!(std::io::BufRead::read_line(&mut reader, &mut table).expect("readable") > 0);
    }
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("a pid")).expect("not zero");
    kill_process(pid, Signal::TERM).expect("signal a child");
    let status = child.wait().expect("wait for a child");
    assert_eq!(status.code(), Some(128 + 15));
    assert!(!pids(&table).iter().any(|&pid| is_alive(pid)), "the node is left");
    assert_eq!(std::fs::read_dir(dir.path()).expect("directory").count(), 0, "data is left");
}

/// The prompt at a terminal of its own.
fn at_a_terminal(dir: &Path, cluster: &Cluster) -> (File, Child) {
    with_terminal(dir, &["cli", "-p", &cluster.nodes[0].ports.plain.to_string()])
}

fn with_terminal(dir: &Path, args: &[&str]) -> (File, Child) {
    let terminal =
        File::from(openpt(OpenptFlags::RDWR | OpenptFlags::CLOEXEC).expect("a terminal"));
    unlockpt(&terminal).expect("unlock it");
    let name = ptsname(&terminal, Vec::new()).expect("its name").into_string().expect("text");
    let end = File::options().read(true).write(true).open(name).expect("its other end");
    let mut command = coracle(dir);
    command.args(args);
    command.stdin(end.try_clone().expect("clone")).stdout(end.try_clone().expect("clone"));
    let child = command.stderr(end).spawn().expect("start coracle");
    (terminal, child)
}

/// What a terminal shows up to `text`. What came after it stays in `shown`.
fn read_until(terminal: &mut File, shown: &mut String, text: &str) -> String {
    let end = loop {
        if let Some(at) = shown.find(text) {
            break at + text.len();
        }
        let mut piece = [0; 4096];
        let count = terminal.read(&mut piece).expect("the prompt goes on");
        *shown += &String::from_utf8_lossy(&piece[..count]);
    };
    shown.drain(..end).collect::<String>()
}

/// Nodes fail, come and go, and kept data starts with the nodes that were left.
#[test]
fn nodes_are_killed_added_and_removed_at_the_prompt() {
    let dir = scratch();
    let demo = |input: &str, code| {
        let mut command = coracle(dir.path());
        command.args(["demo", "--cores", "0", "--keep", "mine"]);
        let output = with_input(command, input);
        let (out, err) = shown(&output);
        assert_eq!(output.status.code(), Some(code), "{out}\n{err}");
        (out, err)
    };
    let input = "set a one\nKILL 1\nnodes\nstatus --wait\nappend a two\nstart 1\nadd\nmove 0 2\n\
                 remove 1\nquery\nget a\n";
    let (out, _) = demo(input, 0);
    for want in [
        " down ",
        "4 has joined",
        "split first",
        "pinned: shard 0",
        "removed: node 1",
        "\nonetwo\n",
    ] {
        assert!(out.contains(want), "'{want}' is not in\n{out}");
    }
    let (out, err) = demo("start 1\nstart 2\nkill two\nremove 9\nadd spare\nget a\n", 1);
    assert!(out.ends_with("node 5 has joined as a spare\nonetwo\n"), "{out}\n{err}");
    assert_eq!(pids(&out).len(), 3, "{out}");
    for want in ["no node 1", "node 2 runs already", "'kill two' is not understood", "no node 9"] {
        assert!(err.contains(want), "'{want}' is not in\n{err}");
    }
}

/// Mistakes get advice on stderr, all tables fit 80 columns, and the end tells what is gone.
#[test]
fn the_demo_guides_a_new_user() {
    let dir = scratch();
    let mut command = coracle(dir.path());
    command.args(["demo", "--cores", "0", "--groups", "4"]);
    let input = "help\nhelp all\nhelp kill\nnodes\nstatus\nquery\nstauts\nset k two words\n";
    let (out, err) = shown(&with_input(command, input));
    let (_, help) = out.split_once("coracle cli\n\n").expect("the table ends so");
    assert_eq!(help.lines().take_while(|line| !line.is_empty()).count(), 10, "{help}");
    assert!(help.contains("\nGETEX key") && help.contains("  move 7 2 "), "{help}");
    for line in out.lines().filter(|line| !line.contains('/')) {
        assert!(line.chars().count() <= 80, "{line}");
    }
    for want in [
        "kill a leader: `kill ",
        "hint: did you mean `status`?",
        "`set k \"two words\"`",
        "Stopped 3 nodes and removed all data and logs (",
        &format!("\n  {}/coracle-demo-", dir.path().display()),
    ] {
        assert!(err.contains(want), "'{want}' is not in\n{err}");
    }
    assert!(!(out + &err).contains('\x1b'), "a pipe gets no colour");
}

/// The prompt tells of a node that another program has killed, and of the lost majority.
#[test]
fn the_prompt_tells_of_dead_nodes() {
    let dir = scratch();
    let (mut terminal, mut child) =
        with_terminal(dir.path(), &["demo", "--cores", "0", "--groups", "2"]);
    let mut shown = String::new();
    let screen = read_until(&mut terminal, &mut shown, "demo> ");
    let mut step = |typed: &str, want: &str| {
        terminal.write_all(typed.as_bytes()).expect("it takes them");
        read_until(&mut terminal, &mut shown, want)
    };
    step("set a one\r", "ok\r\n");
    // On a slow machine another node may lead, or the election may outlast the wait for it.
    let story = step("kill 1\r", "`start 1` brings it back");
    assert!(["took over in", "led no shard", "electing"].iter().any(|it| story.contains(it)));
    step("", "demo (node 1 down)> ");
    let second = pids(&screen.replace(['│', '┆'], ""))[1];
    kill_process(Pid::from_raw(second).expect("not zero"), Signal::KILL).expect("kill a node");
    step("", "warning: node 2 has died");
    let refusals = step("get a\r", "`start 1`") + &step("add\r", "to change the cluster");
    for want in ["error: no majority is left", "demo (nodes 1,2 down, no majority)> "] {
        assert!(refusals.contains(want), "'{want}' is not in\n{refusals}");
    }
    assert!(!refusals.contains("CLUSTERDOWN") && !refusals.contains("TRYAGAIN"), "{refusals}");
    step("start 1\rstatus --wait\rget a\r", "\none\r\n");
    step("exit\r", "Stopped 2 nodes");
    assert_eq!(child.wait().expect("wait for a child").code(), Some(0));
}

/// A move to a node that is down stays on the screen, until Ctrl-C leads back to the prompt.
#[test]
fn a_move_is_shown_live() {
    let dir = scratch();
    let (mut terminal, mut child) =
        with_terminal(dir.path(), &["demo", "--cores", "0", "--groups", "2"]);
    let mut shown = String::new();
    read_until(&mut terminal, &mut shown, "> ");
    terminal.write_all(b"add spare\rkill 4\rjoin 2=1,2,4\rexit\r").expect("it takes them");
    for text in ["Pulling", "\x1b[A\r\x1b[J", "the move waits for node 4"] {
        read_until(&mut terminal, &mut shown, text);
    }
    kill_process(Pid::from_child(&child), Signal::INT).expect("signal a child");
    read_until(&mut terminal, &mut shown, "the cluster keeps trying");
    assert_eq!(child.wait().expect("wait for a child").code(), Some(0));
}

/// Ctrl-C takes back a line, and ends the prompt only if there is none. What a node tells of itself
/// has the line ends of a terminal.
#[test]
fn ctrl_c_takes_back_a_line() {
    let dir = scratch();
    let cluster = Cluster::start(&Options::single());
    let (mut terminal, mut child) = at_a_terminal(dir.path(), &cluster);
    let mut shown = String::new();
    let mut wait_for = |terminal: &mut File, text| read_until(terminal, &mut shown, text);
    // Before the prompt is there, the terminal itself would take the key.
    wait_for(&mut terminal, "> ");
    terminal.write_all(b"set a wrong\x03set a right\r").expect("it takes them");
    wait_for(&mut terminal, "ok\r\n");
    wait_for(&mut terminal, "> ");
    terminal.write_all(b"get a\r").expect("it takes them");
    wait_for(&mut terminal, "\nright\r\n");
    wait_for(&mut terminal, "> ");
    terminal.write_all(b"info server\r").expect("it takes them");
    let info = wait_for(&mut terminal, "uptime_in_days:0\r\n");
    assert!(info.contains("redis_version:") && !info.contains("x0d"), "{info}");
    wait_for(&mut terminal, "> ");
    terminal.write_all(b"\x03").expect("it takes it");
    wait_until("the prompt ends", || child.try_wait().expect("wait for a child").is_some());
}

/// A file of commands runs as it was saved.
#[test]
fn piped_commands_run_however_they_were_saved() {
    let dir = scratch();
    let cluster = Cluster::start(&Options::single());
    let text = "\u{feff}set a 'grün'\r\nget a\r\n\r\nget\u{a0}a";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for input in [text.as_bytes(), &utf16] {
        let mut command = coracle(dir.path());
        command.args(["cli", "-p", &cluster.nodes[0].ports.plain.to_string()]);
        let (out, err) = shown(&with_input(command, input));
        assert_eq!(out, "ok\ngrün\n", "{err}");
        assert!(err.contains("unknown command"), "{err}");
    }
}

/// At a terminal every line runs: those typed before the prompt is back, and those of one paste.
#[test]
fn lines_typed_ahead_and_pasted_all_run() {
    let dir = scratch();
    let cluster = Cluster::start(&Options::default());
    let (mut terminal, mut child) = at_a_terminal(dir.path(), &cluster);
    let typed = "put a 1\rget a\r\x1b[200~append a 2\rget a\x1b[201~\rexit\r";
    terminal.write_all(typed.as_bytes()).expect("it takes them");
    wait_until("the prompt ends", || child.try_wait().expect("wait for a child").is_some());
    let mut shown = Vec::new();
    // The end of a terminal that nobody else has open is an error.
    let _ = terminal.read_to_end(&mut shown);
    assert_eq!(child.wait().expect("wait for a child").code(), Some(0));
    let shown = String::from_utf8_lossy(&shown);
    let answers: Vec<_> = shown.lines().filter(|line| ["ok", "1", "12"].contains(line)).collect();
    assert_eq!(answers, ["ok", "1", "ok", "12"], "{shown}");
}

/// One command per call: results on stdout, errors on stderr, a status for each.
#[test]
fn one_shot_commands_have_their_statuses() {
    let dir = scratch();
    let cluster = Cluster::start(&Options::default());
    let endpoints: Vec<String> =
        cluster.nodes.iter().map(|node| format!("127.0.0.1:{}", node.ports.core)).collect();
    let port = cluster.nodes[0].ports.plain.to_string();
    let cases: &[(&[&str], &str, &str, i32)] = &[
        (&["set", "k", "v w"], "ok\n", "", 0),
        (&["GET", "k"], "v w\n", "", 0),
        (&["get", "missing"], "\n", "", 0),
        (&["append", "k", "-x"], "ok\n", "", 0),
        (&["get", "k"], "v w-x\n", "", 0),
        (&["incr", "k"], "", "error: ERR value is not an integer or out of range\n", 1),
    ];
    for &(args, out, err, code) in cases {
        // Once through the plain port, once through core ports with redirects.
        for through_cores in [false, true] {
            if through_cores && args[0].eq_ignore_ascii_case("append") {
                continue;
            }
            let mut command = coracle(dir.path());
            command.arg("cli");
            if through_cores {
                command.env("CORACLE_ENDPOINTS", endpoints.join(","));
            } else {
                command.args(["-h", "127.0.0.1", "-p", &port, "-c"]);
            }
            let output = with_input(
                {
                    command.args(args);
                    command
                },
                "",
            );
            let got = shown(&output);
            assert_eq!(got, (out.to_owned(), err.to_owned()), "{args:?} {through_cores}");
            assert_eq!(output.status.code(), Some(code), "{args:?} {through_cores}");
        }
    }
    let nobody = TcpListener::bind("127.0.0.1:0").expect("bind");
    let port = nobody.local_addr().expect("address").port().to_string();
    drop(nobody);
    let mut command = coracle(dir.path());
    command.args(["cli", "-p", &port, "get", "k"]);
    let output = with_input(command, "");
    let (_, err) = shown(&output);
    assert_eq!(output.status.code(), Some(3), "{err}");
    assert!(err.starts_with("error: cannot connect to any node\ncause: "), "{err}");
    assert!(err.contains(&format!("127.0.0.1:{port}: nobody listens there")), "{err}");
}

/// Ctrl-C ends a subscription or a blocked command, and the prompt goes on.
#[test]
fn the_prompt_subscribes_and_blocks_until_ctrl_c() {
    let (dir, cluster) = (scratch(), Cluster::start(&Options::single()));
    let (mut terminal, mut child) = at_a_terminal(dir.path(), &cluster);
    let (mut other, mut shown) = (cluster.nodes[0].client(), String::new());
    let interrupt = || kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");
    let mut type_line = |line: &str, answer: &str| {
        terminal.write_all(line.as_bytes()).expect("it reads");
        read_until(&mut terminal, &mut shown, answer);
    };
    type_line("", "> ");
    type_line("subscribe news\r", "Ctrl-C ends");
    other.call(&["PUBLISH", "news", "a\x1b]0;title"]).expect("a reply");
    type_line("", "3) a\\x1b]0;title");
    interrupt();
    type_line("", "> ");
    type_line("unsubscribe a b\r", "2) b");
    type_line("", "> ");
    type_line("xread block 0 streams s $\r", "\n");
    wait_until("it blocks", || text(&other.run("CLIENT LIST")).contains("cmd=xread"));
    interrupt();
    type_line("", "(nil)");
    type_line("", "> ");
    type_line("pubsub numsub news\r", "2) 0");
    type_line("", "> ");
    type_line("exit\r", "");
    assert!(child.wait().expect("it ends").success());
}
