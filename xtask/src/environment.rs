//! Tools that tests use. What cannot be had on this machine is skipped, loudly.
//!
//! As root, Debian packages are installed. Python and Node packages go below the target
//! directory, pinned by `tests/clients/requirements.txt` and `tests/clients/package-lock.json`.
//! So do programs from conda-forge, if `micromamba` is there.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, Result};
use procfs::{CpuInfo, Current as _, Meminfo};
use rustix::process::{Resource, geteuid, getrlimit};

use crate::context::{Context, read};
use crate::output::say;
use crate::process::{self, CARGO_LIMIT};
use crate::report::{Outcome, Tally};

/// Longest that fetching and installing one set of packages may take.
const INSTALL_LIMIT: Duration = Duration::from_secs(10 * 60);

/// File that says for which list of packages a directory was filled.
const STAMP: &str = "installed.txt";

/// Programs that Debian lacks or has in another version: a prefix, and the package with the
/// versions that tests accept. Each has a prefix of its own, because Valkey's and Redis's files
/// collide. `tests/e2e/common/conda.rs` finds them.
const CONDA_PROGRAMS: [(&str, &str); 5] = [
    ("rclone", "rclone>=1.70,<2"),
    ("valkey-server", "valkey-server>=9.1,<9.2"),
    ("redis-server", "redis-server>=8.8,<8.9"),
    ("redis-6", "redis-server>=6.2,<7"),
    ("redis-7.4.0", "redis-server=7.4.0"),
];

/// The same for the test of the Helm chart, which runs in the soak.
const KUBERNETES_PROGRAMS: [(&str, &str); 4] = [
    ("helm", "kubernetes-helm>=4.2,<5"),
    ("kubectl", "kubernetes-client>=1.34,<1.35"),
    ("kube-apiserver", "kubernetes-server>=1.34,<1.35"),
    ("etcd", "etcd>=3.4,<4"),
];

/// The Python of the client tests, if it was set up.
pub(crate) fn python(context: &Context) -> PathBuf {
    context.target().join("venv/bin/python")
}

/// Whether that Python has everything it was to have.
pub(crate) fn python_is_ready(context: &Context) -> bool {
    context.target().join("venv").join(STAMP).is_file()
}

/// The Node modules of the client tests, if they were set up.
pub(crate) fn node_modules(context: &Context) -> PathBuf {
    context.target().join("node-clients/node_modules")
}

/// Whether all those modules were installed.
pub(crate) fn node_is_ready(context: &Context) -> bool {
    context.target().join("node-clients").join(STAMP).is_file()
}

/// The folder of the programs in a prefix from conda-forge, if that was set up.
pub(crate) fn conda_bin(context: &Context, name: &str) -> PathBuf {
    context.target().join("conda").join(name).join("bin")
}

/// The browser that `CHROMIUM` names, or the first one on the `PATH`.
pub(crate) fn chromium() -> Option<PathBuf> {
    let search = env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let mut all = env::split_paths(&search).flat_map(|dir| names.map(|name| dir.join(name)));
    env::var_os("CHROMIUM").map(PathBuf::from).or_else(|| all.find(|path| path.is_file()))
}

/// Says what this machine is, and sets up what is missing.
pub(crate) fn prepare(context: &Context) -> Result<Outcome> {
    describe(context);
    let mut outcome = Outcome::passed();
    let mut part = |what: &str, result: Result<()>| match result {
        Ok(()) => outcome.tally += Tally::PASSED,
        Err(error) => outcome.skip(what, &format!("{error:#}")),
    };
    part("redis-cli and redis-benchmark", redis_tools(context));
    part("redis-server", redis_server(context));
    part("promtool", promtool(context));
    part("HAProxy", haproxy(context));
    part("iproute2", program(context, "ip", "iproute2"));
    part("Sidekiq", program(context, "sidekiq", "ruby-sidekiq"));
    part("RuboCop", program(context, "rubocop", "rubocop"));
    part("shellcheck", program(context, "shellcheck", "shellcheck"));
    part("Chromium", browser(context));
    part("Python packages", python_packages(context));
    part("Node packages", node_packages(context));
    if context.soak_seed().is_some() {
        part("valgrind", program(context, "valgrind", "valgrind"));
    }
    let kubernetes = KUBERNETES_PROGRAMS.iter().filter(|_| context.soak_seed().is_some());
    for (name, package) in CONDA_PROGRAMS.iter().chain(kubernetes) {
        part(&format!("{name} from conda-forge"), conda_program(context, name, package));
    }
    Ok(outcome)
}

