//! The image's own command, user, folders, variables and health check, as the Dockerfile has them.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{between, can, check, command, read, scratch};
use crate::common::process::Process;
use crate::common::{CORACLE, confine, wait_until};

const NAMESPACES: &str = "unshare --mount --net --uts --pid --fork --kill-child";
/// Makes `root` a read-only root with the libraries of this machine, and enters it.
const RUNTIME: &str = r#"
    mount -t tmpfs -o mode=755 tmpfs root
    for it in bin etc lib lib64 sbin usr dev; do
        [ ! -e /$it ] || { mkdir root/$it; mount --rbind /$it root/$it; }
    done
    mkdir root/proc root/tmp root/app "root$TARGET"
    touch root/app/coracle
    mount --bind "$PROGRAM" root/app/coracle
    mount --bind volume "root$TARGET"
    mount -t proc proc root/proc
    mount -t tmpfs tmpfs root/dev/shm
    mount -o remount,ro root
    ip link set lo up
    hostname "$NAME"
    ulimit -l 64
    exec ./confine chroot root "$@"
"#;

/// The image, and one volume.
struct Image {
    dir: tempfile::TempDir,
    /// The last stage of the Dockerfile.
    stage: String,
    user: String,
}

impl Image {
    fn new() -> Self {
        let stage = read("Dockerfile").rsplit("\nFROM ").next().expect("a stage").to_owned();
        let image =
            Self { dir: scratch(), user: between(&stage, "\nUSER ", "\n").to_owned(), stage };
        confine::without_io_uring(confine::REFUSE, image.dir.path());
        fs::create_dir(image.path("root")).expect("create a folder");
        image.new_volume(10001, between(&image.stage, " -m ", " "));
        image
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn new_volume(&self, owner: u32, mode: &str) {
        let (volume, mode) = (self.path("volume"), u32::from_str_radix(mode, 8).expect("a mode"));
        let _ = fs::remove_dir_all(&volume);
        fs::create_dir(&volume).expect("create a folder");
        chown(&volume, Some(owner), Some(owner)).expect("root may");
        fs::set_permissions(volume, fs::Permissions::from_mode(mode)).expect("chmod");
    }

    /// The JSON list behind `start`, as a line.
    fn words(&self, start: &str) -> String {
        let list: Vec<String> =
            serde_json::from_str(between(&self.stage, start, "\n")).expect(start);
        list.join(" ")
    }

    /// Adds the words that run `line` with the user, folder and variables of the image.
    fn inside(&self, mut command: Command, line: &str) -> Command {
        let (user, group) = self.user.split_once(':').expect("a user and a group");
        command.args(["setpriv", "--reuid", user, "--regid", group, "--clear-groups"]);
        command.args([
            "--pdeathsig",
            "KILL",
            "env",
            "-C",
            between(&self.stage, "\nWORKDIR ", "\n"),
        ]);
        command.args(self.stage.lines().filter_map(|line| line.strip_prefix("ENV ")));
        command.arg("PATH=/app").args(line.split_whitespace());
        command
    }

    /// `docker run --read-only --hostname NAME -e VARIABLES IMAGE ARGS`.
    fn run(&self, name: &str, variables: &str, args: &str) -> Command {
        let mut runtime = command(NAMESPACES);
        runtime.args(["sh", "-ec", RUNTIME, "-"]).current_dir(self.dir.path());
        let target = between(&self.stage, "\nVOLUME ", "\n");
        runtime.envs([("PROGRAM", CORACLE), ("NAME", name), ("TARGET", target)]);
        let args = if args.is_empty() { self.words("\nCMD ") } else { args.to_owned() };
        self.inside(runtime, &format!("{variables} {} {args}", self.words("\nENTRYPOINT ")))
    }

    fn exec(&self, container: &Process, line: &str) -> Command {
        self.inside(command(&format!("nsenter --all --root --target {}", container.child())), line)
    }

    /// Returns when the container is healthy.
    fn start(&self, name: &str, variables: &str, args: &str) -> Process {
        let mut container = Process::start(&mut self.run(name, variables, args), &self.path(name));
        wait_until("it is healthy", || {
            container.assert_running();
            let check = || self.exec(&container, &self.words(" CMD ")).output().expect("run");
            container.output().contains("starting") && check().status.success()
        });
        container
    }
}

#[test]
fn the_image_serves_with_one_line_and_keeps_its_data() {
    const PASSWORD: &str = "CORACLE_REQUIREPASS=secret";
    if !can("the_image_serves_with_one_line", &format!("{NAMESPACES} ip link set lo up")) {
        return;
    }
    let mut image = Image::new();
    for (variables, args, part) in [
        ("", "", "CORACLE_ALLOW_INSECURE=true"),
        ("CORACLE_REQUIREPASS=", "", "CORACLE_REQUIREPASS is empty"),
        (PASSWORD, "redis-server --appendonly yes", "write `node` or nothing"),
        (PASSWORD, "--appendonly yes", "every write is durable"),
    ] {
        check(&mut image.run("refused", variables, args), 2, part);
    }
    // Not its `host`, as with a published port.
    let incr = "coracle cli -h 127.0.0.9 -a secret incr starts";
    let mut first = image.start("first", PASSWORD, "");
    check(&mut image.exec(&first, incr), 0, "1");
    check(&mut image.exec(&first, &format!("{PASSWORD} coracle ctl status")), 0, "epoll in place");
    let refusal = check(&mut image.run("twin", PASSWORD, ""), 5, "container first");
    assert!(!refusal.contains("process 1"), "{refusal}");
    assert!(first.terminate_child().success());
    let log = first.output();
    assert_eq!(
        [log.matches("new leader").count(), log.matches("to epoll").count()],
        [1, 1],
        "{log}"
    );
    for port in between(&image.stage, "\nEXPOSE ", "\n").split(' ') {
        assert!(between(&log, "listening", "\n").contains(port), "{port}: {log}");
    }
    assert!(bytes_in(&image.path("volume")) < 64 << 20);

    // The health check knows nothing of these flags.
    for line in ["cert ca", "cert node localhost --name node"] {
        check(&mut image.run("tool", "", line), 0, "");
    }
    let flags = "--requirepass secret --port 7000 --admin-port 0 --tls-clients required \
                 --tls-cert-file certs/node.crt --tls-key-file certs/node.key";
    let mut second = image.start("second", "", flags);
    let cli =
        |flags| image.exec(&second, &format!("coracle cli -p 7000 -a secret {flags} incr starts"));
    check(&mut cli("--cacertdir certs -h localhost"), 0, "2");
    check(&mut cli("--cacertdir certs -h 127.0.0.9"), 1, "certificate");
    check(&mut cli("--cacertdir certs --sni localhost -h 127.0.0.9"), 0, "3");
    assert!(second.terminate_child().success() && !second.output().contains("secret"));

    check(&mut image.run("demo", "", "demo --nodes 1 --groups 4"), 0, "coracle cli");

    image.new_volume(0, "755");
    check(&mut image.run("folder", PASSWORD, ""), 4, "chown -R 10001:10001 /data");
    image = Image { user: "1234:0".to_owned(), ..Image::new() };
    let other = image.start("other", "CORACLE_ALLOW_INSECURE=true", "");
    check(&mut image.exec(&other, "coracle cli incr starts"), 0, "1");
}

fn bytes_in(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| bytes_in(&it.expect("an entry").path())).sum(),
        Err(_) => path.metadata().expect("a file").len(),
    }
}

