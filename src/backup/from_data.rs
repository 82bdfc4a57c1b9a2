//! `coracle backup create --from-data`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use coracle_backup::salvage::{self, Report, Shard, Transaction};
use coracle_backup::{Target, time_text};
use coracle_setup::fatal::{Exit, Fatal};
use serde_json::json;

use super::flags::Common;
use super::list::{and_users, partial_line, summary_json};
use super::screen::Screen;
use crate::text::{counted, line, named, size};

/// Transactions, and keys of one transaction or shard, in the text. JSON has more.
const SHOWN_MAX: usize = 8;

pub(super) fn run(
    common: &Common,
    target: &Target,
    dirs: &[PathBuf],
    choices: (BTreeSet<u8>, bool),
) -> Result<(), Fatal> {
    let (report, summary) = salvage::create(dirs, target, choices, &Screen::new())?;
    let text = shards(&report.shards) + &transactions(&report);
    let Some(summary) = summary else {
        common.print(&text, &json!({ "report": report }));
        return Err(Fatal::new(
            Exit::DataDamaged,
            "no backup was written",
            "shards are missing or damaged",
            "give the directories of more nodes, or accept the loss with --allow-missing",
        ));
    };
    let verdict = match report.is_complete {
        true => "it has every acknowledged write, and every transaction is whole or absent",
        false => "it may lack acknowledged writes, or parts of transactions",
    };
    let (keys, bytes) =
        (counted(summary.keys as usize, "key"), size(summary.bytes) + &and_users(&summary));
    let made = line(&format!("backup {} in {target} has {keys} with {bytes}", summary.number));
    let partial = partial_line(&summary).unwrap_or_default();
    common.print(&(text + &made + &partial + &line(verdict)), &summary_json(&summary));
    Ok(())
}

/// One paragraph for all shards with the same verdict.
fn shards(all: &[Shard]) -> String {
    let mut groups: BTreeMap<_, Vec<&Shard>> = BTreeMap::new();
    for shard in all {
        groups.entry((shard.verdict, &shard.reasons, &shard.diverged)).or_default().push(shard);
    }
    groups.values().map(|group| paragraph(group)).collect()
}

fn paragraph(group: &[&Shard]) -> String {
    let (first, numbers) = (group[0], group.iter().map(|it| it.shard).collect::<Vec<_>>());
    let (mut details, mut sources) = (first.reasons.clone(), BTreeMap::<_, Vec<_>>::new());
    for shard in group {
        shard.directories.iter().for_each(|dir| sources.entry(dir).or_default().push(shard.shard));
    }
    details.extend(sources.iter().map(|(dir, used)| match *used == numbers {
        true => format!("from {dir}"),
        false => format!("from {dir} for {}", named("shard", used)),
    }));
    details.extend(first.diverged.iter().map(|dir| format!("the replica in {dir} had diverged")));
    let times = || group.iter().filter_map(|it| it.time_ms);
    if let Some((earliest, latest)) = times().min().zip(times().max()) {
        let (earliest, latest) = (time_text(earliest), time_text(latest));
        details.push(match group {
            [only] => format!("up to entry {} of term {}, at {latest}", only.index, only.term),
            _ if earliest == latest => format!("last entries at {latest}"),
            _ => format!("last entries from {earliest} to {latest}"),
        });
    }
    let unconfirmed: u64 = group.iter().map(|it| it.unconfirmed_entries).sum();
    if unconfirmed > 0 {
        details.push(format!("entries applied but not known to be committed: {unconfirmed}"));
    }
    let lost: Vec<_> = group.iter().flat_map(|it| it.lost_keys.clone()).collect();
    details.extend((!lost.is_empty()).then(|| format!("lost: {}", keys(&lost, false))));
    let count = counted(group.iter().map(|it| it.keys as usize).sum(), "key");
    let head = line(&format!("{}: {}, {count}", named("shard", &numbers), first.verdict));
    details.iter().fold(head, |text, detail| text + &line(&format!("  {detail}")))
}

fn transactions(report: &Report) -> String {
    let Report { transactions_decided: decided, transactions_maybe_torn: torn, .. } = report;
    let mut text = line(&format!("transactions: {decided} had to be decided, {torn} may be torn"));
    text.extend(report.transactions.iter().take(SHOWN_MAX).map(transaction));
    if report.transactions.len() > SHOWN_MAX {
        text += "  the report in the backup has more, as has -o json\n";
    }
    if !report.unlisted_maybe_torn_in.is_empty() {
        let shards = named("shard", &report.unlisted_maybe_torn_in);
        text += &line(&format!(
            "  others MAY BE TORN in {shards}: a single replica logs no trace of them"
        ));
    }
    text
}

fn transaction(it: &Transaction) -> String {
    let torn = match &it.maybe_torn_in[..] {
        [] => String::new(),
        shards => format!("; MAY BE TORN in {}", named("shard", shards)),
    };
    let keys = keys(&it.keys, it.has_more_keys);
    line(&format!("  {}, because {}{torn}; keys: {keys}", it.outcome, it.reason))
}

fn keys(keys: &[String], has_more: bool) -> String {
    let shown = keys[..keys.len().min(SHOWN_MAX)].join(", ");
    match keys.len() {
        0 => "none known".to_owned(),
        count if count > SHOWN_MAX || has_more => shown + ", …",
        _ => shown,
    }
}
