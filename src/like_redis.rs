//! Command lines that people know from `redis-server` and its image.

use std::ffi::OsString;

use coracle_setup::fatal::Fatal;

/// Flags of `redis-server` that a node lacks, and what to do instead.
const FLAGS: [(&[&str], &str); 5] = [
    (&["--appendonly", "--appendfsync", "--save"], "leave it out: every write is durable"),
    (&["--maxmemory-policy"], "leave it out: no key is ever evicted"),
    (&["--dir"], "write --data-dir"),
    (&["--loglevel"], "write --log"),
    (&["--protected-mode"], "set a password, or write --allow-insecure"),
];

/// Puts `node` before flags without a command. Returns whether it has.
///
/// # Errors
/// The line is one for Redis.
pub(crate) fn imply_node(words: &mut Vec<OsString>) -> Result<bool, Fatal> {
    let first = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let fix = match first {
        "redis-server" | "valkey-server" => {
            "write `node` or nothing in its place, and leave out --appendonly and --save: every \
             write is durable; `coracle node --help` lists the flags"
        }
        "redis-cli" | "valkey-cli" => "write `cli` in its place",
        _ => "",
    };
    if !fix.is_empty() {
        return Err(Fatal::usage(format!("there is no command {first}"), "this is Coracle", fix));
    }
    let is_implied = first.starts_with("--") && !["--help", "--version"].contains(&first);
    for word in words.iter().filter(|_| is_implied || first == "node").filter_map(|it| it.to_str())
    {
        if let Some((_, fix)) = FLAGS.iter().find(|(flags, _)| flags.contains(&word)) {
            return Err(Fatal::usage(
                format!("there is no flag {word}"),
                "it is one of Redis",
                *fix,
            ));
        }
    }
    if is_implied {
        words.insert(1, "node".into());
    }
    Ok(is_implied)
}
