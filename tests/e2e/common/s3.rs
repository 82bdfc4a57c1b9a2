//! A real S3 server on loopback: `rclone serve s3`, which checks signatures and checksums.

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use coracle_backup::Target;
use tempfile::TempDir;

/// The one bucket that exists.
const BUCKET: &str = "backups";
pub const KEY: &str = "test-key";
pub const SECRET: &str = "test/secret+1";

/// Killed when dropped.
pub struct S3Server {
    child: Child,
    dir: TempDir,
    /// With the scheme.
    endpoint: String,
}

impl S3Server {
    /// `None`, and `test` is reported as skipped, where rclone is not installed.
    pub fn start(test: &str, flags: &[&str]) -> Option<Self> {
        let rclone = super::conda::program(test, "rclone")?;
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let (root, log) = (dir.path().join("root"), dir.path().join("log"));
        fs::create_dir_all(root.join(BUCKET)).expect("create the bucket");
        let child = Command::new(rclone)
            .env_clear()
            .env("HOME", dir.path())
            .args([
                "serve",
                "s3",
                "--addr",
                "127.0.0.1:0",
                "--auth-key",
                &format!("{KEY},{SECRET}"),
            ])
            .args(flags)
            .arg(root)
            .stdin(Stdio::null())
            .stderr(File::create(&log).expect("create the log"))
            .spawn()
            .expect("start rclone");
        let mut server = Self { child, dir, endpoint: String::new() };
        super::wait_until("rclone listens", || {
            let log = fs::read_to_string(&log).expect("read the log");
            assert!(server.child.try_wait().expect("its state").is_none(), "{log}");
            let url = log.split(['[', ']', ' ']).find(|word| word.contains("://127.0.0.1:"));
            server.endpoint = url.unwrap_or_default().trim().to_owned();
            server.endpoint.ends_with('/')
        });
        Some(server)
    }

    /// The environment of a client, with `changes`.
    pub fn variables<'a>(&'a self, changes: &[(&'a str, &'a str)]) -> HashMap<&'a str, &'a str> {
        let fitting = [
            ("AWS_ENDPOINT_URL", self.endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        fitting.iter().chain(changes).copied().collect()
    }

    /// A prefix of the bucket, as a client with these `changes` sees it.
    pub fn target(&self, prefix: &str, changes: &[(&str, &str)]) -> Target {
        let (address, variables) = (format!("s3://{BUCKET}/{prefix}"), self.variables(changes));
        let find = |name: &str| variables.get(name).map(Into::into);
        Target::parse_with(address.as_ref(), &find).expect("an address")
    }

    /// The objects of the bucket as files. Only for reading, because rclone caches directories.
    pub fn files(&self) -> PathBuf {
        self.dir.path().join("root").join(BUCKET)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
