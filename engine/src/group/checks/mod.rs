//! Divergence detection: compares the digests that the replicas of a group report for one log
//! index.
//!
//! Every replica gets every report and decides by the same rule, so nothing depends on who leads,
//! or on whether a faulty leader would admit it. The rule, for each bucket and for the log clock:
//! the digest of a majority is right, and a replica with another one has diverged. Without such a
//! majority no replica is known to be right.

mod steps;

use std::collections::VecDeque;

use coracle_raft::{GroupId, LogIndex, NodeId, Payload};

use crate::snapshot::consistency_state::{ConsistencyState, Standing};
use crate::sorted::{SortedMap, SortedSet};
use crate::values::bytes::checksummed;
use crate::{BucketId, Divergence};

/// Checks whose reports a replica keeps.
const KEPT: usize = 4;
/// Buckets that a report names.
const BUCKETS_NAMED_MAX: usize = 16;
/// Bytes of an encoded [`DigestReport`] before its digests.
const HEADER_BYTES: usize = 16;
/// Bytes of one digest.
const PART_BYTES: usize = 9;

/// The digests of a replica right after an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DigestReport {
    pub(crate) index: LogIndex,
    /// The log clock; none if a bucket came from later, and may have brought a later clock.
    pub(crate) clock: Option<u64>,
    /// Digests of the group's buckets in their order; none of a bucket that was not at this entry,
    /// because it came from a later snapshot.
    pub(crate) buckets: Vec<Option<u64>>,
}

impl DigestReport {
    /// Little-endian: group u32, digests u32, index u64; then for the clock and each bucket whether
    /// it is known, u8, and the clock or digest, u64.
    pub(crate) fn encode(&self, group: GroupId) -> Payload {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + (self.buckets.len() + 1) * PART_BYTES);
        let count = u32::try_from(self.buckets.len()).expect("at most 16384 buckets");
        bytes.extend_from_slice(&group.get().to_le_bytes());
        bytes.extend_from_slice(&count.to_le_bytes());
        bytes.extend_from_slice(&self.index.get().to_le_bytes());
        for part in [self.clock].iter().chain(&self.buckets) {
            bytes.push(u8::from(part.is_some()));
            bytes.extend_from_slice(&part.unwrap_or(0).to_le_bytes());
        }
        checksummed(&bytes)
    }

    /// Decodes untrusted bytes in the format of [`DigestReport::encode`].
    pub(crate) fn parse(bytes: &[u8]) -> Option<(GroupId, Self)> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let narrow = |at: usize| header[at..at + 4].try_into().map(u32::from_le_bytes).ok();
        let wide = |at: usize| header[at..at + 8].try_into().map(u64::from_le_bytes).ok();
        let count = narrow(4)? as usize;
        let (parts, left) = rest.as_chunks::<PART_BYTES>();
        if parts.len().checked_sub(1) != Some(count) || !left.is_empty() {
            return None;
        }
        let part = |part: &[u8; PART_BYTES]| {
            let (&known, digest) = part.split_first()?;
            let digest = u64::from_le_bytes(digest.try_into().ok()?);
            (known <= 1).then_some((known == 1).then_some(digest))
        };
        let (first, buckets) = parts.split_first()?;
        let (index, clock) = (LogIndex::new(wide(8)?), part(first)?);
        let buckets = buckets.iter().map(part).collect::<Option<Vec<_>>>()?;
        Some((GroupId::new(narrow(0)?), Self { index, clock, buckets }))
    }

    /// Sum over all buckets.
    pub(crate) fn digest(&self) -> u64 {
        self.buckets.iter().flatten().fold(0, |sum, digest| sum.wrapping_add(*digest))
    }

    /// Whether every part is known.
    fn is_complete(&self) -> bool {
        self.clock.is_some() && self.buckets.iter().all(Option::is_some)
    }

    /// What is compared: the buckets, then the log clock.
    fn part(&self, at: usize) -> Option<u64> {
        if at == self.buckets.len() { self.clock } else { *self.buckets.get(at)? }
    }
}

