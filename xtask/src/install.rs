//! `cargo xtask install`: installs `coracle` in both ways, and starts each result.
//!
//! It is no step of `cargo xtask test`, because each way compiles all crates of Coracle again.
//! Nothing is optimized, and nothing is installed outside the target directory.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::context::Context;
use crate::process::{self, CARGO_LIMIT};
use crate::steps::package;

const RUN_LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn check(context: &Context) -> Result<()> {
    // Cargo clones the last commit.
    let mut from_git = context.cargo(&["install", "--locked", "--git"]);
    from_git.arg(format!("file://{}", context.root().display())).arg("coracle");
    install_and_try(context, from_git, "from-git")?;
    // Below the repository, Cargo would take the packages for members of its workspace.
    let unpacked = env::temp_dir().join(format!("coracle-packages-{}", std::process::id()));
    fs::create_dir(&unpacked).with_context(|| format!("cannot create {}", unpacked.display()))?;
    let result = from_packages(context, &unpacked)
        .and_then(|install| install_and_try(context, install, "from-packages"));
    fs::remove_dir_all(&unpacked)?;
    result
}

/// The command that installs the package of `coracle`, with the other packages in the place of a
/// registry. It sees only the files that would be published.
fn from_packages(context: &Context, unpacked: &Path) -> Result<Command> {
    let packages = context.target().join("package");
    if packages.exists() {
        fs::remove_dir_all(&packages).context("cannot remove the packages of an earlier run")?;
    }
    package(context)?;
    let version = concat!("-", env!("CARGO_PKG_VERSION"));
    let mut install = context.cargo(&["install", "--locked"]);
    for entry in fs::read_dir(&packages)? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        let Some(stem) = file.strip_suffix(".crate") else { continue };
        let mut tar = context.command("tar");
        process::run(tar.arg("-xf").arg(packages.join(&file)).arg("-C").arg(unpacked), RUN_LIMIT)?;
        let folder = unpacked.join(stem);
        match stem.trim_end_matches(version) {
            "coracle" => install.arg("--path").arg(folder),
            name => install.arg(format!("--config=patch.crates-io.{name}.path={folder:?}")),
        };
    }
    Ok(install)
}

fn install_and_try(context: &Context, mut install: Command, name: &str) -> Result<()> {
    let root = context.target().join(name);
    install.args(["--debug", "--force", "--root"]).arg(&root);
    process::run(install.arg("--target-dir").arg(context.target()), CARGO_LIMIT)?;
    for args in [&["--version"][..], &["load", "--version"]] {
        let mut coracle = context.command(root.join("bin/coracle"));
        process::run(coracle.args(args), RUN_LIMIT)?;
    }
    Ok(())
}
