//! Child processes that do not outlive the test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::wait_until;

/// Runs a command that must succeed. Returns its stdout.
pub(super) fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("run a program");
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{command:?}:\n{stdout}{stderr}");
    stdout.into_owned()
}

/// Killed when dropped. If the test fails, the end of its output is shown.
pub(super) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    pub(super) fn start(command: &mut Command, log: &Path) -> Self {
        let file = File::create(log).expect("create a log");
        command.stdin(Stdio::piped()).stdout(file.try_clone().expect("a second handle"));
        Self { child: command.stderr(file).spawn().expect("start a program"), log: log.to_owned() }
    }

    pub(super) fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(super) fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().expect("its state"), None, "{}", self.log.display());
    }

    pub(super) fn terminate(&mut self) -> ExitStatus {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("signal a child");
        self.wait()
    }

    pub(super) fn wait(&mut self) -> ExitStatus {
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
