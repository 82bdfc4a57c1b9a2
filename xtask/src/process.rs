//! Running programs: with a deadline, and with their output counted while it is shown.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use procfs::process::all_processes;
use rustix::process::{Pid, Signal, kill_process};

use crate::output::{self, say};
use crate::report::{Outcome, Tally, causes};

/// Longest that one cargo command may take: a cold build on two slow CPUs, and then some.
pub(crate) const CARGO_LIMIT: Duration = Duration::from_secs(60 * 60);

/// How often a running child is looked at.
const POLL: Duration = Duration::from_millis(20);

/// How long a finished program's remaining output is waited for. It ends at once, unless a
/// grandchild still holds the pipe.
const DRAIN_MAX: Duration = Duration::from_secs(30);

thread_local! {
    /// Alive while other work may take all CPU time from the programs that this thread starts.
    static PRIORITY_WORK: RefCell<Weak<()>> = const { RefCell::new(Weak::new()) };
}

/// Starts the time limits of this thread's programs only once `priority_work` has been dropped.
/// Until then, a program that takes long may be starved and not hung.
pub(crate) fn start_limits_after(priority_work: Weak<()>) {
    PRIORITY_WORK.set(priority_work);
}

/// Runs a program to its end; an error if it cannot start, fails, or takes longer than `limit`.
pub(crate) fn run(command: &mut Command, limit: Duration) -> Result<()> {
    let shown = show(command);
    let status = if output::step().is_some() {
        relay(command, limit)?.0
    } else {
        println!("    $ {shown}");
        wait(&mut command.spawn().with_context(|| format!("cannot start `{shown}`"))?, limit)?
    };
    check(status, &shown, limit)
}

/// Runs a program that ends with `skip_status` if it cannot run here. Returns its last line then.
pub(crate) fn run_or_skip(
    command: &mut Command,
    limit: Duration,
    skip_status: i32,
) -> Result<Option<String>> {
    let (status, mut lines) = relay(command, limit)?;
    if status.and_then(|status| status.code()) == Some(skip_status) {
        return Ok(Some(lines.pop().unwrap_or_else(|| "no reason given".to_owned())));
    }
    check(status, &show(command), limit).map(|()| None)
}

/// Runs a program that may fail if `is_excused` accepts its lines of output.
pub(crate) fn run_with_excuse(
    command: &mut Command,
    limit: Duration,
    is_excused: impl FnOnce(&[String]) -> bool,
) -> Result<()> {
    let (status, lines) = relay(command, limit)?;
    let has_exited = status.is_some_and(|status| status.code().is_some());
    check(status, &show(command), limit)
        .or_else(|error| if has_exited && is_excused(&lines) { Ok(()) } else { Err(error) })
}

