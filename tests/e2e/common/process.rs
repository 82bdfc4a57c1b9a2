//! Child processes that do not outlive the test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use procfs::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

use crate::common::wait_until;

/// Runs a command that must succeed. Returns its stdout.
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("run a program");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{command:?}:\n{stdout}{stderr}");
    stdout.into_owned()
}

/// Killed when dropped. If the test fails, the end of its output is shown.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let file = File::create(log).expect("create a log");
        command.stdin(Stdio::piped()).stdout(file.try_clone().expect("a second handle"));
        Self { child: command.stderr(file).spawn().expect("start a program"), log: log.to_owned() }
    }

    /// The id of its only child, such as the one that `unshare --fork` starts.
    pub fn child(&self) -> i32 {
        let all = procfs::process::all_processes().expect("list").flatten();
        let is_child = |it: &Stat| it.ppid == self.child.id().cast_signed();
        all.flat_map(|it| it.stat()).find(is_child).expect("a child").pid
    }

    pub fn terminate_child(&mut self) -> ExitStatus {
        kill_process(Pid::from_raw(self.child()).expect("not 0"), Signal::TERM).expect("signal it");
        self.wait()
    }

    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().expect("its state"), None, "{}", self.log.display());
    }

    pub fn terminate(&mut self) -> ExitStatus {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("signal a child");
        self.wait()
    }

    pub fn wait(&mut self) -> ExitStatus {
        wait_until("a process ends", || self.child.try_wait().expect("its state").is_some());
        self.child.wait().expect("its status")
    }
}

impl Drop for Process {
    #[expect(clippy::print_stderr, reason = "a failed test shows the end of the log")]
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let output = self.output();
            let lines: Vec<_> = output.lines().collect();
            let tail = lines[lines.len().saturating_sub(15)..].join("\n");
            eprintln!("--- end of {}\n{tail}", self.log.display());
        }
    }
}
