//! `coracle import`: loads dumps of Redis or Valkey.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use coracle_backup::redis::{
    Dump, Finding, FollowOptions, Following, Identity, Import, NewFile, Obstacle, Server, Survey,
    check_before_fetch, fetch, fetch_as_follower, inspect,
};
use coracle_backup::{Cluster, Loaded, check_load, load};
use coracle_dial::{Access, Password, Secret};
use coracle_setup::fatal::{Exit, Fatal};
use serde_json::json;

use super::completeness::Completeness;
use super::flags::{Common, Databases};
use super::follow::{FollowArgs, cut_over};
use super::import_report::{aftermath, needed, report, result, to_json};
use super::matching::Matching;
use super::screen::{Screen, warn};
use crate::text::line;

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
    /// Only report what the dump holds and needs, and what --from uses that Coracle lacks; checks a
    /// cluster only if one is named
    #[arg(long)]
    dry_run: bool,
    /// Go on without what the report lists as unsupported
    #[arg(long)]
    skip_unsupported: bool,
    /// Go on although keys or writes may be missing: the server takes writes after its dump, is a
    /// replica or one of several shards, or the dump is older than the append-only file beside it
    #[arg(long)]
    accept_incomplete: bool,
    #[command(flatten)]
    matching: Matching,
    #[command(flatten)]
    databases: Databases,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    following: FollowArgs,
}

pub(crate) fn run(args: &ImportArgs) -> Result<ExitCode, Fatal> {
    let (servers, databases) = (servers(args)?, args.databases.for_cluster()?);
    let cluster = cluster(args)?;
    let followed = args.following.options(&servers, &databases)?;
    if let (Some(cluster), Some((server, options)), false) = (&cluster, &followed, args.dry_run) {
        return follow(args, cluster, server, options).map(|()| ExitCode::SUCCESS);
    }
    let options = args.matching.options();
    match (&cluster, &followed) {
        (Some(cluster), Some((server, options))) => {
            Following { cluster, server, options, progress: &() }.check()?;
        }
        (Some(cluster), None) if !servers.is_empty() => {
            check_before_fetch(cluster, &servers, &options)?;
        }
        _ => {}
    }
    let mut completeness = Completeness {
        is_accepted: args.accept_incomplete,
        is_dry_run: args.dry_run,
        has_pattern: options.pattern.is_some(),
        servers: &servers,
        activities: Vec::new(),
    };
    // A server that cannot be followed is spared the fork.
    let early = followed.as_ref().map(|_| findings(args, &servers)).transpose()?;
    // What the servers say, if they do. No node of a Redis Cluster is followed.
    let mut is_cluster = followed.as_ref().map(|_| false);
    let (mut import, survey) = {
        let screen = Screen::new();
        let dumps = match &followed {
            Some((server, options)) => vec![fetch_as_follower(server, options, &screen)?],
            None => dumps(args, &mut completeness, &mut is_cluster, &screen)?,
        };
        Import::survey(dumps, options.pattern.as_deref(), databases, &screen)?
    };
    if let Some(is_cluster) = is_cluster {
        import.set_single_server(!is_cluster);
    }
    let findings = early.map_or_else(|| findings(args, &servers), Ok)?;
    // JSON is one object, printed at the end; people get the report before the wait.
    args.common.print_text(&report(&survey, import.library_count()));
    let mut json = to_json(&survey, import.library_count());
    json["findings"] = json!(findings);
    let mut loaded = Loaded::default();
    let outcome = refuse_obstacles(args, &survey).and_then(|()| {
        if is_cluster.is_none() {
            completeness.check_slots(&survey)?;
        }
        completeness.check_writes_so_far()?;
        let Some(cluster) = &cluster else { return Ok(String::new()) };
        if args.dry_run && servers.is_empty() {
            check_load(cluster, &import, &options)?;
        }
        let needs = survey.require_fit(cluster, options.pattern.is_some())?;
        if options.pattern.is_none() && needs != survey.needs() {
            json["needs"] = json!(needs);
            args.common
                .print_text(&line(&format!("in this cluster, a node needs {}", needed(needs))));
        }
        if args.dry_run {
            return Ok(line("the cluster has room for it; nothing was imported"));
        }
        let confirm = || completeness.check_writes_at_end();
        loaded = load(cluster, &import, &options, &Screen::new(), &confirm)?;
        Ok(result(&loaded, &mut json) + &aftermath(cluster, &import, &survey, &mut json))
    });
    args.common.print(outcome.as_deref().unwrap_or_default(), &json);
    outcome.and(args.matching.require_all(&loaded, "dump")).map(|()| ExitCode::SUCCESS)
}

/// A dry run needs none. It checks one that is named, unless that does not run yet.
fn cluster(args: &ImportArgs) -> Result<Option<Cluster>, Fatal> {
    if !args.dry_run {
        return args.common.cluster().map(Some);
    }
    let Some(cluster) = args.common.named_cluster()? else { return Ok(None) };
    match cluster.check() {
        // The variable is for all commands, and does not ask for this check.
        Err(Fatal { exit: Exit::Unreachable, cause, .. })
            if std::env::var_os("CORACLE_ENDPOINTS").is_some() =>
        {
            warn(&format!("the cluster cannot be reached, so it is not checked: {cause}"));
            Ok(None)
        }
        checked => checked.map(|()| Some(cluster)),
    }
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
            survey.require_fit(cluster, false).map(drop)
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
        let server = Server::parse(url, rest.clone())?.reporting_stalls(warn);
        args.from_pin.iter().try_fold(server, |server, file| server.pinned(file))
    };
    args.from.iter().map(server).collect()
}

fn dumps(
    args: &ImportArgs,
    completeness: &mut Completeness<'_>,
    is_cluster: &mut Option<bool>,
    screen: &Screen,
) -> Result<Vec<Dump>, Fatal> {
    let servers = completeness.servers;
    if servers.is_empty() {
        let dumps = args.files.iter().map(|path| Dump::open(path)).collect::<Result<_, _>>()?;
        return args.files.iter().try_for_each(|it| completeness.check_file(it)).map(|()| dumps);
    }
    let files = args.files.iter().zip(servers).map(|(path, from)| NewFile::for_dump_of(path, from));
    let mut files = files.collect::<Result<Vec<_>, _>>()?.into_iter();
    let from = |server| {
        let mut accept = |identity: Identity| {
            *is_cluster = identity.is_cluster.max(*is_cluster);
            completeness.check_server(server, identity)
        };
        fetch(server, files.next(), &mut accept, screen)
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
