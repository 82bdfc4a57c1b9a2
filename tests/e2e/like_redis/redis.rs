//! A real Redis server for one test.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::common::client::{Client, text};
use crate::common::{conda, skip, wait_until};

/// A server on loopback that saves nothing, and is killed when this is dropped.
pub(crate) struct Redis {
    pub(crate) port: u16,
    /// Major and minor.
    pub(crate) version: (u32, u32),
    child: Child,
    _dir: TempDir,
}

impl Redis {
    /// Starts it on a free port. If there is no Redis 7 or newer, reports `test` as skipped.
    pub(crate) fn start(test: &str, port: u16) -> Option<Self> {
        let Some(version) = installed_version().filter(|&version| version >= (7, 0)) else {
            skip(test, "redis-server 7.0 or newer is not installed");
            return None;
        };
        Some(Self::of(Path::new("redis-server"), version, port))
    }

    /// The same for Redis 8, which the test command installs.
    pub(crate) fn start_newest(test: &str, port: u16) -> Option<Self> {
        let program = conda::program(test, "redis-server")?;
        Some(Self::of(&program, version_of(&program).expect("it runs"), port))
    }

    fn of(program: &Path, version: (u32, u32), port: u16) -> Self {
        let dir = TempDir::new().expect("make a directory");
        let child = Command::new(program)
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            // With one entry in each node of a stream, `~` trims exactly, as in Coracle.
            .args(["--save", "", "--stream-node-max-entries", "1"])
            // Coracle keeps the order of so many fields.
            .args(["--hash-max-listpack-entries", "128"])
            // `SORT … ALPHA` goes by the locale.
            .env("LC_ALL", "C")
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("start redis-server");
        let mut redis = Self { port, version, child, _dir: dir };
        let own = format!("process_id:{}\r\n", redis.child.id());
        wait_until("redis-server answers", || {
            assert_eq!(redis.child.try_wait().expect("wait"), None, "redis-server has ended");
            let info = Client::connect(port).and_then(|mut it| it.call(&["INFO", "server"]));
            info.is_ok_and(|info| text(&info).contains(&own))
        });
        redis
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn installed_version() -> Option<(u32, u32)> {
    version_of(Path::new("redis-server"))
}

/// From `Redis server v=7.0.15 …`.
fn version_of(program: &Path) -> Option<(u32, u32)> {
    let output = Command::new(program).arg("--version").output().ok()?;
    let line = String::from_utf8(output.stdout).ok()?;
    let mut numbers = line.split_once(" v=")?.1.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}
