//! `coracle import`: loads dumps of Redis or Valkey.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use coracle_backup::redis::{
    Dump, Finding, FollowOptions, Following, Import, NewFile, NodeMemory, Obstacle, Server, Survey,
    check_before_fetch, fetch, fetch_as_follower, inspect,
};
use coracle_backup::{Cluster, LoadOptions, Loaded, Progress as _, load};
use coracle_dial::{Access, Info, Password, Secret};
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::flags::{Common, Databases};
use super::follow::{FollowArgs, cut_over};
use super::screen::Screen;
use crate::text::{counted, line, named, size, table};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("step").multiple(true))]
pub(crate) struct ImportArgs {
    /// A dump, or one of each primary of a Redis Cluster; with --from, where to keep the dump
    #[arg(value_name = "FILE.rdb", required_unless_present_any = ["from", "step"])]
    files: Vec<PathBuf>,
    /// Fetch the dump from redis[s]://[USER:PASSWORD@]HOST:PORT; repeat it for each primary of a
    /// Redis Cluster (the password may be in REDISCLI_AUTH)
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// For --from: trust the CAs in this file, and not those of the system
    #[arg(long, value_name = "FILE", requires = "from")]
    from_cacert: Option<PathBuf>,
    /// For --from: show this client certificate
    #[arg(long, value_name = "FILE", requires = "from")]
    from_cert: Option<PathBuf>,
    /// Its key, unless that is in the same file
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    from_key: Option<PathBuf>,
    /// For --from: expect this name in the server's certificate, and not its host
    #[arg(long, value_name = "NAME", requires = "from")]
    from_sni: Option<String>,
    /// For --from: use TLS, and accept exactly the certificate in this file, whatever its names
    #[arg(long, value_name = "FILE", requires = "from")]
    #[arg(conflicts_with = "from_cacert")]
    from_pin: Option<PathBuf>,
    /// Only report what the dump holds, and what --from uses that Coracle lacks; needs no cluster
    #[arg(long)]
    dry_run: bool,
    /// Go on without what the report lists as unsupported
    #[arg(long)]
    skip_unsupported: bool,
    /// Copy only the keys that match this glob, into a cluster that goes on serving
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// With --match, overwrite keys that exist
    #[arg(long, requires = "pattern")]
    replace: bool,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    following: FollowArgs,
}

pub(crate) fn run(args: &ImportArgs) -> Result<ExitCode, Fatal> {
    let (servers, databases) = (servers(args)?, args.databases.for_cluster()?);
    let cluster = (!args.dry_run).then(|| args.common.cluster()).transpose()?;
    let followed = args.following.options(&servers, &databases)?;
    if let (Some(cluster), Some((server, options))) = (&cluster, &followed) {
        return follow(args, cluster, server, options).map(|()| ExitCode::SUCCESS);
    }
    let pattern = args.pattern.as_deref().map(|pattern| pattern.as_bytes().to_vec());
    let options = LoadOptions { pattern, replace: args.replace, ..LoadOptions::default() };
    if let Some(cluster) = cluster.as_ref().filter(|_| !servers.is_empty()) {
        check_before_fetch(cluster, &servers, &options)?;
    }
    // A server that cannot be followed is spared the fork.
    let early = followed.as_ref().map(|_| findings(args, &servers)).transpose()?;
    let (import, survey) = {
        let screen = Screen::new();
        let dumps = match &followed {
            Some((server, options)) => vec![fetch_as_follower(server, options, &screen)?],
            None => dumps(args, &servers, &screen)?,
        };
        Import::survey_mapped(dumps, options.pattern.as_deref(), databases, &screen)?
    };
    let findings = early.map_or_else(|| findings(args, &servers), Ok)?;
    // JSON is one object, printed at the end; people get the report before the wait.
    let libraries = import.library_count();
    args.common.print_text(&report(&survey, libraries));
    let loaded = refuse_obstacles(args, &survey).and_then(|()| {
        let Some(cluster) = &cluster else { return Ok(None) };
        let screen = Screen::new();
        survey.node_memory(cluster)?.map_or(Ok(()), |memory| check_memory(memory, &screen))?;
        load(cluster, &import, &options, &screen).map(Some)
    });
    let done = loaded.as_ref().ok().and_then(Option::as_ref);
    let exposed = done.and(cluster.as_ref()).and_then(|it| databases_in_cluster_mode(it, &survey));
    let exposed = exposed.unwrap_or_default();
    let text = done.map(result).unwrap_or_default() + &advice(&exposed);
    let mut json = to_json(&survey, libraries, done, &exposed);
    json["findings"] = json!(findings);
    args.common.print(&text, &json);
    loaded.map(|_| ExitCode::SUCCESS)
}