fn describe(context: &Context) {
    let system = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let system = system.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    let model = CpuInfo::current().ok().and_then(|it| it.model_name(0).map(str::to_owned));
    let memlock = getrlimit(Resource::Memlock).current.map(|bytes| format!("{bytes} bytes"));
    say(format_args!("system    {}", system.unwrap_or("?").trim_matches('"')));
    say(format_args!("kernel    {}", rustix::system::uname().release().to_string_lossy()));
    say(format_args!("CPUs      {cpus}, {}", model.as_deref().unwrap_or("?")));
    say(format_args!("memory    {} MiB", Meminfo::current().map_or(0, |it| it.mem_total >> 20)));
    say(format_args!("memlock   {}", memlock.as_deref().unwrap_or("unlimited")));
    say(format_args!("target    {}", context.target().display()));
}

/// Installs Debian packages.
fn install(context: &Context, packages: &[&str]) -> Result<()> {
    let names = packages.join(" ");
    anyhow::ensure!(process::exists("apt-get"), "missing, and this is not Debian: install {names}");
    anyhow::ensure!(
        geteuid().is_root(),
        "missing, and only root may run `apt-get install {names}`"
    );
    static IS_UPDATED: AtomicBool = AtomicBool::new(false);
    if !IS_UPDATED.load(Ordering::Relaxed) {
        process::run(context.command("apt-get").args(["update", "-qq"]), INSTALL_LIMIT)?;
        IS_UPDATED.store(true, Ordering::Relaxed);
    }
    let mut command = context.command("apt-get");
    command.env("DEBIAN_FRONTEND", "noninteractive");
    command.args(["install", "-qq", "-y", "--no-install-recommends"]).args(packages);
    process::run(&mut command, INSTALL_LIMIT)
}

fn redis_tools(context: &Context) -> Result<()> {
    if process::exists("redis-cli") && process::exists("redis-benchmark") {
        return Ok(());
    }
    install(context, &["redis-tools"])
}

/// For `tests/e2e/like_redis`, which starts its own.
fn redis_server(context: &Context) -> Result<()> {
    if process::exists("redis-server") {
        return Ok(());
    }
    install_without_service(context, "redis-server")
}

/// For the tests of `deploy/alerts.yml`.
fn promtool(context: &Context) -> Result<()> {
    if process::exists("promtool") {
        return Ok(());
    }
    install_without_service(context, "prometheus")
}

/// For the tests of `deploy/haproxy.cfg`.
fn haproxy(context: &Context) -> Result<()> {
    if process::exists("haproxy") {
        return Ok(());
    }
    install_without_service(context, "haproxy")
}

/// Installs the package of a missing program. The Debian release fixes its version.
pub(crate) fn program(context: &Context, name: &str, package: &str) -> Result<()> {
    if process::exists(name) {
        return Ok(());
    }
    install(context, &[package])
}

/// For the tests of the web console.
fn browser(context: &Context) -> Result<()> {
    if chromium().is_some() {
        return Ok(());
    }
    install(context, &["chromium", "fonts-dejavu-core"])
}

/// Installs a package that would start a service of its name, which is masked first.
fn install_without_service(context: &Context, package: &str) -> Result<()> {
    if geteuid().is_root() && process::exists("apt-get") && process::exists("systemctl") {
        let mut mask = context.command("systemctl");
        process::run(mask.args(["mask", &format!("{package}.service")]), INSTALL_LIMIT)?;
    }
    install(context, &[package])
}

fn python_packages(context: &Context) -> Result<()> {
    let wanted = context.root().join("tests/clients/requirements.txt");
    let venv = context.target().join("venv");
    once(&venv, &[&wanted], || {
        if !process::exists("python3") {
            install(context, &["python3", "python3-venv"])?;
        }
        let make = || {
            let mut command = context.command("python3");
            process::run(command.args(["-m", "venv", "--clear"]).arg(&venv), INSTALL_LIMIT)
        };
        // Debian's python3 comes without the means to make one.
        if make().is_err() {
            install(context, &["python3-venv"])?;
            make()?;
        }
        let mut command = context.command(python(context));
        command.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        process::run(command.arg("--requirement").arg(&wanted), INSTALL_LIMIT)
    })
}

