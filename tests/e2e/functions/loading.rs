//! Libraries stay loaded, within a limit of their memory.

use coracle_engine::Reply;

use super::{call, check, start};
use crate::common::{Options, wait_until};

/// A library with one function of the same name.
fn with_top_level(name: &str, top: &str, body: &str) -> String {
    format!(
        "#!lua name={name}\n{top} redis.register_function('{name}', function(_, args) {body} end)"
    )
}

/// A core cannot run such top levels in its time, so it runs a call only with the library loaded.
#[test]
fn cores_run_twelve_large_libraries_in_turn() {
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let rows: String = (0..20_000).map(|row| format!("{{{row},'c{}'}},", row % 200)).collect();
    let names: Vec<_> = (0..12).map(|number| format!("zip{number}")).collect();
    for name in &names {
        let body = "rows[8][1] = args[1] + 0 return rows[8][2]";
        let source = with_top_level(name, &format!("local rows = {{{rows}}}"), body);
        assert!(source.len() > 256 << 10);
        wait_until("it loads in time", || {
            call(&mut client, &["FUNCTION", "LOAD", &source]) == format!("${name}")
        });
    }
    wait_until("the core runs a call of each library", || {
        let before = client.info::<u64>("coracle_scripts_on_core");
        names.iter().for_each(|name| check(&mut client, &[(&format!("FCALL {name} 0 7"), "$c7")]));
        client.info::<u64>("coracle_scripts_on_core") == before + 12
    });
    let refusal = "-ERR the function has changed a variable";
    check(&mut client, &[("FCALL zip0 0 1", refusal), ("FCALL zip0 0 7", "$c7")]);
}

#[test]
fn a_library_that_could_not_stay_loaded_is_refused() {
    let cluster = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    let source = |name| with_top_level(name, "local text = ('x'):rep(45 * 2^20)", "return #text");
    let mut load = |name| {
        let mut reply = String::new();
        wait_until("it loads in time", || {
            reply = call(&mut client, &["FUNCTION", "LOAD", "REPLACE", &source(name)]);
            !reply.ends_with("FUNCTION LOAD timeout")
        });
        reply
    };
    assert_eq!([load("a"), load("b"), load("a")], ["$a", "$b", "$a"]);
    let refusal = load("c");
    assert!(
        refusal.starts_with("-ERR all libraries together may keep 134217728 bytes"),
        "{refusal}"
    );
    assert_eq!(cluster.nodes[0].client().run("FUNCTION DELETE b"), Reply::OK);
    assert_eq!(load("c"), "$c");
    check(&mut client, &[("FCALL c 0", ":47185920"), ("FCALL b 0", "-ERR Function not found")]);
}
