//! Collects the reports of all cores of a cluster.

use std::collections::BTreeMap;
use std::thread;

use coracle_control::{Configuration, CoreReport, Node};
use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Dialer, Info, Pool, endpoint};
use coracle_engine::Reply;

use super::cluster_report::{Answer, ClusterReport, Condition};

/// Connections to a plain port for each core, until all have answered. The kernel picks at random.
const ATTEMPTS_PER_CORE: usize = 16;

/// Polls all nodes in parallel, so that those that hang cause one delay and not one each.
///
/// # Errors
/// The reply of a node that refuses the user. It is not down.
pub(crate) fn poll(pool: &Pool, configuration: &Configuration) -> Result<ClusterReport, String> {
    let ask = |id, node| -> (Answer, Condition) {
        let mut condition = Condition::default();
        let report = |core| report(configuration.cluster_id, id, node, core, pool, &mut condition);
        ((0..configuration.cores_of(id)).map(report).collect(), condition)
    };
    let (answers, mut conditions): (BTreeMap<_, _>, BTreeMap<_, _>) = thread::scope(|scope| {
        let start = |(&id, node)| {
            (id, node, thread::Builder::new().spawn_scoped(scope, move || ask(id, node)))
        };
        let asked: Vec<_> = configuration.nodes.iter().map(start).collect();
        let told = asked.into_iter().map(|(id, node, thread)| match thread {
            Ok(thread) => (id, thread.join().expect("it only asks")),
            // The console polls within a node, which a limit of threads must not end.
            Err(_) => (id, ask(id, node)),
        });
        told.map(|(id, (answer, condition))| ((id, answer), (id, condition))).unzip()
    });
    let mut errors = answers.values().filter_map(|answer| answer.as_ref().err());
    if let Some(text) = errors.find(|text| ErrorKind::of(text) == ErrorKind::NoPermission) {
        return Err(text.clone());
    }
    let mut cluster = ClusterReport::new(configuration.clone(), answers);
    conditions.retain(|&id, _| cluster.is_up(id));
    cluster.conditions = conditions;
    Ok(cluster)
}

/// Polls the node behind `at`, if it has not answered at its own address: `at` may be a published
/// or forwarded port.
pub(super) fn poll_through(at: &str, dialer: &Dialer, cluster: &mut ClusterReport) {
    let known = cluster.configuration.clone();
    let most = known.nodes.keys().map(|&id| known.cores_of(id)).max().unwrap_or(1);
    let mut found = BTreeMap::<u32, (BTreeMap<u16, CoreReport>, Condition)>::new();
    for _ in 0..usize::from(most) * ATTEMPTS_PER_CORE {
        let pool = Pool::new(dialer.clone());
        let Ok(Reply::Bulk(json)) = pool.call(at, &[b"KV.STATUS"]) else { break };
        let Ok(report) = serde_json::from_slice::<CoreReport>(&json) else { break };
        let (id, is_ours) =
            (report.node, report.cluster_id.is_none_or(|it| it == known.cluster_id));
        if !is_ours || !cluster.answers.get(&id).is_some_and(Result::is_err) {
            break;
        }
        let (reports, condition) = found.entry(id).or_default();
        reports.insert(report.core, report);
        condition.read_status(&json);
        if let Ok(info) = pool.call(at, &[b"INFO", b"clients", b"cluster", b"persistence"]) {
            condition.read(&Info::of(&info));
        }
        if reports.len() == usize::from(known.cores_of(id)) {
            cluster.add_through(at, id, reports.values().cloned().collect(), condition.clone());
            return;
        }
    }
}

/// The report of one core. What it says of its node is added to `condition`.
fn report(
    cluster_id: u32,
    id: u32,
    node: &Node,
    core: u16,
    pool: &Pool,
    condition: &mut Condition,
) -> Result<CoreReport, String> {
    let at = endpoint(&node.host, node.core_port.saturating_add(core));
    match pool.call(&at, &[b"KV.STATUS"]) {
        Ok(Reply::Bulk(json)) => match serde_json::from_slice::<CoreReport>(&json) {
            Ok(report) if report.cluster_id.is_some_and(|theirs| theirs != cluster_id) => {
                Err(format!("{at}: a node of another cluster answers there"))
            }
            Ok(report) if report.node == id => {
                condition.read_status(&json);
                if let Ok(info) = pool.call(&at, &[b"INFO", b"clients", b"cluster", b"persistence"])
                {
                    condition.read(&Info::of(&info));
                }
                Ok(report)
            }
            Ok(report) => Err(format!("{at}: node {} answers there", report.node)),
            Err(error) => Err(format!("{at}: {error}")),
        },
        Ok(Reply::Error(text)) => Err(text),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => Err(error.into_cause()),
    }
}
