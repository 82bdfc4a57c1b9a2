//! The borders between the modules of a crate: who imports whom.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{check, code, files, product_lines, read, root};

/// Folders of the crates whose modules are looked at.
const CRATES: &[&str] = &[
    "raft/src",
    "crates/control/src",
    "engine/src",
    "wal/src",
    "crates/driver/src",
    "net/src",
    "crates/text/src",
    "crates/rdb/src",
    "crates/dial/src",
    "crates/backup/src",
    "loadgen/src",
    "crates/ring/src",
    "replica/src",
    "crates/sim/src",
    "xtask/src",
    "crates/setup/src",
    "crates/server/src",
    "src",
];

/// The modules of the engine, lowest first: each imports only those before it.
const ENGINE: &[&str] = &[
    "planted", "sorted", "ids", "reply", "events", "command", "config", "values", "store",
    "execute", "snapshot", "backup", "api", "request", "group", "recovery", "core",
];

/// The floors of `engine/src/core`, lowest first. A module imports only those on lower floors.
const CORE: &[&[&str]] = &[
    &["groups", "delays", "peer_table", "outgoing", "pending_reads", "removed_jobs"],
    &["eager", "rounds", "reply_size", "lookahead", "memory_reports"],
    &["context"],
    &["control", "guards", "outages", "events"],
    &["space", "upgrade", "stalls"],
    &["leaders", "admission", "holds"],
    &["values", "reads", "proposal", "blocking"],
    &["repair"],
    &["coordinator", "maintenance"],
    &["requests"],
    &["cluster"],
    &["start", "drain", "tick", "stats", "status", "inspect"],
];

/// What is in the folder of the engine at most: files and folders.
const ENGINE_ENTRIES_MAX: usize = 20;

/// Files that may import each other in a circle: a type and its parts.
const CYCLE_FILES_MAX: usize = 3;

/// Fields of `Group`. New state belongs into the part whose invariant it shares.
const GROUP_FIELDS_MAX: usize = 19;

/// A module by its path in the crate: `group::turn`; the root is empty.
type Module = String;

/// The source of each module of a crate, without comments and unit tests.
fn modules(folder: &Path) -> BTreeMap<Module, String> {
    let mut found = BTreeMap::new();
    for path in files(folder, "rs") {
        let below = path.strip_prefix(folder).expect("listed below the folder").with_extension("");
        let mut parts: Vec<_> =
            below.iter().map(|part| part.to_string_lossy().into_owned()).collect();
        if parts.iter().any(|part| matches!(part.as_str(), "tests" | "testing" | "bin")) {
            continue;
        }
        if parts.last().is_some_and(|last| last == "mod")
            || matches!(&parts[..], [root] if root == "lib" || root == "main")
        {
            parts.pop();
        }
        let text = read(&path);
        let lines: Vec<&str> = product_lines(&text).map(|(_, line)| code(line)).collect();
        found.insert(parts.join("::"), lines.join("\n"));
    }
    found
}

/// Every path that begins with `crate`, `self` or `super`, with the braces of imports resolved.
fn paths(source: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (start, _) in source.match_indices("::") {
        let before = &source[..start];
        let word = |c: char| c.is_alphanumeric() || c == '_';
        let first = &before[before.trim_end_matches(word).len()..];
        let is_visibility = before.ends_with("pub(in crate");
        if matches!(first, "crate" | "self" | "super")
            && !is_visibility
            && !before.ends_with("::super")
        {
            tree(&source[start - first.len()..], &mut Vec::new(), &mut found);
        }
    }
    found
}

/// Adds the paths of the use tree at the start of `source`; returns how long it is.
fn tree(source: &str, prefix: &mut Vec<String>, found: &mut Vec<Vec<String>>) -> usize {
    let (depth, mut at) = (prefix.len(), 0);
    loop {
        let rest = &source[at..];
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let word = &rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())];
        at += word.len();
        if !word.is_empty() {
            prefix.push(word.to_owned());
        } else if rest.starts_with('{') {
            at += 1;
            while !source[at..].starts_with('}') && at < source.len() {
                let separator = |c: char| c.is_whitespace() || c == ',';
                at += source[at..].len() - source[at..].trim_start_matches(separator).len();
                let renamed = source[at..].strip_prefix("as ");
                at += match renamed {
                    Some(name) => 3 + name.find([',', '}']).unwrap_or(name.len()),
                    None if source[at..].starts_with('}') => 0,
                    None => tree(&source[at..], prefix, found).max(1),
                };
            }
            prefix.truncate(depth);
            return at + 1;
        }
        if !source[at..].starts_with("::") {
            break;
        }
        at += 2;
    }
    found.push(prefix.clone());
    prefix.truncate(depth);
    at
}

