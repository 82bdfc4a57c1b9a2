//! Where the repository and its files are, and how programs are started in it.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

/// With `--workspace`, this selects the published crates.
pub(crate) const WITHOUT_PRIVATE_CRATES: [&str; 3] =
    ["--exclude=sim", "--exclude=coracle-bench", "--exclude=xtask"];

/// Where things are.
pub(crate) struct Context {
    root: PathBuf,
    target: PathBuf,
    cargo: PathBuf,
    soak_seed: Option<u64>,
}

impl Context {
    /// The repository this program was built from.
    pub(crate) fn new() -> Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .parent()
            .context("the crate lies below the repository's root")?;
        anyhow::ensure!(
            root.join("Cargo.lock").is_file(),
            "{} is not the repository any more; build xtask again",
            root.display()
        );
        Ok(Self::at(root))
    }

    /// The same with the seed in `SOAK_SEED`, or else a random one.
    pub(crate) fn for_soak() -> Result<Self> {
        // 32 bits, because tests add to a seed and multiply it.
        let seed: u32 = match std::env::var("SOAK_SEED") {
            Ok(text) => text.parse().context("SOAK_SEED must be a number below 2^32")?,
            Err(_) => RandomState::new().hash_one(()) as u32,
        };
        Ok(Self { soak_seed: Some(seed.into()), ..Self::new()? })
    }

    /// A context with this root.
    pub(crate) fn at(root: impl AsRef<Path>) -> Self {
        let root = root.as_ref().to_owned();
        let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        Self { target: root.join(target), cargo: cargo.into(), root, soak_seed: None }
    }

    /// The first fresh seed of a soak run; `None` in every other command.
    pub(crate) const fn soak_seed(&self) -> Option<u64> {
        self.soak_seed
    }

    /// The repository's root.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Where this program may put files.
    pub(crate) fn target(&self) -> &Path {
        &self.target
    }

    /// A binary of the last build.
    pub(crate) fn binary(&self, name: &str) -> PathBuf {
        self.target.join("debug").join(name)
    }

    /// A program to be run in the repository's root, without what `cargo run` put into this
    /// program's environment: build scripts that watch those variables would run again.
    pub(crate) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.root);
        for (name, _) in std::env::vars_os() {
            let known = name.to_str().is_some_and(|name| {
                name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
            });
            if known {
                command.env_remove(name);
            }
        }
        command
    }

    /// Cargo with these arguments.
    pub(crate) fn cargo(&self, args: &[&str]) -> Command {
        let mut command = self.command(&self.cargo);
        command.args(args);
        command
    }

    /// Cargo in `source`, with another target directory and the settings that compile fastest.
    pub(crate) fn cheap_cargo(&self, source: &Path, target: &Path) -> Command {
        let mut command = self.cargo(&[]);
        command.current_dir(source).env("CARGO_TARGET_DIR", target).env("CARGO_INCREMENTAL", "0");
        command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false");
        command
    }

    /// Whether a subcommand of cargo is installed.
    pub(crate) fn has_cargo_command(&self, name: &str) -> bool {
        self.cargo(&[name, "--version"]).output().is_ok_and(|output| output.status.success())
    }
}

/// Reads a file of the repository, naming it in the error.
pub(crate) fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}