fn node_packages(context: &Context) -> Result<()> {
    anyhow::ensure!(
        process::exists("node") && process::exists("npm"),
        "no Node.js here (20 or newer, with npm)"
    );
    let from = context.root().join("tests/clients");
    let (list, lock) = (from.join("package.json"), from.join("package-lock.json"));
    let dir = context.target().join("node-clients");
    once(&dir, &[&list, &lock], || {
        fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        for file in [&list, &lock] {
            let name = file.file_name().expect("joined above");
            fs::copy(file, dir.join(name))
                .with_context(|| format!("cannot copy {}", file.display()))?;
        }
        let mut command = context.command("npm");
        command.current_dir(&dir).args(["ci", "--silent", "--no-audit", "--no-fund"]);
        process::run(command.arg("--ignore-scripts"), INSTALL_LIMIT)
    })
}

/// Installs a package from conda-forge into the prefix `name`.
pub(crate) fn conda_program(context: &Context, name: &str, package: &str) -> Result<()> {
    let prefix = context.target().join("conda").join(name);
    once_for(&prefix, package, || {
        anyhow::ensure!(process::exists("micromamba"), "no micromamba here");
        // Micromamba refuses a directory that an interrupted run has left.
        let _ = fs::remove_dir_all(&prefix);
        let mut command = context.command("micromamba");
        command.args(["create", "--quiet", "--yes", "--override-channels"]);
        command.args(["--channel", "conda-forge", "--prefix"]).arg(&prefix).arg(package);
        process::run(&mut command, INSTALL_LIMIT)
    })
}

/// Builds a program from crates.io, and returns its path. It is not optimized, because that would
/// take longer than all its runs.
pub(crate) fn cargo_program(context: &Context, name: &str, version: &str) -> Result<PathBuf> {
    let (root, package) = (context.target().join("tools").join(name), format!("{name}@{version}"));
    once_for(&root, &package, || {
        let build = root.join("build");
        let mut cargo = context.cheap_cargo(context.root(), &build);
        cargo.args(["install", "--locked", "--debug", "--root"]).arg(&root).arg(&package);
        // The package's own profile may have other settings for its dependencies.
        for setting in ["opt-level=0", "debug-assertions=false"] {
            cargo.arg(format!("--config=profile.dev.package.'*'.{setting}"));
        }
        process::run(&mut cargo, CARGO_LIMIT)?;
        // There is no such folder if the program was installed already.
        let _ = fs::remove_dir_all(&build);
        Ok(())
    })?;
    Ok(root.join("bin").join(name))
}

/// Does `work`, which fills `dir`, unless it was done before for the same content of `inputs`.
fn once(dir: &Path, inputs: &[&Path], work: impl FnOnce() -> Result<()>) -> Result<()> {
    let wanted = inputs.iter().map(|path| read(path)).collect::<Result<Vec<_>>>()?.concat();
    once_for(dir, &wanted, work)
}

/// The same for a description of what is `wanted`.
pub(crate) fn once_for(dir: &Path, wanted: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let stamp = dir.join(STAMP);
    if fs::read_to_string(&stamp).is_ok_and(|done| done == wanted) {
        return Ok(());
    }
    // A stamp of older inputs would say that `dir` is ready even if the work fails.
    let _ = fs::remove_file(&stamp);
    work()?;
    fs::write(&stamp, wanted).with_context(|| format!("cannot write {}", stamp.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn once_repeats_work_only_after_failure_or_change() {
        let dir = env::temp_dir().join(format!("xtask-once-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let input = dir.join("input");
        let mut done = 0;
        let mut step = |content: &str, fails: bool| {
            fs::write(&input, content).unwrap();
            let result = once(&dir, &[&input], || {
                done += 1;
                anyhow::ensure!(!fails, "planned");
                Ok(())
            });
            assert_eq!(dir.join(STAMP).is_file(), result.is_ok());
            (done, result.is_ok())
        };
        assert_eq!(step("a", true), (1, false));
        assert_eq!(step("a", false), (2, true));
        assert_eq!(step("a", false), (2, true));
        assert_eq!(step("b", false), (3, true));
        assert_eq!(step("c", true), (4, false));
        fs::remove_dir_all(&dir).unwrap();
    }
}
