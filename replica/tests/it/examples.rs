//! The examples as three processes each: the leader is killed, and then all three are.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{PATIENCE, free_address, until};

/// Killed with SIGKILL when it is dropped.
struct Process(Child, BufReader<ChildStdout>);

impl Process {
    fn send(&mut self, line: &str) {
        writeln!(self.0.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    fn line(&mut self) -> String {
        (&mut self.1).lines().next().unwrap().unwrap()
    }

    fn ask(&mut self, line: &str) -> String {
        self.send(line);
        self.line()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Returns a function that starts the three processes, on the same directories each time.
fn launcher(example: &str, more: &[&str]) -> impl Fn() -> Vec<Process> {
    let tests = std::env::current_exe().unwrap();
    let program = tests.parent().unwrap().with_file_name("examples").join(example);
    assert!(program.exists(), "run `cargo test -p coracle-replica`, which builds the examples");
    let members = [1, 2, 3].map(|id| format!("{id}={}", free_address())).join(",");
    let dir = TempDir::new().unwrap();
    move || {
        let start = |id| {
            let mut command = Command::new(&program);
            command.arg(id).arg(dir.path().join(id)).arg(&members).args(more);
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let output = BufReader::new(child.stdout.take().unwrap());
            Process(child, output)
        };
        ["1", "2", "3"].map(start).into()
    }
}

fn find_leader(mut leads: impl FnMut(usize) -> bool) -> usize {
    let mut leader = None;
    until("there is a leader", || {
        leader = (0..3).find(|&at| leads(at));
        leader.is_some()
    });
    leader.unwrap()
}

#[test]
fn the_counter_keeps_every_acknowledged_addition() {
    let start = launcher("replicated_counter", &[]);
    let mut processes = start();
    for sum in 1..=30 {
        assert_eq!(processes[sum % 3].ask("1"), sum.to_string());
    }
    let leader = find_leader(|at| processes[at].ask("status").contains("role: Leader"));
    let mut leader = Some(processes.remove(leader));
    // The leader dies in the middle of these.
    processes[0].send(&["1"; 300].join("\n"));
    for sum in 31..=330 {
        assert_eq!(processes[0].line(), sum.to_string());
        leader.take_if(|_| sum == 50);
    }
    processes.clear();
    for process in &mut start() {
        assert!(process.ask("1.5").starts_with("error"));
        assert_eq!(process.ask("get"), "330");
    }
}

fn http(address: &str, request: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let response = io::read_to_string(stream).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

#[test]
fn the_lock_service_keeps_every_acknowledged_lock() {
    let start = launcher("lock_service", &["127.0.0.1:0"]);
    let mut processes = start();
    let mut addresses: Vec<_> = processes.iter_mut().map(Process::line).collect();
    let mut locks = BTreeMap::new();
    for name in 1..=60 {
        if name == 30 {
            let leader =
                find_leader(|at| http(&addresses[at], "GET /status").1["leader"] == at + 1);
            drop((processes.remove(leader), addresses.remove(leader)));
        }
        let (one, other) = (&addresses[name % addresses.len()], &addresses[0]);
        let (code, lock) = http(one, &format!("PUT /locks/{name}/ada/3600"));
        assert_eq!((code, &lock["token"]), (200, &name.into()));
        assert_eq!(http(other, &format!("PUT /locks/{name}/bob/3600")), (409, lock.clone()));
        locks.insert(name, lock);
    }
    assert_eq!(http(&addresses[0], "DELETE /locks/1/bob/1").0, 409);
    assert_eq!(http(&addresses[0], "DELETE /locks/1/ada/2").1["released"], false);
    assert_eq!(http(&addresses[0], "DELETE /locks/1/ada/1").1["released"], true);
    locks.remove(&1);
    processes.clear();
    processes = start();
    addresses = processes.iter_mut().map(Process::line).collect();
    for address in &addresses {
        assert_eq!(http(address, "GET /locks/1").0, 404);
        for (name, lock) in &locks {
            assert_eq!(http(address, &format!("GET /locks/{name}")), (200, lock.clone()));
        }
    }
    assert_eq!(http(&addresses[0], "PUT /locks/1/bob/soon").0, 400);
    assert_eq!(http(&addresses[0], "PUT /locks/1/bob/1").1["token"], 61);
    until("the lease ends", || http(&addresses[1], "GET /locks/1").0 == 404);
    assert_eq!(http(&addresses[2], "PUT /locks/1/ada/1").1["token"], 62);
}

#[test]
fn the_examples_are_short() {
    assert!(include_str!("../../examples/replicated_counter.rs").lines().count() < 60);
    assert!(include_str!("../../examples/lock_service.rs").lines().count() < 200);
}
