//! The clients of all nodes, and the users.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coracle_engine::Reply;
use serde_json::{Value, json};

use super::http::{Query, Refusal};
use super::keys::{Inspector, cut};

/// Clients that are shown: those with the most commands.
const SHOWN_COUNT: usize = 200;
/// The fields of `CLIENT LIST` that the page uses.
const FIELDS: &str = "addr laddr name user db flags cmd age idle tot-cmds tot-mem lib-name lib-ver";

/// The clients whose lines contain `match`, and all users. A visitor who lacks the right to one of
/// the two gets the reason in its place.
pub(super) fn read(inspector: &mut Inspector, query: &Query) -> Result<Value, Refusal> {
    let list = inspector.call(&[b"CLIENT", b"LIST"]).map(|reply| text(&reply));
    let mut lines: Vec<_> = list.as_deref().unwrap_or_default().lines().collect();
    let mut by_user = BTreeMap::<_, usize>::new();
    lines.iter().for_each(|line| *by_user.entry(field(line, "user")).or_default() += 1);
    lines.retain(|line| line.contains(query.text("match")));
    lines.sort_by_cached_key(|line| Reverse(field(line, "tot-cmds").parse::<u64>().ok()));
    let client = |line: &&str| {
        let fields = FIELDS.split(' ').map(|name| (name, cut(field(line, name).as_bytes(), false)));
        fields.collect::<BTreeMap<_, _>>()
    };
    let users = inspector.call(&[b"ACL", b"LIST"]);
    let rules = if let Ok(Reply::Array(rules)) = &users { &rules[..] } else { &[] };
    let by_user = list.is_ok().then_some(&by_user);
    Ok(json!({
        "clients": Vec::from_iter(lines.iter().take(SHOWN_COUNT).map(client)),
        "client_count": lines.len(),
        "clients_error": list.as_ref().err().map(|refusal| &refusal.text),
        "users": Vec::from_iter(rules.iter().map(|line| user(&text(line), by_user))),
        "users_error": users.as_ref().err().map(|refusal| &refusal.text),
    }))
}

/// A line of `ACL LIST`. The hashes of passwords do not leave the node.
fn user(line: &str, clients: Option<&BTreeMap<&str, usize>>) -> Value {
    let mut words = line.split(' ').skip(1);
    let name = words.next().unwrap_or_default();
    let (hashes, mut rules): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('#'));
    let (is_on, is_open) = (rules.contains(&"on"), rules.contains(&"nopass"));
    rules.retain(|&rule| !matches!(rule, "on" | "off" | "nopass" | "sanitize-payload"));
    json!({
        "name": cut(name.as_bytes(), false),
        "is_on": is_on,
        "passwords": (!is_open).then_some(hashes.len()),
        "rules": cut(rules.join(" ").as_bytes(), false),
        "clients": clients.map(|counts| counts.get(name).copied().unwrap_or(0)),
    })
}

fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let value = |word: &'a str| word.strip_prefix(name)?.strip_prefix('=');
    line.split(' ').find_map(value).unwrap_or_default()
}

fn text(reply: &Reply) -> String {
    let Reply::Bulk(bytes) = reply else { return String::new() };
    String::from_utf8_lossy(bytes).into_owned()
}