/// The trimmed output of a program that answers at once.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let shown = show(command);
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot start `{shown}`"))?;
    anyhow::ensure!(output.status.success(), "`{shown}` ended with {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a program that reports tests, shows its output and counts them.
pub(crate) fn run_counted(command: &mut Command, limit: Duration) -> Result<Outcome> {
    let shown = show(command);
    let (status, lines) = relay(command, limit)?;
    let mut outcome = Outcome::default();
    for line in &lines {
        outcome.tally += Tally::of_line(line);
        outcome.skips.extend(skip_of(line));
    }
    let failure = check(status, &shown, limit).err();
    outcome.failure = failure.map(|error| format!("{error:#}{}", causes(&lines)));
    if outcome.failure.is_none() && outcome.tally.failed > 0 {
        outcome.failure = Some(format!("`{shown}` reported failures but ended with success"));
    }
    if outcome.failure.is_none() && outcome.tally == Tally::default() {
        outcome.failure = Some(format!("`{shown}` reported not a single test"));
    }
    Ok(outcome)
}

/// Runs a program and prints its output under the name of the step. Returns the result of [`wait`]
/// and the lines.
fn relay(command: &mut Command, limit: Duration) -> Result<(Option<ExitStatus>, Vec<String>)> {
    let shown = show(command);
    say(format_args!("$ {shown}"));
    let (reader, writer) = io::pipe().context("cannot make a pipe")?;
    command.stdout(writer.try_clone().context("cannot share a pipe")?).stderr(writer);
    let child = command.spawn();
    // The command holds the writing end, and the pipe ends only when that is closed.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = child.with_context(|| format!("cannot start `{shown}`"))?;
    let ((sender, lines), step) = (mpsc::channel(), output::step());
    // Not joined: a grandchild that survives the deadline may hold the pipe for ever.
    thread::spawn(move || {
        output::set_step(step);
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            say(&line);
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let status = wait(&mut child, limit)?;
    let drained_by = Instant::now() + DRAIN_MAX;
    let next = || lines.recv_timeout(drained_by.saturating_duration_since(Instant::now())).ok();
    Ok((status, std::iter::from_fn(next).collect()))
}

/// The text behind a client script's `skip`.
fn skip_of(line: &str) -> Option<String> {
    line.strip_prefix("skip ").map(str::to_owned)
}

/// Whether a program can be found on the path.
pub(crate) fn exists(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Waits until the child ends; kills it and its descendants at the deadline (`None`).
pub(crate) fn wait(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>> {
    let mut deadline = Instant::now() + limit;
    loop {
        if let Some(status) = child.try_wait().context("cannot wait for a child")? {
            return Ok(Some(status));
        }
        if PRIORITY_WORK.with_borrow(Weak::strong_count) > 0 {
            deadline = Instant::now() + limit;
        } else if Instant::now() >= deadline {
            kill_tree(child.id());
            child.wait().context("cannot wait for a killed child")?;
            return Ok(None);
        }
        thread::sleep(POLL);
    }
}

fn check(status: Option<ExitStatus>, shown: &str, limit: Duration) -> Result<()> {
    match status {
        Some(status) if status.success() => Ok(()),
        Some(status) => bail!("`{shown}` ended with {status}"),
        None => bail!("`{shown}` was killed after {} s", limit.as_secs()),
    }
}

/// Sends SIGKILL to a process and to everything it started that still descends from it.
fn kill_tree(root: u32) {
    let mut children: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for stat in all_processes().into_iter().flatten().flatten().flat_map(|it| it.stat()) {
        children.entry(stat.ppid).or_default().push(stat.pid);
    }
    let mut doomed = vec![root.cast_signed()];
    let mut next = 0;
    while let Some(pid) = doomed.get(next) {
        doomed.extend(children.remove(pid).unwrap_or_default());
        next += 1;
    }
    for pid in doomed.into_iter().filter_map(Pid::from_raw) {
        // It may have ended by itself.
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// The command as one would type it.
fn show(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn counted_run_adds_up_lines_and_believes_the_exit_status() {
        let limit = Duration::from_secs(60);
        let good = run_counted(&mut shell("echo ok a; echo skip b: why; echo x"), limit).unwrap();
        assert_eq!(good.tally, Tally { passed: 1, failed: 0, skipped: 1 });
        assert_eq!((good.failure, good.skips), (None, vec!["b: why".to_owned()]));
        let bad: &[(&str, &str)] = &[
            ("echo ok a; exit 3", "ended with exit status: 3"),
            ("echo FAIL a: b", "ended with success"),
            ("echo FAIL a: b; exit 1", "exit status: 1\n    FAIL a: b"),
            ("true", "not a single test"),
        ];
        for &(script, want) in bad {
            let failure = run_counted(&mut shell(script), limit).unwrap().failure.unwrap();
            assert!(failure.contains(want), "{script}: {failure}");
        }
    }

    #[test]
    fn only_the_agreed_status_is_a_skip() {
        let run = |script| run_or_skip(&mut shell(script), Duration::from_secs(60), 77);
        assert_eq!(run("echo a").unwrap(), None);
        assert_eq!(run("echo a; echo why >&2; exit 77").unwrap().as_deref(), Some("why"));
        assert!(run("echo why; exit 1").is_err());
    }

    #[test]
    fn deadline_kills_grandchildren_too() {
        let mut child = shell("sleep 1000 & echo $!; wait").stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let grandchild = procfs::process::Process::new(line.trim().parse().unwrap()).unwrap();
        assert_eq!(grandchild.stat().unwrap().ppid.cast_unsigned(), child.id());
        assert!(wait(&mut child, Duration::ZERO).unwrap().is_none());
        // The signal is delivered when the kernel gets to it; a zombie waits for its new parent.
        let deadline = Instant::now() + Duration::from_secs(30);
        while grandchild.is_alive() {
            assert!(Instant::now() < deadline, "the grandchild outlives its deadline");
            thread::yield_now();
        }
    }
}
