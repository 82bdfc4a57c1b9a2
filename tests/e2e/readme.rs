//! The commands of the README, and of its tutorial, work as printed.

use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{CORACLE, skip, wait_until};

const README: &str = include_str!("../../README.md");
const TUTORIAL: &str = include_str!("../../docs/three-machines.md");

/// The code blocks of a page, without their indentation.
fn blocks(page: &str) -> Vec<String> {
    let unindented = |block: &str| {
        let lines = block.trim_end().lines().skip(1);
        lines.map(|line| format!("{}\n", line.trim_start())).collect()
    };
    page.split("```").skip(1).step_by(2).map(unindented).collect()
}

fn blocks_below(heading: &str) -> Vec<String> {
    let (_, rest) = README.split_once(&format!("\n## {heading}\n")).expect(heading);
    blocks(rest.split("\n## ").next().expect("split yields one part"))
}

/// The shell commands of a block, as a script.
fn script(block: &str) -> String {
    block.lines().filter_map(|line| line.strip_prefix("$ ")).collect::<Vec<_>>().join("\n")
}

/// A shell in `dir` that finds `coracle` as after an install.
fn shell(dir: &Path, script: &str) -> Command {
    let folder = Path::new(CORACLE).parent().expect("a binary is in a folder").display();
    let path = format!("{folder}:{}", std::env::var("PATH").expect("PATH is set"));
    let mut shell = Command::new("sh");
    shell.env_clear().env("PATH", path).env("TMPDIR", dir).env("HOME", dir);
    shell.current_dir(dir).args(["-ec", script]);
    shell
}

/// What it printed on stdout.
fn succeed(mut command: Command, input: &str) -> String {
    let pipes = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = pipes.spawn().expect("start a shell");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
    out.into_owned()
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir")
}

/// What is typed at the prompt of the demo, and what it answers.
fn conversation() -> (Vec<String>, String) {
    let (mut typed, mut answers) = (Vec::new(), String::new());
    for line in blocks_below("Quick start")[0].lines().skip(1) {
        match line.split_once("> ") {
            Some((_, command)) => typed.push(command.to_owned()),
            None => answers += &format!("{line}\n"),
        }
    }
    (typed, answers)
}

#[test]
fn the_quick_start_kills_a_leader_and_loses_no_key() {
    let start = script(&blocks_below("Quick start")[0]);
    // Cargo has built that binary for this test already.
    let args = start.strip_prefix("cargo run --release -- ").expect("it builds and runs");
    let (dir, (typed, answers)) = (scratch(), conversation());
    assert!(typed.iter().any(|command| command.starts_with("kill ")), "{typed:?}");
    let out = succeed(shell(dir.path(), &format!("coracle {args}")), &typed.join("\n"));
    assert!(out.ends_with(&format!("\n  coracle cli\n\n{answers}")), "{out}");
}

#[test]
fn the_picture_shows_the_quick_start() {
    let (picture, (typed, answers)) = (include_str!("../../docs/demo.svg"), conversation());
    for text in typed.iter().map(String::as_str).chain(answers.lines()).filter(|it| *it != "exit") {
        assert!(picture.contains(&format!("{text}<")), "'{text}': run `cargo xtask picture`");
    }
}

#[test]
fn the_translation_has_the_same_commands() {
    let code = |page| {
        let text = blocks(page).concat();
        let uncommented = |line: &str| line.split(" #").next().map(|it| it.trim_end().to_owned());
        text.lines().filter_map(uncommented).collect::<Vec<_>>()
    };
    assert_eq!(code(include_str!("../../README.zh-CN.md")), code(README));
}

#[test]
fn every_listed_command_exists() {
    let index = include_str!("../../docs/README.md");
    let listed = index.lines().filter_map(|line| line.strip_prefix("| `coracle ")?.split_once('`'));
    let lines: Vec<_> = listed.map(|(words, _)| format!("coracle {words} --help")).collect();
    let help = succeed(shell(scratch().path(), &lines.join("\n")), "");
    assert_eq!(help.matches("Usage: coracle ").count(), 10, "{help}");
    assert!(help.contains("Usage: coracle load") && help.contains("--verify-acked"), "{help}");
}

struct Machine(Child);

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Machine {
    /// Runs the command of a node in `dir`, until it has logged `text`. Returns that log too.
    fn start(dir: &Path, command: &str, text: &str) -> (Self, String) {
        let mut node = shell(dir, &format!("exec {command} 2> log"));
        let (mut machine, mut log) = (Self(node.spawn().expect("start a node")), String::new());
        wait_until(&format!("it logs \"{text}\""), || {
            log = fs::read_to_string(dir.join("log")).unwrap_or_default();
            assert!(machine.0.try_wait().expect("a child").is_none(), "{log}");
            log.contains(text)
        });
        (machine, log)
    }
}