/// The result of comparing the reports for one entry.
#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    /// Replicas that hold something else than a majority, in any part.
    differing: SortedSet<NodeId>,
    /// Replicas that hold what a majority holds, in every part.
    agreeing: SortedSet<NodeId>,
    /// Parts that are not the same everywhere.
    parts: Vec<usize>,
    /// In some part there is no majority.
    undecided: bool,
}

/// Compares what was said of one entry by some of `replicas` replicas.
fn judge(said: &[(NodeId, &DigestReport)], replicas: usize) -> Verdict {
    let majority = replicas / 2 + 1;
    let mut verdict =
        Verdict { agreeing: said.iter().map(|&(node, _)| node).collect(), ..Verdict::default() };
    let parts = said.first().map_or(0, |(_, first)| first.buckets.len() + 1);
    for part in 0..parts {
        let count =
            |wanted| said.iter().filter(|(_, said)| said.part(part) == Some(wanted)).count();
        let held: SortedSet<u64> = said.iter().filter_map(|(_, said)| said.part(part)).collect();
        let right = held.iter().copied().find(|&value| count(value) >= majority);
        if held.len() > 1 {
            verdict.parts.push(part);
            verdict.undecided |= right.is_none();
        }
        for &(node, said) in said {
            let held = said.part(part);
            if right.is_none() || held != right {
                verdict.agreeing.remove(&node);
            }
            if right.is_some() && held.is_some() && held != right {
                verdict.differing.insert(node);
            }
        }
    }
    verdict
}

/// A check of this replica that some buckets have not reached: they wait for a value.
#[derive(Debug)]
struct Open {
    said: DigestReport,
    waiting: usize,
}

/// The consistency checks of one group, as one replica sees them.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The reports of each replica, oldest first.
    said: SortedMap<NodeId, VecDeque<DigestReport>>,
    open: VecDeque<Open>,
    standing: Standing,
    /// Replicas that are known to have diverged.
    diverged: SortedSet<NodeId>,
    /// The index of the newest check that was compared.
    compared: LogIndex,
    /// What was reported last: entry, standing, who diverged.
    reported: Option<(LogIndex, Standing, SortedSet<NodeId>)>,
    /// The tick at which the next check is due, while this replica leads.
    due: Option<u64>,
}

impl Checks {
    /// Restores the checks of replica `me` from the state that it recorded before its restart.
    pub(crate) fn resumed(me: NodeId, last: ConsistencyState) -> Self {
        let ConsistencyState { standing, index } = last;
        let diverged = SortedSet::from_iter((standing == Standing::Diverged).then_some(me));
        let reported = (standing != Standing::Agreed).then(|| (index, standing, diverged.clone()));
        Self { standing, diverged, compared: index, reported, ..Self::default() }
    }

    pub(crate) const fn standing(&self) -> Standing {
        self.standing
    }

    /// As leader: makes the next check due at this tick.
    pub(crate) const fn schedule(&mut self, tick: u64) {
        self.due = Some(tick);
    }

    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// The state to record in the log.
    pub(crate) const fn state(&self) -> ConsistencyState {
        ConsistencyState { standing: self.standing, index: self.compared }
    }

    /// Whether this replica differs from a majority.
    pub(crate) fn is_diverged(&self) -> bool {
        self.standing == Standing::Diverged
    }

    /// Whether `node` is known to differ from a majority.
    pub(crate) fn has_diverged(&self, node: NodeId) -> bool {
        self.diverged.contains(&node)
    }

    /// Begins a check, to which [`Checks::put`] will add `waiting` buckets. Returns this replica's
    /// report if it is complete.
    pub(crate) fn begin(&mut self, said: DigestReport, waiting: usize) -> Option<DigestReport> {
        if waiting == 0 {
            return Some(said);
        }
        if self.open.len() >= KEPT {
            self.open.pop_front();
        }
        self.open.push_back(Open { said, waiting });
        None
    }

