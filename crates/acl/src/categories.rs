//! The categories of commands: those of Redis, which the command table assigns, and the roles.

use coracle_engine::command::{SPECS, Spec};

const OF_REDIS: &str = "keyspace read write set sortedset list hash string bitmap hyperloglog geo \
    stream pubsub admin fast slow blocking dangerous connection transaction scripting";

/// A category with all commands that one kind of client needs. Users keep its name, so they get
/// what later versions add to it.
struct Role {
    name: &'static str,
    includes: fn(&Spec) -> bool,
}

const ROLES: [Role; 4] = [
    Role { name: "role-application", includes: is_for_applications },
    Role { name: "role-monitoring", includes: is_for_monitoring },
    Role { name: "role-backup", includes: is_for_backups },
    Role { name: "role-admin", includes: |_| true },
];

/// The names of all categories, without their `@`.
pub fn categories() -> impl Iterator<Item = &'static str> {
    OF_REDIS.split(' ').chain(ROLES.iter().map(|role| role.name))
}

/// The commands and subcommands of a category, whose name is in lower case.
pub fn commands_of(category: &str) -> impl Iterator<Item = &'static Spec> {
    let all = SPECS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands()));
    // A command that needs a subcommand does nothing by itself.
    all.filter(move |spec| {
        (spec.subcommands().is_empty() || spec.accepts(1)) && has(category, spec)
    })
}

pub(crate) fn has(category: &str, spec: &Spec) -> bool {
    match ROLES.iter().find(|role| role.name == category) {
        Some(role) => (role.includes)(spec),
        None => spec.acl.iter().any(|name| name[1..] == *category),
    }
}

fn is_for_applications(spec: &Spec) -> bool {
    // Job queues read the server's version from `INFO`, and find their workers in `CLIENT LIST`.
    // `SORT` is dangerous for its patterns, which need the right to read all keys. The Rust client
    // finds the nodes in the configuration.
    is_among(spec, "info client|list sort sort_ro kv.config|get")
        // These reach the scripts of other applications.
        || !(has("dangerous", spec)
            || is_among(spec, "script|flush script|kill")
            || is_among(spec, "function|flush function|kill function|restore"))
}

fn is_for_monitoring(spec: &Spec) -> bool {
    let names = "client|list config|get role dbsize cluster|digests kv.status slowlog|get \
        kv.hotkeys kv.queues slowlog|len \
        latency|latest latency|history latency|histogram latency|doctor \
        pubsub|channels pubsub|numsub pubsub|numpat pubsub|shardchannels pubsub|shardnumsub";
    is_for_tools(spec) || is_among(spec, names)
}

fn is_for_backups(spec: &Spec) -> bool {
    // Backups include the users and the libraries.
    is_for_tools(spec) || is_among(spec, "kv.backup kv.notebackup acl|list function|dump")
}

/// What a tool needs to connect and to find all nodes.
fn is_for_tools(spec: &Spec) -> bool {
    let names = "info time acl|whoami kv.config|get cluster|info cluster|nodes cluster|slots \
        cluster|shards cluster|myid cluster|myshardid cluster|keyslot";
    is_among(spec, names) || (has("connection", spec) && !has("dangerous", spec))
}

fn is_among(spec: &Spec, names: &str) -> bool {
    names.split(' ').any(|name| name == spec.name)
}
