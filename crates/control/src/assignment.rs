//! Minimum-cost assignment of items to bins: a minimum-cost flow by successive shortest paths.

use std::collections::{BTreeMap, VecDeque};

/// The bins that an item may go to, each with its cost, which is not negative.
pub(crate) type Choices = Vec<(usize, i64)>;

/// The penalty for exceeding a quota; more than the costs of all items together.
const CROWDING_COST: i64 = 1 << 32;
/// The penalty for each item in the bins of the same owner, which only breaks its ties.
const OWNER_COST: i64 = 1 << 16;
/// Beyond so many items, no bin yields to another of its owner. That makes each search visit all
/// bins, and evens out owners only by an item or two.
const YIELDING_ITEMS_MAX: usize = 256;

/// Items with the same choices are of one kind, which keeps the graph small.
struct Flow<'a> {
    quotas: &'a [usize],
    owners: &'a [u32],
    may_yield: bool,
    kinds: Vec<Choices>,
    /// For each bin, the items in it by their kind and cost.
    bins: Vec<BTreeMap<(usize, i64), Vec<usize>>>,
    loads: Vec<usize>,
}

/// Returns the bin of each item. The first goal is that bins exceed their quotas as little and as
/// evenly as possible, the second that their `owners` get equally many items, the last the lowest
/// cost. Owners are in ascending order, or left out. Each item needs at least one choice.
pub(crate) fn assign<K: Ord>(
    items: &[K],
    choices: impl Fn(&K) -> Choices,
    quotas: &[usize],
    owners: &[u32],
) -> Vec<usize> {
    let bins = vec![BTreeMap::new(); quotas.len()];
    let may_yield = items.len() <= YIELDING_ITEMS_MAX;
    let mut flow =
        Flow { quotas, owners, may_yield, kinds: Vec::new(), bins, loads: vec![0; quotas.len()] };
    let (mut kinds, mut waiting) = (BTreeMap::new(), Vec::new());
    for (item, key) in items.iter().enumerate() {
        let kind = *kinds.entry(key).or_insert_with(|| {
            flow.kinds.push(choices(key));
            flow.kinds.len() - 1
        });
        // Most items stay where they are, which needs no search.
        let is_free = |&&(bin, cost): &&(usize, i64)| cost == 0 && flow.loads[bin] < quotas[bin];
        match flow.kinds[kind].iter().find(is_free) {
            Some(&(bin, _)) => {
                flow.bins[bin].entry((kind, 0)).or_default().push(item);
                flow.loads[bin] += 1;
            }
            None => waiting.push((item, kind)),
        }
    }
    for (item, kind) in waiting {
        flow.insert(item, kind);
    }
    let mut result = vec![0; items.len()];
    for (bin, content) in flow.bins.iter().enumerate() {
        content.values().flatten().for_each(|&item| result[item] = bin);
    }
    result
}

/// The last step of the cheapest known way to give a bin one more item than it may keep.
#[derive(Clone, Copy)]
enum Step {
    /// `from` is the bin that the item leaves, and its cost there; `None` for the new item.
    Item { kind: usize, cost: i64, from: Option<(usize, i64)> },
    /// It keeps one less, because this other bin of its owner keeps one more.
    Yield(usize),
}

impl Flow<'_> {
    /// Adds an item, which may push a chain of others into other bins.
    fn insert(&mut self, item: usize, kind: usize) {
        let steps = self.cheapest_steps(kind);
        let mut owned = vec![0; self.loads.len()];
        let mut first = 0;
        for bins in self.owners.chunk_by(|a, b| a == b) {
            let range = first..first + bins.len();
            first = range.end;
            owned[range.clone()].fill(self.loads[range].iter().sum::<usize>() as i64);
        }
        let price = |bin: usize| {
            Some((steps[bin]?.0 + self.crowding(bin, 1) + owned[bin] * OWNER_COST, bin))
        };
        let (_, mut bin) = (0..self.loads.len()).filter_map(price).min().expect("it has a choice");
        self.loads[bin] += 1;
        loop {
            match steps[bin].expect("the path leads back").1 {
                Step::Yield(to) => {
                    self.loads[bin] -= 1;
                    self.loads[to] += 1;
                    bin = to;
                }
                Step::Item { kind, cost, from } => {
                    let pushed =
                        from.and_then(|(from, cost)| self.bins[from].get_mut(&(kind, cost))?.pop());
                    self.bins[bin].entry((kind, cost)).or_default().push(pushed.unwrap_or(item));
                    let Some((from, _)) = from else { return };
                    bin = from;
                }
            }
        }
    }

    /// The penalty for the last item of a bin, if it had so many more.
    fn crowding(&self, bin: usize, more: usize) -> i64 {
        (self.loads[bin] + more).saturating_sub(self.quotas[bin]) as i64 * CROWDING_COST
    }

    /// Bellman-Ford. It ends because the flow so far is a cheapest one: no cycle is negative.
    fn cheapest_steps(&self, kind: usize) -> Vec<Option<(i64, Step)>> {
        let mut steps: Vec<Option<(i64, Step)>> = vec![None; self.bins.len()];
        let mut totals = vec![i64::MAX; self.kinds.len()];
        // By the first bin of each owner: the cheapest way to give that one more item.
        let mut of_owners = vec![i64::MAX; self.bins.len()];
        totals[kind] = 0;
        let choices = |kind: usize, before, from| {
            self.kinds[kind]
                .iter()
                .map(move |&(bin, cost)| (bin, before + cost, Step::Item { kind, cost, from }))
        };
        let mut queue: VecDeque<_> = choices(kind, 0, None).collect();
        while let Some((bin, total, step)) = queue.pop_front() {
            if steps[bin].is_some_and(|(known, _)| known <= total) {
                continue;
            }
            steps[bin] = Some((total, step));
            for (&(other, paid), items) in &self.bins[bin] {
                if !items.is_empty() && total - paid < totals[other] {
                    totals[other] = total - paid;
                    queue.extend(choices(other, total - paid, Some((bin, paid))));
                }
            }
            let owner = self.owners.get(bin).filter(|_| self.may_yield);
            let (Some(owner), Step::Item { .. }) = (owner, step) else { continue };
            let (first, kept) =
                (self.owners.partition_point(|it| it < owner), total + self.crowding(bin, 1));
            if kept < of_owners[first] {
                of_owners[first] = kept;
                let others = (first..self.owners.partition_point(|it| it <= owner))
                    .filter(|&it| self.loads[it] > 0);
                queue.extend(others.map(|it| (it, kept - self.crowding(it, 0), Step::Yield(bin))));
            }
        }
        steps
    }
}
