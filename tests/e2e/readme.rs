//! The commands of the README work as printed.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{CORACLE, Cluster, Options, wait_until};

const README: &str = include_str!("../../README.md");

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
    let listed =
        README.lines().filter_map(|line| line.strip_prefix("| `coracle ")?.split_once('`'));
    let lines: Vec<_> = listed.map(|(words, _)| format!("coracle {words} --help")).collect();
    let help = succeed(shell(scratch().path(), &lines.join("\n")), "");
    assert_eq!(help.matches("Usage: coracle ").count(), 11, "{help}");
    assert!(help.contains("Usage: coracle load") && help.contains("--verify-acked"), "{help}");
}

struct Machine(Child);

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Each machine is a directory and a loopback address, and the ports are free ones.
#[test]
fn three_machines_serve_and_survive_the_loss_of_one() {
    let mut reserved = Cluster::prepare(&Options { cores: 2, ..Options::single() });
    let ports = reserved.free_ports();
    let cpus = rustix::thread::sched_getaffinity(None).expect("the CPUs of this process");
    let cpus: Vec<_> = (0..1024).filter(|&cpu| cpus.is_set(cpu)).cycle().take(2).collect();
    let local = |block: String| {
        let block = block.replace("10.0.0.", "127.0.0.").replace("[0, 1]", &format!("{cpus:?}"));
        // In two steps, because one new port may contain another old one.
        let block = block.replace("7001", "<P>").replace("7110", "<C>").replace("7210", "<N>");
        let new = [("<P>", ports.plain), ("<C>", ports.core), ("<N>", ports.peer)];
        new.iter().fold(block, |block, (mark, port)| block.replace(mark, &port.to_string()))
    };
    let steps: Vec<_> = blocks_below("Run three machines").into_iter().map(local).collect();
    let [password, config, start, usage] = &steps[..] else { panic!("{steps:?}") };

    let dirs = [(); 3].map(|()| scratch());
    let first = dirs[0].path();
    succeed(shell(first, &script(password)), "");
    let mut machines = Vec::new();
    for (id, dir) in (1..).zip(dirs.iter().map(tempfile::TempDir::path)) {
        if dir != first {
            fs::copy(first.join("password"), dir.join("password")).expect("copy the password");
        }
        let own = format!("id = {id}\nbind = [\"127.0.0.{id}\"]");
        let config = config.replacen("id = 1\nbind = [\"127.0.0.1\"]", &own, 1);
        fs::write(dir.join("coracle.toml"), config).expect("write the file");
        let mut node = shell(dir, &format!("exec {} 2> log", script(start)));
        machines.push(Machine(node.spawn().expect("start a node")));
        wait_until("the node listens", || {
            let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
            let process = &mut machines.last_mut().expect("just started").0;
            assert!(process.try_wait().expect("a child").is_none(), "{log}");
            std::net::TcpStream::connect((format!("127.0.0.{id}"), ports.plain)).is_ok()
        });
    }

    let usage = script(usage);
    let (before, last) = usage.rsplit_once('\n').expect("several commands");
    let out = succeed(shell(first, before), "");
    assert!(out.contains("3 of 3 nodes up") && out.contains("\nok\n"), "{out}");
    machines.remove(0);
    let exports: Vec<_> = before.lines().filter(|line| line.starts_with("export ")).collect();
    let after = format!("{}\n{last}\ncoracle cli get greeting", exports.join("\n"));
    let out = succeed(shell(first, &after), "");
    assert!(out.ends_with("\nhello\n"), "{out}");
}
