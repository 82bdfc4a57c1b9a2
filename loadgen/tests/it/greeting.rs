//! Before the load: who answers, and who wants a password.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command as Process, Output};

use crate::common::{Answer, Server, Store, slots};

const PASSWORD: &str = "canary-7f3a";

/// A cluster of one endpoint that wants the password.
fn guarded() -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound");
    let store = Store::default();
    Server::guarded(listener, Some(PASSWORD), move |_, args| match args[0] {
        b"CLUSTER" => slots(&[(0, 16383, addr)]).into(),
        _ => store.answer(args),
    })
}

fn loadgen(endpoints: &str, args: &[&str], environment: &[(&str, &str)]) -> Output {
    Process::new(env!("CARGO_BIN_EXE_loadgen"))
        .args(["--endpoints", endpoints, "--seconds", "0.1", "--warmup", "0", "--fail-on-error"])
        .args(args)
        .envs(environment.iter().copied())
        .output()
        .expect("started")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Those of the load, those that ask for the layout, and those that check; from both places.
#[test]
fn a_password_opens_every_connection_and_shows_nowhere() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let [file, acked, json] = ["password", "acked", "json"].map(|name| dir.path().join(name));
    std::fs::write(&file, format!("{PASSWORD}\n")).expect("written");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).expect("chmod");
    let server = guarded();
    let endpoint = server.addr.to_string();
    let by_file: (&[&str], &[(&str, &str)]) = (&["--requirepass-file", text(&file)], &[]);
    let by_text: (&[&str], &[(&str, &str)]) =
        (&["--cluster"], &[("CORACLE_REQUIREPASS", PASSWORD)]);
    for (args, environment) in [by_file, by_text] {
        for more in [["--verify-acked", text(&acked)], ["--check-acked", text(&acked)]] {
            let args = [args, &more, &["--json", text(&json)]].concat();
            let output = loadgen(&endpoint, &args, environment);
            assert_eq!(output.status.code(), Some(0), "{args:?}: {output:?}");
            let report = std::fs::read_to_string(&json).expect("a report");
            assert!(!report.contains(PASSWORD), "{report}");
        }
    }
}

/// One line says what to do, before anything is sent.
#[test]
fn a_missing_or_wrong_password_is_one_error() {
    let server = guarded();
    let endpoint = server.addr.to_string();
    for (environment, want) in
        [(&[][..], "NOAUTH"), (&[("CORACLE_REQUIREPASS", "canary-wrong")][..], "WRONGPASS")]
    {
        let output = loadgen(&endpoint, &[], environment);
        let shown = String::from_utf8_lossy(&output.stderr);
        assert_eq!((output.status.code(), shown.lines().count()), (Some(2), 1), "{shown}");
        for part in [&endpoint, want, "--requirepass-file", "CORACLE_REQUIREPASS"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(!shown.contains("canary") && output.stdout.is_empty(), "{output:?}");
    }
}

/// As for nodes and `coracle cli`.
#[test]
fn a_password_file_that_others_may_read_is_refused() {
    let file = tempfile::NamedTempFile::new().expect("temporary file");
    std::fs::set_permissions(file.path(), PermissionsExt::from_mode(0o644)).expect("chmod");
    let output = loadgen("127.0.0.1:1", &["--requirepass-file", text(file.path())], &[]);
    let shown = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{shown}");
    assert!(shown.contains("chmod 600"), "{shown}");
}

/// One line names the endpoint that nobody listens at, and the others do the work.
#[test]
fn a_dead_endpoint_is_named_and_left_out() {
    let store = Store::default();
    let server = Server::start(move |_, args| store.answer(args));
    let mut dead = Server::start(|_, _| Answer::HangUp);
    dead.kill();
    let output = loadgen(&format!("{},{}", dead.addr, server.addr), &["--quiet"], &[]);
    let shown = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), shown.lines().count()), (Some(0), 1), "{shown}");
    assert!(shown.starts_with(&format!("warning: going on without {}: ", dead.addr)), "{shown}");
}