fn follow(
    args: &ImportArgs,
    cluster: &Cluster,
    server: &Server,
    options: &FollowOptions,
) -> Result<(), Fatal> {
    let screen = Screen::new();
    let following = Following { cluster, server, options, progress: &screen };
    let (text, json) = if args.following.cutover {
        cut_over(following)?
    } else {
        following.follow(&|import, survey| {
            screen.suspend(|| args.common.print_text(&report(survey, import.library_count())));
            refuse_obstacles(args, survey)?;
            survey.node_memory(cluster)?.map_or(Ok(()), |memory| check_memory(memory, &screen))
        })?;
        (line("a cut-over has taken over"), json!({ "cut_over": true }))
    };
    drop(screen);
    args.common.print(&text, &json);
    Ok(())
}

/// For a dry run, prints what the servers' statistics and settings say.
fn findings(args: &ImportArgs, servers: &[Server]) -> Result<Vec<Finding>, Fatal> {
    let mut all = Vec::new();
    for server in servers.iter().filter(|_| args.dry_run) {
        let findings = match inspect(server, args.following.follow) {
            // A user that may only fetch dumps still gets their report.
            Err(Fatal { what, cause, .. }) if !args.following.follow => {
                args.common.print_text(&line(&format!("no statistics: {what}: {cause}")));
                continue;
            }
            findings => findings?,
        };
        for Finding { what, fix, .. } in findings.iter().filter(|it| !it.stops_following) {
            args.common.print_text(&line(&format!("{server}: {what}; {fix}")));
        }
        if let Some(stop) = findings.iter().find(|it| it.stops_following) {
            return Err(Fatal::failed(format!("cannot follow {server}"), &stop.what, stop.fix));
        }
        all.extend(findings);
    }
    Ok(all)
}

fn servers(args: &ImportArgs) -> Result<Vec<Server>, Fatal> {
    // An error about a missing file would show the password.
    if args.files.iter().any(|path| path.as_os_str().as_bytes().windows(3).any(|it| it == b"://")) {
        let fix = "put --from before each URL of a server; download a file first";
        return Err(Fatal::usage("FILE.rdb is a URL", "", fix));
    }
    if !args.from.is_empty() && ![0, args.from.len()].contains(&args.files.len()) {
        let cause = "with --from, files are where the fetched dumps are kept";
        let fix = "name one new file for each --from, or none";
        return Err(Fatal::usage("the numbers of files and of servers differ", cause, fix));
    }
    let password = std::env::var_os("REDISCLI_AUTH").filter(|it| !it.is_empty());
    let rest = Access {
        password: password.map(Password::new).map(Secret::Given),
        cacert: args.from_cacert.clone(),
        cert: args.from_cert.clone(),
        key: args.from_key.clone(),
        sni: args.from_sni.clone(),
        ..Access::default()
    };
    let server = |url: &String| {
        let server = Server::parse(url, rest.clone())?;
        args.from_pin.iter().try_fold(server, |server, file| server.pinned(file))
    };
    args.from.iter().map(server).collect()
}

fn dumps(args: &ImportArgs, servers: &[Server], screen: &Screen) -> Result<Vec<Dump>, Fatal> {
    if servers.is_empty() {
        args.files.iter().filter_map(|path| Dump::warning(path)).for_each(|it| screen.warn(&it));
        return args.files.iter().map(|path| Dump::open(path)).collect();
    }
    let files = args.files.iter().zip(servers).map(|(path, from)| NewFile::for_dump_of(path, from));
    let mut files = files.collect::<Result<Vec<_>, _>>()?.into_iter();
    let from = |server| {
        let fetched = fetch(server, files.next(), screen)?;
        if let Some(shards) = fetched.shards.filter(|&shards| shards > servers.len() as u64) {
            let cause = format!("{server} has only one of the {shards} shards of a Redis Cluster");
            let fix = "give one --from for each primary";
            if !args.dry_run && args.pattern.is_none() {
                let fix = format!("{fix}, or import a part with --match '*'");
                return Err(Fatal::failed(
                    "keys would be missing, so nothing was imported",
                    cause,
                    fix,
                ));
            }
            screen.warn(&format!("{cause}; {fix}"));
        }
        Ok(fetched.dump)
    };
    servers.iter().map(from).collect()
}