/// Whether the default ports of a node with two cores are free. Tests must not talk to a server
/// that they have not started.
fn has_free_ports(host: &str) -> bool {
    let ports = [6379, 7379, 26379, 17950, 17951, 27950, 27951];
    ports.into_iter().all(|port| TcpListener::bind((host, port)).is_ok())
}

/// What the commands of a block print.
fn answers(block: &str) -> String {
    block.lines().filter(|line| !line.starts_with("$ ")).map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_pinned_node_takes_the_load_and_keeps_its_data() {
    if !has_free_ports("127.0.0.1") {
        return skip("a_pinned_node_takes_the_load", "a default port is in use on 127.0.0.1");
    }
    let (dir, uses) = (scratch(), script(&blocks_below("Three uses")[0]));
    let lines = Vec::from_iter(uses.lines().filter_map(|line| line.split(" #").next()));
    // The soak runs the benches.
    let [start, load, bench] = lines[..] else { panic!("{lines:?}") };
    assert_eq!(bench.trim(), "cargo bench");
    let (node, log) = Machine::start(dir.path(), start, "the console is at");
    let cpus = rustix::thread::sched_getaffinity(None).expect("the CPUs of this process");
    if cpus.is_set(0) && cpus.is_set(1) {
        assert!(log.contains("core=0 cpu=0") && log.contains("core=1 cpu=1"), "{log}");
    }
    let report = succeed(shell(dir.path(), &format!("{load} --seconds 0.2 --warmup 0")), "");
    assert!(report.contains("20,000 requests/s"), "{report}");
    let histogram = fs::read_to_string(dir.path().join("latency.hgrm")).expect("it is written");
    assert!(histogram.contains("Percentile"), "{histogram}");
    assert_eq!(succeed(shell(dir.path(), "coracle cli set greeting hello"), ""), "ok\n");
    drop(node);
    fs::remove_file(dir.path().join("log")).expect("remove the log");
    let _node = Machine::start(dir.path(), start, "ready: ");
    assert_eq!(succeed(shell(dir.path(), "coracle cli get greeting"), ""), "hello\n");
}

/// Each machine is a directory and a loopback address.
#[test]
fn three_machines_keep_a_job_queue_through_the_loss_of_one() {
    let pid = std::process::id();
    let network = format!("127.{}.{}.", 1 + pid / 256 % 254, pid % 256);
    if !(1..=3).all(|id| has_free_ports(&format!("{network}{id}"))) {
        let test = "three_machines_keep_a_job_queue_through_the_loss_of_one";
        return skip(test, "a default port is in use on all addresses");
    }
    let local = |block: String| block.replace("10.0.0.", &network);
    let steps: Vec<_> = blocks(TUTORIAL).into_iter().map(local).collect();
    let [password, start, init, produce, ask, consume] = &steps[..] else { panic!("{steps:?}") };

    let dirs = [(); 3].map(|()| scratch());
    let first = dirs[0].path();
    succeed(shell(first, &script(password)), "");
    let mut machines = Vec::new();
    for (id, dir) in (1..).zip(dirs.iter().map(tempfile::TempDir::path)) {
        if dir != first {
            fs::copy(first.join("password"), dir.join("password")).expect("copy the password");
        }
        let own = format!("--bind {network}{id}");
        let command = script(start).replace(&format!("--bind {network}1"), &own);
        machines.push(Machine::start(dir, &command, "coracle ctl init").0);
    }

    let init_script = script(init);
    assert_eq!(succeed(shell(first, &init_script), ""), answers(init));
    let exports: Vec<_> = init_script.lines().filter(|line| line.starts_with("export ")).collect();
    let run = |block: &str| shell(first, &format!("{}\n{}", exports.join("\n"), script(block)));
    let master = || {
        let mut found = None;
        wait_until("the Sentinels name a master", || {
            let out = String::from_utf8(run(ask).output().expect("run").stdout).expect("text");
            found = (1..=3).find(|id| out == answers(ask).replace(".1\n", &format!(".{id}\n")));
            found.is_some()
        });
        found.expect("it has waited for one")
    };
    assert_eq!(succeed(run(produce), ""), answers(produce));
    let killed = master();
    machines.remove(killed - 1);
    wait_until("another node is the master", || master() != killed);
    assert_eq!(succeed(run(consume), ""), answers(consume));
}
