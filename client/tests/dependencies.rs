//! What a program compiles when it uses this crate.

use std::process::Command;

#[test]
fn no_part_of_the_server_is_compiled() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package", "coracle-client", "--edges", "no-dev"])
        .args(["--prefix", "none"])
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let found: Vec<_> = names.filter(|&name| name.contains("coracle") || name == "redis").collect();
    assert_eq!(found, ["coracle-client", "redis"]);
}
