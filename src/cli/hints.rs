//! Hints for commands that a node has refused: misspelt names, missing quotes, usage.

use coracle_dial::error_kind::ErrorKind;
use coracle_engine::command::{CommandId, Spec, lookup};

/// Advice for the error reply to `words`. `names` are the commands that the prompt knows.
pub(super) fn hint(error: &str, words: &[Vec<u8>], names: &[String]) -> Option<String> {
    let kind = ErrorKind::of(error);
    if kind == ErrorKind::UnknownCommand {
        return Some(unknown(&words[0], names));
    }
    if matches!(kind, ErrorKind::ClusterDown | ErrorKind::NoCluster) {
        let advice = "the key's shard has no leader, usually because no majority of its nodes is \
                      up; `coracle ctl status` shows which are down";
        return Some(advice.to_owned());
    }
    if let Some(advice) = coracle_dial::advice(error) {
        return Some(advice.to_owned());
    }
    let spec = lookup(&words[0])?;
    let is_malformed =
        kind == ErrorKind::Syntax || kind == ErrorKind::WrongArity { command: Some(spec.name) };
    is_malformed.then(|| match quoted(spec, words) {
        Some(line) => format!("put quotes around text with spaces: `{line}`"),
        None => format!("write `{}`", usage(spec)),
    })
}

/// Advice for an unknown command.
pub(super) fn unknown(name: &[u8], names: &[String]) -> String {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    match closest(&name, names) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "`help` lists the commands".to_owned(),
    }
}

/// A command with its arguments, as the Redis documentation writes them.
pub(super) fn usage(spec: &Spec) -> String {
    format!("{} {}", spec.name.to_ascii_uppercase(), spec.syntax).trim_end().to_owned()
}

/// The name with the fewest typing errors, or else one that `typed` begins with.
fn closest<'a>(typed: &str, names: &'a [String]) -> Option<&'a str> {
    // It is two letters from `delex`, but that is not what anybody means.
    if typed == "delete" {
        return Some("del");
    }
    // The first one wins a tie, and `hlep` is as close to `hlen`.
    let names = ["exit", "help"].into_iter().chain(names.iter().map(String::as_str));
    let errors_max = if typed.len() < 6 { 1 } else { 2 };
    // The length is compared first because the distance takes time by the square of it.
    let near = names.clone().filter(|name| name.len().abs_diff(typed.len()) <= errors_max);
    let near = near.map(|name| (strsim::osa_distance(typed, name), name));
    let best = near.filter(|&(errors, _)| errors <= errors_max).min_by_key(|&(errors, _)| errors);
    let begun = || names.filter(|name| typed.starts_with(name)).max_by_key(|name| name.len());
    best.map(|(_, name)| name).or_else(begun)
}

/// The command with its surplus words in one pair of quotes, if that is likely what was meant.
fn quoted(spec: &Spec, words: &[Vec<u8>]) -> Option<String> {
    let last = match spec.id {
        CommandId::Set | CommandId::Put => 2,
        _ if spec.syntax.ends_with("value") || ["key", "message"].contains(&spec.syntax) => {
            usize::try_from(spec.arity - 1).ok()?
        }
        _ => return None,
    };
    let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    let surplus = words.get(last + 1)?.to_ascii_uppercase();
    let is_option = spec.syntax.split([' ', '[', ']', '|']).any(|option| option == surplus);
    let as_typed = |word: &str| {
        let is_plain = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic());
        if is_plain { word.to_owned() } else { format!("{word:?}") }
    };
    let before: Vec<_> = words[..last].iter().map(|word| as_typed(word)).collect();
    (!is_option).then(|| format!("{} {:?}", before.join(" "), words[last..].join(" ")))
}

#[cfg(test)]
mod tests {
    use coracle_engine::command::SPECS;

    use super::*;
    use crate::cli::words;

    #[test]
    fn mistakes_get_advice() {
        let names: Vec<_> = SPECS.iter().map(|spec| spec.name.to_owned()).collect();
        let (unknown, syntax) = ("ERR unknown command 'x'", "ERR syntax error");
        let arity = |name| format!("ERR wrong number of arguments for '{name}' command");
        let cases: &[(&str, &str, Option<&str>)] = &[
            ("gte k", unknown, Some("did you mean `get`?")),
            ("HLEP", unknown, Some("did you mean `help`?")),
            ("delete k", unknown, Some("did you mean `del`?")),
            ("frobnicate", unknown, Some("`help` lists")),
            ("set k two words", syntax, Some("`set k \"two words\"`")),
            ("set 'a b' c d", syntax, Some("`set \"a b\" \"c d\"`")),
            ("set k v ex", syntax, Some("write `SET key value [")),
            ("append k a b c", &arity("append"), Some("`append k \"a b c\"`")),
            ("get my key", &arity("get"), Some("`get \"my key\"`")),
            ("get", &arity("get"), Some("write `GET key`")),
            ("incrby k 1 2", &arity("incrby"), Some("write `INCRBY key")),
            ("get k", "CLUSTERDOWN Hash slot not served", Some("majority")),
            ("incr k", "ERR value is not an integer or out of range", None),
        ];
        for &(typed, error, want) in cases {
            let got = hint(error, &words::split(typed.as_bytes()).expect(typed), &names);
            assert_eq!(got.is_some(), want.is_some(), "{typed}: {got:?}");
            assert!(got.iter().zip(want).all(|(got, want)| got.contains(want)), "{typed}: {got:?}");
        }
    }
}
