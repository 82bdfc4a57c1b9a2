//! `cargo xtask dist`: an archive and a Debian package for this machine's architecture, with their
//! checksums. The archive has the layout of `/usr/local`, and debhelper makes the package from it.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result};

use crate::context::{Context, read};
use crate::output::say;
use crate::process::{self, CARGO_LIMIT};
use crate::report::Outcome;
use crate::{environment, releases};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const RUN_LIMIT: Duration = Duration::from_secs(600);
/// The status of `tests/package.sh` if it cannot run here.
const SKIPPED: i32 = 77;

/// Files of the repository, and their folders in the archive.
const FILES: [(&str, &str); 5] = [
    ("deploy/coracle.service", "lib/systemd/system"),
    ("deploy/coracle.toml", "share/doc/coracle"),
    ("README.md", "share/doc/coracle"),
    ("CHANGELOG.md", "share/doc/coracle"),
    ("LICENSE", "share/doc/coracle"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/coracle"),
    ("fish", "share/fish/vendor_completions.d/coracle.fish"),
    ("zsh", "share/zsh/site-functions/_coracle"),
];

pub(crate) fn make(context: &Context) -> Result<()> {
    // Before the long build.
    let tools =
        debhelper(context).inspect_err(|why| say(format_args!("only the archive: {why:#}")));
    let out = context.target().join("packages");
    pack(context, &build(context)?, VERSION, &out, tools.is_ok())?;
    say(format_args!("\nin {}:\n{}", out.display(), read(&out.join("SHA256SUMS"))?));
    tools.context("the archive is made, but no Debian package")
}

/// For the soak: packs the newest release and this version, and upgrades from one to the other.
pub(crate) fn check(context: &Context) -> Result<Outcome> {
    let release = releases::all(context)?.pop().context("releases.txt has no release")?;
    let obstacle = match debhelper(context) {
        Err(why) => Some(format!("{why:#}")),
        Ok(()) if !release.is_in_history(context) => Some(releases::NO_HISTORY.to_owned()),
        Ok(()) => {
            let [old, new] =
                ["old", "new"].map(|it| context.target().join("soak-packages").join(it));
            pack(context, &release.binary(context)?, &release.version, &old, true)?;
            pack(context, &build(context)?, VERSION, &new, true)?;
            let mut script = context.command("tests/package.sh");
            process::run_or_skip(script.args([old, new]), RUN_LIMIT, SKIPPED)?
        }
    };
    let mut outcome = Outcome::default();
    match obstacle {
        Some(why) => outcome.skip("the Debian package", &why),
        None => outcome.count(Ok(())),
    }
    Ok(outcome)
}

fn build(context: &Context) -> Result<PathBuf> {
    let build = ["build", "--locked", "--profile=dist", "--package=coracle", "--bin=coracle"];
    process::run(&mut context.cargo(&build), CARGO_LIMIT)?;
    Ok(context.target().join("dist/coracle"))
}

fn debhelper(context: &Context) -> Result<()> {
    environment::program(context, "dh", "debhelper").context("debhelper")
}

/// Replaces the folder `out` by one with the packages of `binary`.
fn pack(context: &Context, binary: &Path, version: &str, out: &Path, with_deb: bool) -> Result<()> {
    // There is none at the first run.
    let _ = fs::remove_dir_all(out);
    let name = format!("coracle-{version}-linux-{}", env::consts::ARCH);
    let (tree, mut files) = (out.join(&name), vec![format!("{name}.tar.gz")]);
    fill(context, binary, &tree)?;
    let mut tar = context.command("tar");
    // Root would otherwise unpack it with the owner and the umask of whoever has made it.
    tar.current_dir(out).args(["--owner=0", "--group=0", "--mode=go=rX", "--sort=name", "-czf"]);
    process::run(tar.args([&files[0], &name]), RUN_LIMIT)?;
    if with_deb {
        files.push(debian_package(context, &tree, version)?);
    }
    fs::remove_dir_all(&tree).with_context(|| format!("cannot remove {}", tree.display()))?;
    let sums = process::output(context.command("sha256sum").current_dir(out).args(files))?;
    write(&out.join("SHA256SUMS"), &(sums + "\n"))
}

fn fill(context: &Context, binary: &Path, tree: &Path) -> Result<()> {
    let install = |flag: &str, file: &Path, folder: &str| {
        let mut command = context.command("install");
        process::run(command.args([flag, "-Dt"]).arg(tree.join(folder)).arg(file), RUN_LIMIT)
    };
    install("--strip", binary, "bin")?;
    FILES.iter().try_for_each(|(file, folder)| install("--mode=644", Path::new(file), folder))?;
    let mut notices = context.command("deploy/notices/make.sh");
    process::run(notices.arg(tree.join("share/doc/coracle")), CARGO_LIMIT)?;
    for (shell, file) in COMPLETIONS {
        let script = process::output(context.command(binary).args(["completions", shell]))?;
        write(&tree.join(file), &(script + "\n"))?;
    }
    let mut man = context.command(binary);
    process::run(man.args(["man", "--dir"]).arg(tree.join("share/man/man1")), RUN_LIMIT)
}

/// Builds the package beside `tree`, and returns its name.
fn debian_package(context: &Context, tree: &Path, version: &str) -> Result<String> {
    process::run(context.command("cp").args(["-R", "deploy/debian"]).arg(tree), RUN_LIMIT)?;
    let variable = |name, default: &str| env::var(name).unwrap_or_else(|_| default.to_owned());
    let maintainer = format!(
        "{} <{}>",
        variable("DEBFULLNAME", "Local build"),
        variable("DEBEMAIL", "root@localhost")
    );
    let control = tree.join("debian/control");
    write(&control, &read(&control)?.replace("@MAINTAINER@", &maintainer))?;
    let date = process::output(context.command("date").arg("--rfc-email"))?;
    let entry = format!("coracle ({version}) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n");
    write(&tree.join("debian/changelog"), &format!("{entry}\n -- {maintainer}  {date}\n"))?;
    let mut make = context.command("make");
    make.current_dir(tree).env("DEB_RULES_REQUIRES_ROOT", "no");
    process::run(make.args(["--file=debian/rules", "binary"]), RUN_LIMIT)?;
    let architecture = process::output(context.command("dpkg").arg("--print-architecture"))?;
    Ok(format!("coracle_{version}_{architecture}.deb"))
}

fn write(path: &Path, text: &str) -> Result<()> {
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, text))
        .with_context(|| format!("cannot write {}", path.display()))
}