    /// Adds a bucket that has reached the entry of a check, or was replaced by a later one.
    pub(crate) fn put(
        &mut self,
        index: LogIndex,
        bucket: usize,
        digest: Option<u64>,
    ) -> Option<DigestReport> {
        let at = self.open.iter().position(|open| open.said.index == index)?;
        let open = &mut self.open[at];
        *open.said.buckets.get_mut(bucket)? = digest;
        open.waiting -= 1;
        if open.waiting > 0 {
            return None;
        }
        self.open.remove(at).map(|open| open.said)
    }

    /// Records that a bucket has no digest at a check, so that it counts as equal to the others.
    pub(super) fn leave_out(&mut self, index: LogIndex, bucket: usize) {
        self.put(index, bucket, None);
    }

    /// Takes the report of `node`. Returns whether it is new and its entry still counts.
    pub(crate) fn take(&mut self, node: NodeId, said: DigestReport) -> bool {
        let kept = self.said.get_or_default(node);
        let at = kept.partition_point(|older| older.index < said.index);
        let is_too_old = at == 0 && kept.len() >= KEPT;
        if is_too_old || kept.get(at).is_some_and(|same| same.index == said.index) {
            return false;
        }
        kept.insert(at, said);
        if kept.len() > KEPT {
            kept.pop_front();
        }
        true
    }

    /// The complete reports of `node`, oldest first. The [digest](DigestReport::digest) of any
    /// other lacks some buckets, so it differs from those of replicas with the same data.
    pub(crate) fn complete_reports_of(&self, node: NodeId) -> impl Iterator<Item = &DigestReport> {
        self.said.get(&node).into_iter().flatten().filter(|it| it.is_complete())
    }

