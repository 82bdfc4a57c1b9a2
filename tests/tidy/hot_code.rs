//! Only `dist` is linked with `src/hot_code.ld`, and no test builds that profile.

use std::fs;
use std::process::Command;

use super::root;

/// The first and the last are listed, one of them with any hash.
const PROGRAM: &str = "
    void _ZN14coracle_engine4core4Core6handle17h0123456789abcdefE(void) {}
    int main(void) { return 0; }
    void luaV_execute(void) {}
";

#[test]
fn the_linker_puts_the_listed_functions_before_the_others() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("main.c"), PROGRAM).unwrap();
    let run = |command: &mut Command| {
        let output = command.current_dir(&folder).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let script = root().join("src/hot_code.ld");
    run(Command::new("cc").args(["-ffunction-sections", "main.c", "-T"]).arg(script));
    let symbols = run(Command::new("nm").args(["--numeric-sort", "a.out"]));
    let place = |name| symbols.find(name).expect(name);
    assert!(place("6handle17h").max(place(" luaV_execute")) < place(" _start\n"), "{symbols}");
    assert!(place(" _start\n") < place(" main\n"), "{symbols}");
}
