//! What `coracle import` prints: the report about its dumps, and the state that it leaves.

use coracle_backup::redis::{Found, Import, Needs, Survey};
use coracle_backup::{Cluster, Loaded, Rooms, Source as _};
use coracle_dial::Info;
use serde_json::{Value as Json, json};

use crate::text::{counted, line, named, size, table};

pub(super) fn report(survey: &Survey, libraries: usize) -> String {
    let mut text = String::new();
    for origin in &survey.origins {
        let (name, bytes, version) = (&origin.name, size(origin.bytes), origin.rdb_version);
        let server = origin.server.as_ref().map(|it| format!(", from {it}")).unwrap_or_default();
        text += &line(&format!("{name}: {bytes}, RDB version {version}{server}"));
    }
    let rows = survey.databases.iter().map(|(&database, it)| {
        let number = database.into();
        [number, it.strings, it.lists, it.sets, it.sorted_sets, it.hashes, it.streams, it.expiring]
            .map(|count: u64| count.to_string())
    });
    let header = ["db", "strings", "lists", "sets", "sorted sets", "hashes", "streams", "expiring"];
    text += &match survey.databases.is_empty() {
        true => line("no keys to import"),
        false => table(header, rows.collect()),
    };
    if libraries > 0 {
        text += &line(&format!("libraries of functions: {libraries}"));
    }
    if survey.expired > 0 {
        text += &line(&format!("already expired: {}", counted(survey.expired as usize, "key")));
    }
    text += &line(&format!("{} of keys and values", size(survey.data_bytes)));
    text += &line(&format!("a node with one core needs {}", needed(survey.needs())));
    for (obstacle, found) in &survey.obstacles {
        let (found, consequence) = (examples(found), obstacle.consequence());
        text += &line(&format!("unsupported: {obstacle} ({found}); {consequence}"));
    }
    if survey.far_field_times.count > 0 {
        text += &line(&format!(
            "changed: hashes with times of fields that Coracle cannot store ({}); those fields \
             will expire at its latest time, in the year 4199",
            examples(&survey.far_field_times)
        ));
    }
    text
}

/// In whole MiB, which settings take as they are.
pub(super) fn needed(needs: Needs) -> String {
    let [memory, disk] = [needs.maxmemory_bytes, needs.disk_bytes].map(|it| it.div_ceil(1 << 20));
    format!("a maxmemory of {memory} MiB, and {disk} MiB of disk")
}

fn examples(Found { count, examples }: &Found) -> String {
    match &examples[..] {
        [] => count.to_string(),
        all if all.len() as u64 == *count => format!("{count}: {}", all.join(", ")),
        some => format!("{count}: {}, ...", some.join(", ")),
    }
}

pub(super) fn result(loaded: &Loaded, json: &mut Json) -> String {
    json["imported"] = json!(loaded);
    let verb = if loaded.resumed { "resumed, and imported" } else { "imported" };
    let keys = counted(loaded.keys as usize, "key");
    let mut text = format!("{verb} {keys}, {}", size(loaded.bytes));
    let others = [
        (loaded.compared, "compared"),
        (loaded.merged, "merged"),
        (loaded.expired, "had expired"),
        (loaded.skipped, "exist and were kept"),
    ];
    for (count, what) in others {
        if count > 0 {
            text += &format!("; {count} {what}");
        }
    }
    line(&text)
}

/// The imported databases whose clients are told of a cluster; `None` if no node says.
fn databases_in_cluster_mode(cluster: &Cluster, survey: &Survey) -> Option<Vec<u32>> {
    let (mut connection, mut found) = (cluster.connect().ok()?, Vec::new());
    for &database in survey.databases.keys() {
        connection.call(&[b"SELECT", database.to_string().as_bytes()]).ok()?;
        let info = Info::of(&connection.call(&[b"INFO", b"cluster"]).ok()?);
        found.extend((info.text("cluster_enabled") != Some("0")).then_some(database));
    }
    Some(found)
}

/// What clients will find. The import is complete, also if no node says.
pub(super) fn aftermath(
    cluster: &Cluster,
    import: &Import,
    survey: &Survey,
    json: &mut Json,
) -> String {
    let exposed = databases_in_cluster_mode(cluster, survey);
    let mut text = match (import.is_single_server(), &exposed) {
        (Some(true), Some(exposed)) if exposed.is_empty() => line(
            "the source was a single server, and clients see one; cluster clients need the port \
             of a core",
        ),
        (None | Some(true), Some(exposed)) if !exposed.is_empty() => line(&format!(
            "Clients of {} can see a cluster. Some, such as JuiceFS, then look for other keys than \
             on a single server: for those, run `coracle ctl config set single-server yes`, or set \
             plain_port_mode = \"standalone\" on all nodes.",
            named("database", exposed)
        )),
        _ => String::new(),
    };
    json["databases_in_cluster_mode"] = json!(exposed.unwrap_or_default());
    if let Ok(rooms) = Rooms::of(cluster) {
        text += &room_line(&rooms);
        json["room"] = json!(rooms);
    }
    text
}

/// The state of the node with the least memory left.
pub(super) fn room_line(rooms: &Rooms) -> String {
    let fullest = rooms.nodes.iter().min_by_key(|it| it.memory_room_bytes).expect("there is one");
    let silent = match &rooms.silent[..] {
        [] => String::new(),
        silent => format!("; no answer from {}", named("node", silent)),
    };
    line(&format!(
        "node {}{} uses {} of its {} of memory, with room for {} more data, and {} of disk{silent}",
        fullest.node,
        if rooms.nodes.len() > 1 { ", the fullest," } else { "" },
        size(fullest.used_memory_bytes),
        size(fullest.maxmemory_bytes),
        size(fullest.memory_room_bytes.try_into().unwrap_or(0)),
        size(fullest.used_disk_bytes),
    ))
}

pub(super) fn to_json(survey: &Survey, libraries: usize) -> Json {
    let unsupported = survey.obstacles.iter().map(|(obstacle, found)| {
        json!({
            "what": obstacle.to_string(),
            "count": found.count,
            "examples": found.examples,
            "consequence": obstacle.consequence(),
        })
    });
    json!({
        "dumps": survey.origins,
        "databases": survey.databases,
        "libraries": libraries,
        "expired": survey.expired,
        "data_bytes": survey.data_bytes,
        "memory_bytes": survey.memory_bytes,
        "needs": survey.needs(),
        "unsupported": unsupported.collect::<Vec<_>>(),
        "far_field_times": survey.far_field_times,
        "databases_in_cluster_mode": [],
        "imported": null,
    })
}