    /// The replicas that held the same as `me` at its newest check from `since` on that shows `me`
    /// to be right, `me` included, and those that held something else.
    ///
    /// A check shows that if a majority of `voters` agrees. Voters that are known to have diverged
    /// count towards it, as long as no other voter disagrees.
    pub(crate) fn confirmation(
        &self,
        me: NodeId,
        voters: &[NodeId],
        since: LogIndex,
    ) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        let mine = self.said.get(&me).filter(|_| !self.is_diverged())?;
        mine.iter().rev().filter(|own| own.index >= since && own.is_complete()).find_map(|own| {
            let (mut same, mut other) = (Vec::new(), Vec::new());
            for (&node, said) in self.said.iter() {
                match said.iter().find(|said| said.index == own.index && said.is_complete()) {
                    Some(said) if said == own => same.push(node),
                    Some(_) => other.push(node),
                    None => {}
                }
            }
            let votes = |nodes: &[NodeId]| nodes.iter().filter(|it| voters.contains(it)).count();
            let is_disputed = other.iter().any(|it| voters.contains(it) && !self.has_diverged(*it));
            let support = votes(&same) + if is_disputed { 0 } else { votes(&other) };
            (2 * support > voters.len()).then_some((same, other))
        })
    }

    /// Compares the reports for the entry at `index`. Returns the divergence to report, if any.
    pub(crate) fn compare(
        &mut self,
        (group, me): (GroupId, NodeId),
        voters: &[NodeId],
        index: LogIndex,
    ) -> Option<Divergence> {
        let find = |(&node, said): (&NodeId, &'_ VecDeque<DigestReport>)| {
            said.iter().find(|said| said.index == index).map(|said| (node, said.clone()))
        };
        let said: Vec<(NodeId, DigestReport)> = self.said.iter().filter_map(find).collect();
        let said: Vec<(NodeId, &DigestReport)> = said
            .iter()
            .filter(|(node, _)| voters.contains(node))
            .map(|(node, said)| (*node, said))
            .collect();
        let mine = said.iter().any(|&(node, _)| node == me);
        if !mine || said.len() < 2 || index < self.compared {
            return None;
        }
        let verdict = judge(&said, voters.len());
        self.compared = index;
        self.standing = if verdict.differing.contains(&me) {
            Standing::Diverged
        } else if verdict.agreeing.contains(&me) {
            Standing::Agreed
        } else if verdict.undecided && self.standing != Standing::Diverged {
            Standing::Undecided
        } else {
            // Only a majority that holds the same frees a replica that has diverged.
            self.standing
        };
        for &node in verdict.differing.iter() {
            self.diverged.insert(node);
        }
        self.diverged.retain(|node| voters.contains(node) && !verdict.agreeing.contains(node));
        self.report(group, index, &verdict, &said)
    }

    fn report(
        &mut self,
        group: GroupId,
        index: LogIndex,
        verdict: &Verdict,
        said: &[(NodeId, &DigestReport)],
    ) -> Option<Divergence> {
        let well = self.standing == Standing::Agreed && self.diverged.is_empty();
        if verdict.parts.is_empty() && (!well || self.reported.is_none()) {
            return None;
        }
        let news = (index, self.standing, self.diverged.clone());
        if self.reported.as_ref() == Some(&news) {
            return None;
        }
        self.reported = (!verdict.parts.is_empty()).then_some(news);
        let clock = said.first().map_or(0, |(_, first)| first.buckets.len());
        let buckets = verdict.parts.iter().filter(|&&part| part != clock);
        Some(Divergence {
            group,
            index,
            standing: self.standing,
            diverged: self.diverged.iter().copied().collect(),
            digests: said.iter().map(|&(node, said)| (node, said.digest())).collect(),
            // The caller knows which buckets these are.
            buckets: buckets
                .clone()
                .map(|&at| BucketId(at as u16))
                .take(BUCKETS_NAMED_MAX)
                .collect(),
            bucket_count: buckets.count(),
            clock_differs: verdict.parts.contains(&clock),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn said(index: u64, buckets: &[Option<u64>]) -> DigestReport {
        DigestReport { index: LogIndex::new(index), clock: Some(5), buckets: buckets.to_vec() }
    }

    fn node(n: u32) -> NodeId {
        NodeId::new(n)
    }

    proptest! {
        /// What is said arrives as it was, and no bytes make the reader panic.
        #[test]
        fn what_is_said_round_trips(
            buckets: Vec<Option<u64>>, index: u64, clock: Option<u64>, cut: usize,
        ) {
            let said = DigestReport { index: LogIndex::new(index), clock, buckets };
            let payload = said.encode(GroupId::new(7));
            prop_assert_eq!(payload.checksum(), coracle_crc::crc32c(payload.bytes()));
            let bytes = payload.bytes();
            prop_assert_eq!(DigestReport::parse(bytes), Some((GroupId::new(7), said)));
            prop_assert_eq!(DigestReport::parse(&bytes[..cut % bytes.len()]), None);
        }
    }

    /// Three replicas, one of them `me`: who is right, who is not, and when that is not known.
    #[test]
    fn a_majority_is_right_and_without_one_nobody_is() {
        type Case<'a> = (&'a str, &'a [(u32, Option<u64>)], Standing, &'a [u32]);
        let cases: &[Case<'_>] = &[
            ("all the same", &[(1, Some(4)), (2, Some(4)), (3, Some(4))], Standing::Agreed, &[]),
            (
                "another differs",
                &[(1, Some(4)), (2, Some(4)), (3, Some(5))],
                Standing::Agreed,
                &[3],
            ),
            ("I differ", &[(1, Some(5)), (2, Some(4)), (3, Some(4))], Standing::Diverged, &[1]),
            ("three ways", &[(1, Some(5)), (2, Some(4)), (3, Some(3))], Standing::Undecided, &[]),
            ("two differ, one is away", &[(1, Some(5)), (2, Some(4))], Standing::Undecided, &[]),
            ("one does not know", &[(1, Some(4)), (2, Some(4)), (3, None)], Standing::Agreed, &[]),
            ("I do not know", &[(1, None), (2, Some(4)), (3, Some(4))], Standing::Agreed, &[]),
        ];
        for &(name, values, standing, diverged) in cases {
            let mut checks = Checks::default();
            let mut reports = 0;
            for &(n, value) in values {
                assert!(checks.take(node(n), said(9, &[Some(1), value])), "{name}");
            }
            reports += usize::from(
                checks
                    .compare((GroupId::new(0), node(1)), &[1, 2, 3].map(node), LogIndex::new(9))
                    .is_some(),
            );
            assert_eq!(checks.standing(), standing, "{name}");
            assert_eq!(checks.diverged, diverged.iter().map(|&n| node(n)).collect(), "{name}");
            let differs = standing != Standing::Agreed || !diverged.is_empty();
            assert_eq!(reports, usize::from(differs), "{name}");
        }
    }

    /// A replica that has diverged stays out until a majority holds the same as it.
    #[test]
    fn only_agreement_with_a_majority_ends_a_divergence() {
        let mut checks = Checks::default();
        let mut hear = |index: u64, values: &[(u32, u64)]| {
            let mut last = None;
            for &(n, value) in values {
                checks.take(node(n), said(index, &[Some(value)]));
                let ids = (GroupId::new(0), node(1));
                last = checks.compare(ids, &[1, 2, 3].map(node), LogIndex::new(index)).or(last);
            }
            (checks.standing(), last)
        };
        assert_eq!(hear(1, &[(1, 4), (2, 5)]).0, Standing::Undecided);
        let (standing, report) = hear(1, &[(3, 5)]);
        assert_eq!(standing, Standing::Diverged);
        let report = report.unwrap();
        assert_eq!((report.diverged, report.bucket_count), (vec![node(1)], 1));
        assert_eq!(report.digests, [(node(1), 4), (node(2), 5), (node(3), 5)]);
        assert_eq!(hear(2, &[(1, 4), (2, 5)]).0, Standing::Diverged, "one alone decides nothing");
        let (standing, report) = hear(3, &[(1, 6), (2, 6)]);
        assert_eq!(standing, Standing::Agreed);
        assert_eq!(report.unwrap().bucket_count, 0);
        let (standing, report) = hear(1, &[(3, 4)]);
        assert_eq!((standing, report), (Standing::Agreed, None), "what is older tells nothing");
        assert_eq!(hear(4, &[(1, 7), (2, 7), (3, 7)]), (Standing::Agreed, None));
    }

    /// Buckets that wait for a value come later; what is remembered is bounded.
    #[test]
    fn checks_wait_for_their_buckets_and_are_bounded() {
        let mut checks = Checks::default();
        assert_eq!(checks.begin(said(1, &[Some(1), None, None]), 2), None);
        assert_eq!(checks.put(LogIndex::new(1), 2, Some(3)), None);
        assert_eq!(checks.put(LogIndex::new(9), 1, Some(3)), None, "no such check");
        let whole = said(1, &[Some(1), Some(2), Some(3)]);
        assert_eq!(checks.put(LogIndex::new(1), 1, Some(2)), Some(whole));
        for index in 0..100 {
            assert_eq!(checks.begin(said(index, &[None]), 1), None);
            assert!(checks.take(node(2), said(index + 10, &[None])));
            assert!(!checks.take(node(2), said(index + 10, &[None])), "once");
        }
        assert!(!checks.take(node(2), said(3, &[None])), "too old");
        assert_eq!((checks.open.len(), checks.said.get(&node(2)).unwrap().len()), (KEPT, KEPT));
    }

    /// A replica replays a check that is older than some buckets of its snapshot.
    #[test]
    fn a_report_that_lacks_a_bucket_is_not_shown() {
        let mut checks = Checks::default();
        let complete = said(81, &[Some(1), Some(2)]);
        assert!(checks.take(node(3), said(80, &[Some(1), None])));
        assert!(checks.take(node(3), complete.clone()));
        assert_eq!(Vec::from_iter(checks.complete_reports_of(node(3))), [&complete]);
    }
}
