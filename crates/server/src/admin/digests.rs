//! Results of consistency checks, for operators: the reply to `CLUSTER DIGESTS`, and log lines when
//! replicas diverge.

use coracle_engine::{Core, Divergence, Reply, Standing};
use coracle_raft::GroupId;

use super::replies::number;

/// A row for each group of a core: its number, this node, the nodes of its replicas, and what the
/// replica here reported at its last checks, oldest first: index, digest, standing. With `now`, the
/// groups that this core leads are checked again.
pub(crate) fn digest_rows(core: &mut Core, now: bool) -> Vec<(u32, Reply)> {
    if now {
        core.check_soon();
    }
    let digests = core.digests();
    let row = |group: GroupId| {
        let reports = digests.iter().filter(|report| report.group == group).map(|report| {
            Reply::Array(vec![
                number(report.index.get()),
                Reply::Bulk(hex(report.digest).into_bytes()),
                Reply::Bulk(standing(report.standing).as_bytes().to_vec()),
            ])
        });
        let config = core.config();
        let replicas = core.voters(group).into_iter().map(|node| number(u64::from(node.get())));
        let fields = vec![
            number(u64::from(group.get())),
            number(u64::from(config.addr.node.get())),
            Reply::Array(replicas.collect()),
            Reply::Array(reports.collect()),
        ];
        (group.get(), Reply::Array(fields))
    };
    core.groups_hosted().map(row).collect()
}

/// Logs that replicas have diverged, or that they agree again.
pub(crate) fn log_divergence(core: u16, found: &Divergence) {
    let Divergence { group, index, digests, buckets, bucket_count, clock_differs, .. } = found;
    let digests: Vec<String> =
        digests.iter().map(|(node, digest)| format!("{}={}", node.get(), hex(*digest))).collect();
    let diverged: Vec<u32> = found.diverged.iter().map(|node| node.get()).collect();
    let buckets: Vec<u16> = buckets.iter().map(|bucket| bucket.0).collect();
    let (digests, here) = (digests.join(" "), standing(found.standing));
    if found.is_over() {
        tracing::info!(
            target: "engine", core, %group, index = index.get(), digests, here,
            "the replicas hold the same again"
        );
        return;
    }
    let what = match found.standing {
        Standing::Diverged => "this replica differs from the majority and serves nothing",
        Standing::Undecided => "replicas differ, and no majority holds the same: the leader serves",
        Standing::Agreed => "another replica differs from the majority",
    };
    tracing::error!(
        target: "engine", core, %group, index = index.get(), digests, here, ?diverged,
        bucket_count, ?buckets, clock_differs, "{what}"
    );
}

/// The standing of a replica in one word.
const fn standing(standing: Standing) -> &'static str {
    match standing {
        Standing::Agreed => "agreed",
        Standing::Undecided => "undecided",
        Standing::Diverged => "diverged",
    }
}

fn hex(digest: u64) -> String {
    format!("{digest:016x}")
}