/// The modules that each one imports.
fn imports(modules: &BTreeMap<Module, String>) -> BTreeMap<Module, BTreeSet<Module>> {
    let resolve = |from: &str, path: &[String]| {
        let mut base: Vec<&str> = from.split("::").filter(|part| !part.is_empty()).collect();
        let mut rest = path;
        while let [first, others @ ..] = rest {
            match first.as_str() {
                "crate" => base.clear(),
                "super" => drop(base.pop()),
                "self" => {}
                _ => break,
            }
            rest = others;
        }
        base.extend(rest.iter().map(String::as_str));
        // The longest part of the path that is a module; the rest names something in it.
        (0..=base.len()).rev().map(|len| base[..len].join("::")).find(|m| modules.contains_key(m))
    };
    // What the root gives out again comes from below it.
    let mut given_out = BTreeMap::new();
    for path in modules.get("").iter().flat_map(|root| paths_of_root(root, modules)) {
        if let (Some(module), Some(name)) = (resolve("", &path), path.last()) {
            given_out.insert(name.clone(), module);
        }
    }
    let imports_of = |(from, source): (&Module, &String)| {
        let found = paths(source).into_iter().filter_map(|path| match &path[..] {
            [root, name] if root == "crate" && given_out.contains_key(name) => {
                given_out.get(name).cloned()
            }
            _ => resolve(from, &path),
        });
        let found = found.filter(|to| to != from && !to.is_empty()).collect();
        (from.clone(), found)
    };
    modules.iter().filter(|(from, _)| !from.is_empty()).map(imports_of).collect()
}

/// What the root imports: `pub use command::Access`, also without `self` or `crate`.
fn paths_of_root(source: &str, modules: &BTreeMap<Module, String>) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (start, _) in source.match_indices("use ") {
        tree(&source[start + 4..], &mut Vec::new(), &mut found);
    }
    found.retain(|path| {
        let first = path.iter().find(|part| !matches!(part.as_str(), "crate" | "self"));
        first.is_some_and(|first| modules.contains_key(first))
    });
    found
}

/// The modules that import each other in a circle, each group once.
fn cycles(imports: &BTreeMap<Module, BTreeSet<Module>>) -> BTreeSet<BTreeSet<Module>> {
    let reached = |from: &Module| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
        while let Some(module) = open.pop() {
            let next = imports.get(module).into_iter().flatten();
            open.extend(next.filter(|next| seen.insert((*next).clone())));
        }
        seen
    };
    let reached: BTreeMap<&Module, BTreeSet<Module>> =
        imports.keys().map(|module| (module, reached(module))).collect();
    let circle = |from: &Module| {
        let back = |to: &&Module| reached.get(*to).is_some_and(|seen| seen.contains(from));
        reached[from].iter().filter(back).cloned().collect::<BTreeSet<_>>()
    };
    imports.keys().map(circle).filter(|circle| circle.len() > 1).collect()
}

#[test]
fn import_reader_understands_every_form() {
    let source =
        "use crate::a::{self, b::C, d::{E, F as G}};\nuse super::h;\nfn f(_: self::i::J) {}";
    let found: Vec<String> = paths(source).iter().map(|path| path.join("::")).collect();
    let wanted = ["crate::a::self", "crate::a::b::C", "crate::a::d::E", "crate::a::d::F"];
    assert_eq!(found[..4], wanted);
    assert_eq!(found[4..], ["super::h", "self::i::J"]);
}

#[test]
fn modules_do_not_import_each_other_in_circles() {
    let mut findings = Vec::new();
    for folder in CRATES {
        let modules = modules(&root().join(folder));
        assert!(modules.len() > 1, "{folder} has no modules");
        for circle in cycles(&imports(&modules)) {
            // The files that stand alone in the root are one module.
            let has_parts = |top: &str| modules.keys().any(|m| m.starts_with(&format!("{top}::")));
            let folder_of = |module: &Module| {
                let top = module.split("::").next().expect("split yields one part").to_owned();
                Some(top).filter(|top| has_parts(top))
            };
            let folders: BTreeSet<_> = circle.iter().map(folder_of).collect();
            if folders.len() > 1 || circle.len() > CYCLE_FILES_MAX {
                let names: Vec<&str> = circle.iter().map(String::as_str).collect();
                findings.push(format!("{folder}: {}", names.join(", ")));
            }
        }
    }
    check("at most three files, of one module, import each other", &findings);
}

