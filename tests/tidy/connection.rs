//! A client connection of the server is made of parts, and each keeps its fields to itself.

use super::{check, code, files, product_lines, read, root, short};

/// Parts whose fields are independent values: the settings of a session, and constants.
const RECORDS: [&str; 2] = ["ClientState", "SizeLimits"];

/// The files with methods of the whole connection.
const WITH_METHODS: [&str; 2] = ["clients/connection.rs", "clients/output/replies.rs"];

/// The path of each file of the server, and its code without comments and unit tests.
fn server_sources() -> Vec<(String, String)> {
    let paths = files(&root().join("crates/server/src"), "rs");
    let product =
        |text: &str| Vec::from_iter(product_lines(text).map(|(_, line)| code(line))).join("\n");
    paths.iter().map(|path| (short(path), product(&read(path)))).collect()
}

/// The fields of a struct with this name, as they are declared in `source`.
fn fields<'a>(source: &'a str, name: &str) -> Option<impl Iterator<Item = &'a str> + use<'a>> {
    let starts = [format!("struct {name} {{"), format!("struct {name}<")];
    let (_, rest) = starts.iter().find_map(|start| source.split_once(start))?;
    let lines = rest.lines().skip(1).take_while(|&line| line != "}");
    Some(lines.map(str::trim).filter(|line| line.contains(':')))
}

/// A flag or a buffer directly in `Connection` could be changed from every file of `clients`.
#[test]
fn a_connection_has_only_parts_with_private_fields() {
    let sources = server_sources();
    let declared = |name: &str| {
        let all = sources.iter().filter_map(|(_, source)| fields(source, name));
        Vec::from_iter(all.flatten())
    };
    let (parts, mut findings) = (declared("Connection"), Vec::new());
    assert!(!parts.is_empty(), "Connection is declared");
    for part in parts {
        let (_, kind) = part.split_once(": ").expect("a field has a type");
        let mut names = kind.split(['<', '>', ',']);
        let name = names.find(|it| !matches!(*it, "Option" | "Box" | "Rc")).unwrap_or(kind);
        let own = declared(name);
        if own.is_empty() {
            findings.push(format!("{part} is no part"));
        } else if !RECORDS.contains(&name) {
            let visible =
                own.iter().filter(|field| field.starts_with("pub(") || field.starts_with("pub "));
            findings.extend(visible.map(|field| format!("{name} has {field}")));
        }
    }
    check("give the field to the part that owns it, and change it by methods", &findings);
}

#[test]
fn few_files_add_methods_to_a_connection() {
    let mut sources = server_sources();
    sources.retain(|(path, source)| {
        source.contains("impl Connection {") && !WITH_METHODS.iter().any(|it| path.ends_with(it))
    });
    let findings: Vec<_> = sources.into_iter().map(|(path, _)| path).collect();
    check("make these methods of a part, or functions of their module", &findings);
}