#[test]
fn the_build_has_the_supported_compiler_and_nothing_but_the_crates() {
    let (file, rules, context) = (read("Dockerfile"), read(".dockerignore"), scratch());
    assert_eq!(between(&file, "FROM rust:", "-"), env!("CARGO_PKG_RUST_VERSION"));
    assert_eq!(between(&file, "ARG PROFILE=", "\n"), "dist");
    assert_eq!(rules.lines().find(|line| !line.starts_with('#')), Some("*"));
    let mut copy = command("cp -R --parents");
    copy.args(rules.lines().filter_map(|line| line.strip_prefix('!'))).arg(context.path());
    check(copy.current_dir(env!("CARGO_MANIFEST_DIR")), 0, "");
    // `cargo xtask soak dist` runs this script for the packages.
    let (script, notices) =
        between(&file, "\nRUN deploy/", " &&").split_once(' ').expect("a folder");
    assert!(file.contains(&format!("COPY --from=build {notices}/ /usr/share/doc/coracle/")));
    for needed in [&format!("deploy/{script}"), "deploy/notices/about.toml", "LICENSE", "build.rs"]
    {
        assert!(context.path().join(needed).is_file(), "{needed}");
    }
    let mut cargo = Command::new(env!("CARGO"));
    // Unlike `metadata`, this fails as a build does if the file of a target is missing.
    let tree = ["tree", "--offline", "--locked", "--package=coracle", "--edges=normal"];
    check(cargo.args(tree).current_dir(&context), 0, "coracle-ring");
}