fn refuse_obstacles(args: &ImportArgs, survey: &Survey) -> Result<(), Fatal> {
    // Later writes to a key that was left out would make a wrong one.
    let is_final = |it: &Obstacle| args.following.follow && it.loses_keys();
    let all = survey.obstacles.keys().filter(|it| !args.skip_unsupported || is_final(it));
    let all: Vec<_> = all.map(ToString::to_string).collect();
    if all.is_empty() {
        return Ok(());
    }
    Err(Fatal::failed(
        "not everything can be moved, so nothing was imported",
        format!("Coracle does not support {}", all.join("; ")),
        match survey.obstacles.keys().any(is_final) {
            true => "remove that from the source: --follow leaves out no keys",
            false => "remove that from the source, or accept the loss with --skip-unsupported",
        },
    ))
}

fn check_memory(memory: NodeMemory, screen: &Screen) -> Result<(), Fatal> {
    let NodeMemory { node, needed_bytes, limit_bytes } = memory;
    let (needed, limit) = (size(needed_bytes), size(limit_bytes));
    let text = format!("node {node} would need about {needed}, and its maxmemory is {limit}");
    if needed_bytes > limit_bytes {
        let what = "the data does not fit into memory, so nothing was imported";
        return Err(Fatal::failed(what, text, "raise maxmemory, or add nodes"));
    }
    // An eighth is kept for clients, and buffers take more.
    if needed_bytes > limit_bytes / 3 * 2 {
        screen.warn(&format!("{text}; with its cache and buffers that may be too little"));
    }
    Ok(())
}

fn report(survey: &Survey, libraries: usize) -> String {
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
    let (data, memory) = (size(survey.data_bytes), size(survey.memory_bytes));
    text +=
        &line(&format!("{data} of keys and values; each replica needs about {memory} of memory"));
    for (obstacle, found) in &survey.obstacles {
        let examples = match &found.examples[..] {
            [] => String::new(),
            all if all.len() as u64 == found.count => format!(": {}", all.join(", ")),
            some => format!(": {}, ...", some.join(", ")),
        };
        let (count, consequence) = (found.count, obstacle.consequence());
        text += &line(&format!("unsupported: {obstacle} ({count}{examples}); {consequence}"));
    }
    text
}

fn result(loaded: &Loaded) -> String {
    let verb = if loaded.resumed { "resumed, and imported" } else { "imported" };
    let keys = counted(loaded.keys as usize, "key");
    let mut text = format!("{verb} {keys}, {}", size(loaded.bytes));
    let others = [(loaded.compared, "compared"), (loaded.expired, "had expired")];
    for (count, what) in others.into_iter().chain([(loaded.skipped, "exist and were kept")]) {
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

fn advice(exposed: &[u32]) -> String {
    if exposed.is_empty() {
        return String::new();
    }
    line(&format!(
        "Clients of {} can see a cluster. Some, such as JuiceFS, then look for other keys than on \
         a single server: for those, set plain_port_mode = \"standalone\" on all nodes.",
        named("database", exposed)
    ))
}

fn to_json(
    survey: &Survey,
    libraries: usize,
    loaded: Option<&Loaded>,
    exposed: &[u32],
) -> serde_json::Value {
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
        "unsupported": unsupported.collect::<Vec<_>>(),
        "databases_in_cluster_mode": exposed,
        "imported": loaded.map(|it| json!({
            "keys": it.keys,
            "bytes": it.bytes,
            "expired": it.expired,
            "skipped": it.skipped,
            "resumed": it.resumed,
            "compared": it.compared,
        })),
    })
}