#[test]
fn modules_of_the_engine_import_only_lower_ones() {
    let folder = root().join("engine/src");
    let rank = |module: &str| {
        let top = module.split("::").next().expect("split yields one part");
        ENGINE.iter().position(|&name| name == top)
    };
    let mut findings = Vec::new();
    for (from, to) in imports(&modules(&folder)) {
        match rank(&from) {
            None => findings.push(format!("{from} is not in the list of modules")),
            Some(here) => {
                let above = to.iter().filter(|to| rank(to).is_none_or(|there| there > here));
                findings.extend(above.map(|to| format!("{from} imports {to}")));
            }
        }
    }
    check("a module of the engine imports only those before it in the list", &findings);
    let entries = std::fs::read_dir(&folder).expect("the engine has a folder").count();
    assert!(entries <= ENGINE_ENTRIES_MAX, "engine/src has {entries} entries: group them");
}

#[test]
fn modules_of_a_core_import_only_lower_floors() {
    let part = |module: &str| Some(module.strip_prefix("core::")?.split("::").next()?.to_owned());
    let floor = |part: &str| CORE.iter().position(|floor| floor.contains(&part));
    let mut findings = Vec::new();
    for (from, to) in imports(&modules(&root().join("engine/src"))) {
        let Some(own) = part(&from) else { continue };
        findings.extend(floor(&own).is_none().then(|| format!("{from} is on no floor")));
        let others = to.iter().filter_map(|to| part(to)).filter(|other| *other != own);
        let above = others.filter(|other| floor(other) >= floor(&own));
        findings.extend(above.map(|other| format!("{from} imports core::{other}")));
    }
    check("move what both need to a lower floor", &findings);
}

/// A field that the whole crate can change is a way around the borders. `Group` shows its id and
/// the parts that are state machines of their own. No part shows a field outside of its module.
#[test]
fn cores_and_groups_keep_their_fields_to_their_modules() {
    let cases: [(&str, &str, &[&str]); 3] = [
        ("core/mod.rs", "Core", &[]),
        ("core/context.rs", "Context", &[]),
        (
            "group/mod.rs",
            "Group",
            &["id", "raft", "store", "checks", "compaction", "sender", "receiver"],
        ),
    ];
    for (file, name, allowed) in cases {
        let source = read(&root().join("engine/src").join(file));
        let visible: Vec<_> = fields(&source, name)
            .expect("it is declared")
            .iter()
            .filter(|it| match it.visibility {
                "pub(super)" => file.ends_with("mod.rs"),
                other => !other.is_empty(),
            })
            .map(|it| it.name)
            .collect();
        assert_eq!(visible, allowed, "make the other fields of {name} private, and add methods");
    }

    let modules = modules(&root().join("engine/src/group"));
    let parts = fields(&modules[""], "Group").expect("it is declared");
    assert!(parts.len() <= GROUP_FIELDS_MAX, "Group has {} fields: find their parts", parts.len());
    let mut findings = Vec::new();
    for part in parts {
        let all = modules.values().filter_map(|source| fields(source, part.kind)).flatten();
        let visible = all.filter(|it| !it.visibility.is_empty());
        findings.extend(visible.map(|it| format!("{}::{}", part.kind, it.name)));
    }
    check("the fields of a group's parts are private", &findings);
}

/// A field of a struct.
struct Field<'a> {
    /// Empty if it is private.
    visibility: &'a str,
    name: &'a str,
    kind: &'a str,
}

/// The fields of a struct, if `source` declares it.
fn fields<'a>(source: &'a str, name: &str) -> Option<Vec<Field<'a>>> {
    let (_, rest) = source.split_once(&format!("struct {name} {{"))?;
    let field = |line: &'a str| {
        let (head, kind) = code(line).trim().split_once(": ")?;
        let (visibility, name) = head.rsplit_once(' ').unwrap_or(("", head));
        Some(Field { visibility, name, kind: kind.trim_end_matches(',') })
    };
    Some(rest.lines().take_while(|&line| line != "}").filter_map(field).collect())
}
