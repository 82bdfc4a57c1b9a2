//! Asks single nodes how they are. The other calls of a tool go to whichever node answers.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use coracle_control::Configuration;
use coracle_dial::{Client, ClientError, Dialer, Info, Member, Resend, Timeouts, endpoint};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;

use crate::Cluster;
use crate::cluster::does_not_serve;

/// A node that takes longer counts as down.
const REPLY_MAX: Duration = Duration::from_secs(2);

/// The `INFO` of the nodes that answer, by their ids. Those behind no endpoint are asked at the
/// addresses in the configuration, unless the cluster cannot reach them either.
pub(crate) fn ask_all(
    cluster: &Cluster,
    configuration: &Configuration,
) -> Result<BTreeMap<u32, Info>, Fatal> {
    let by_id = |info: Info| Some((info.get::<u32>("coracle_node")?, info));
    let ask =
        |addresses: &[String]| ask(addresses, cluster.dialer(), Some(configuration.cluster_id));
    let answers = ask(cluster.endpoints());
    let mut all: BTreeMap<_, _> = answers.iter().flatten().cloned().filter_map(by_id).collect();
    let is_down = |id| !all.is_empty() && all.values().all(|it| unreached(it).any(|it| it == id));
    let missing =
        configuration.nodes.iter().filter(|(id, _)| !all.contains_key(id) && !is_down(**id));
    let others: Vec<_> = missing.map(|(_, node)| endpoint(&node.host, node.plain_port)).collect();
    all.extend(ask(&others).into_iter().flatten().filter_map(by_id));
    if all.is_empty() {
        let causes: Vec<_> = answers.into_iter().filter_map(Result::err).collect();
        return Err(does_not_serve(causes.join("; ")));
    }
    Ok(all)
}

/// The `INFO` at each address, or why there is none. All are asked at once, so that those that hang
/// cause one delay.
pub(crate) fn ask(
    addresses: &[String],
    dialer: &Dialer,
    cluster_id: Option<u32>,
) -> Vec<Result<Info, String>> {
    let ask_one = |address: &String| {
        let timeouts = Timeouts { connect: REPLY_MAX, reply: REPLY_MAX, retry: Duration::ZERO };
        let mut client = Client::new(vec![address.clone()], dialer.clone()).with_timeouts(timeouts);
        if let Some(cluster_id) = cluster_id {
            client = client.of_cluster(Member { endpoint: "the cluster".to_owned(), cluster_id });
        }
        let args: [&[u8]; 5] = [b"INFO", b"server", b"memory", b"persistence", b"cluster"];
        match client.call(&args, Resend::Never).map_err(ClientError::into_cause)? {
            Reply::Error(text) => Err(format!("{address}: {text}")),
            reply => Ok(Info::of(&reply)),
        }
    };
    thread::scope(|scope| {
        let asked: Vec<_> = addresses.iter().map(|it| scope.spawn(move || ask_one(it))).collect();
        asked.into_iter().map(|thread| thread.join().expect("it only asks")).collect()
    })
}

/// The nodes that the one with this `INFO` cannot reach.
pub(crate) fn unreached(info: &Info) -> impl Iterator<Item = u32> {
    let peers = info.fields().filter(|(_, state)| state.ends_with("reachable=0"));
    peers.filter_map(|(name, _)| name.strip_prefix("coracle_node")?.parse().ok())
}

/// Whether the node refuses data for lack of memory.
pub(crate) fn is_memory_full(info: &Info) -> bool {
    info.get("coracle_memory_full") == Some(1)
}

/// Whether the node refuses data for lack of disk space.
pub(crate) fn is_disk_full(info: &Info) -> bool {
    info.text("coracle_disk_space").is_some_and(|level| level != "ok")
}
