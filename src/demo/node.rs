//! One node of a demo, running or not.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use coracle_setup::fatal::{Exit, Fatal};
use rustix::process::{Pid, Signal, kill_process};

use super::ports::Ports;

/// Lines of a node's log that are shown when it fails.
const LOG_LINES_SHOWN: usize = 20;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: u32,
    pub(super) ports: Ports,
    pub(super) data_dir: PathBuf,
    child: Option<Child>,
    /// The user knows that this process ends, or has ended.
    is_end_known: bool,
}

impl Node {
    pub(super) fn new(id: u32, ports: Ports, dir: &Path) -> Self {
        let data_dir = dir.join(format!("node-{id}"));
        Self { id, ports, data_dir, child: None, is_end_known: false }
    }

    /// The endpoint for clients without cluster support.
    pub(super) fn plain_endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.ports.plain)
    }

    /// The endpoints for cluster clients.
    pub(super) fn core_endpoints(&self) -> Vec<String> {
        (self.ports.core..self.ports.peer).map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// Its core endpoints in one line.
    pub(super) fn core_range(&self) -> String {
        let (first, last) = (self.ports.core, self.ports.peer - 1);
        format!("127.0.0.1:{first}")
            + &if last > first { format!("-{last}") } else { String::new() }
    }

    /// The file with its log lines.
    pub(super) fn log(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }

    /// Its entry in a configuration file.
    pub(super) fn table(&self) -> String {
        let Self { id, ports: Ports { plain, core, peer, .. }, .. } = self;
        format!(
            "\n[[nodes]]\nid = {id}\nhost = \"127.0.0.1\"\nport = {plain}\ncore_port = {core}\n\
             peer_port = {peer}\n"
        )
    }

    pub(super) fn spawn(&mut self, config: &str) -> io::Result<()> {
        let file = self.data_dir.with_extension("toml");
        fs::write(&file, config)?;
        let stderr = OpenOptions::new().create(true).append(true).mode(0o600).open(self.log())?;
        let child = Command::new(std::env::current_exe()?)
            .args(["node", "--exit-with-parent", "--config"])
            .arg(&file)
            // The configuration file alone decides, whatever is set for the real nodes here.
            .env_clear()
            // But this one is about the machine: a seccomp filter may kill for a call of io_uring.
            .envs(std::env::var_os("CORACLE_IO").map(|io| ("CORACLE_IO", io)))
            // Keeps the prepared memory: the allocator would return what is unused for a while.
            .env("MIMALLOC_PURGE_DELAY", "-1")
            // Its other end closes when this process ends, however it ends.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(stderr)
            // A Ctrl-C on the terminal is for this process; it stops the nodes in order.
            .process_group(0)
            .spawn()?;
        (self.child, self.is_end_known) = (Some(child), false);
        Ok(())
    }

    /// The process id, while the node runs.
    pub(super) fn pid(&mut self) -> Option<u32> {
        self.child.as_ref().map(Child::id).filter(|_| self.exit_status().is_none())
    }

    /// Fails if the process has ended, unless the node was removed.
    pub(super) fn check(&mut self) -> Result<(), Fatal> {
        let status = self.exit_status().filter(|_| !self.is_removed());
        self.is_end_known |= status.is_some();
        status.map_or(Ok(()), |status| Err(self.failure(&format!("it ended: {status}"))))
    }

    /// Returns the exit status once, unless the demo has ended the node or the cluster has removed
    /// it.
    pub(super) fn take_death(&mut self) -> Option<ExitStatus> {
        let status = self.exit_status().filter(|_| !self.is_end_known && !self.is_removed())?;
        self.is_end_known = true;
        Some(status)
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// Whether it has ended because the cluster has removed it.
    pub(super) fn is_removed(&mut self) -> bool {
        self.exit_status().and_then(|status| status.code()) == Some(Exit::Removed.code().into())
    }

    pub(super) fn ask_to_stop(&mut self) {
        self.is_end_known = true;
        if let Some(pid) = self.pid().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) {
            // Not waited for yet, so the number still belongs to this process.
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    pub(super) fn kill(&mut self) {
        self.is_end_known = true;
        if let Some(child) = &mut self.child {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// The error for a node that does not serve, with the end of its log.
    pub(super) fn failure(&self, why: &str) -> Fatal {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n  ");
        Fatal::failed(format!("node {} does not serve", self.id), format!("{why}\n  {tail}"), "")
    }
}
