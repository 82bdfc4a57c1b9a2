//! Minimum-cost assignment of items to bins: a minimum-cost flow by successive shortest paths.

use std::collections::{BTreeMap, VecDeque};

/// The bins that an item may go to, each with its cost, which is not negative.
pub(crate) type Choices = Vec<(usize, i64)>;

/// The penalty for exceeding a quota; more than the costs of all items together.
const CROWDING_COST: i64 = 1 << 32;

/// Items with the same choices are of one kind, which keeps the graph small.
struct Flow {
    kinds: Vec<Choices>,
    /// For each bin, the items in it by their kind and cost.
    bins: Vec<BTreeMap<(usize, i64), Vec<usize>>>,
    loads: Vec<usize>,
}

/// Returns the bin of each item. The first goal is that bins exceed their quotas as little and as
/// evenly as possible, the second is the lowest cost. Each item needs at least one choice.
pub(crate) fn assign<K: Ord>(
    items: &[K],
    choices: impl Fn(&K) -> Choices,
    quotas: &[usize],
) -> Vec<usize> {
    let bins = vec![BTreeMap::new(); quotas.len()];
    let mut flow = Flow { kinds: Vec::new(), bins, loads: vec![0; quotas.len()] };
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
        flow.insert(item, kind, quotas);
    }
    let mut result = vec![0; items.len()];
    for (bin, content) in flow.bins.iter().enumerate() {
        content.values().flatten().for_each(|&item| result[item] = bin);
    }
    result
}

/// The last step of the cheapest known way to give a bin one more item.
#[derive(Clone, Copy)]
struct Step {
    total: i64,
    kind: usize,
    cost: i64,
    /// The bin that the item leaves, and its cost there; `None` for the new item.
    from: Option<(usize, i64)>,
}

impl Flow {
    /// Adds an item, which may push a chain of others into other bins.
    fn insert(&mut self, item: usize, kind: usize, quotas: &[usize]) {
        let steps = self.cheapest_steps(kind);
        let price = |bin: usize| {
            let excess = (self.loads[bin] + 1).saturating_sub(quotas[bin]) as i64;
            Some((steps[bin]?.total + excess * CROWDING_COST, bin))
        };
        let (_, mut bin) = (0..quotas.len()).filter_map(price).min().expect("it has a choice");
        self.loads[bin] += 1;
        loop {
            let Step { kind, cost, from, .. } = steps[bin].expect("the path leads back");
            let pushed =
                from.and_then(|(from, cost)| self.bins[from].get_mut(&(kind, cost))?.pop());
            self.bins[bin].entry((kind, cost)).or_default().push(pushed.unwrap_or(item));
            let Some((from, _)) = from else { return };
            bin = from;
        }
    }

    /// Bellman-Ford. It ends because the flow so far is a cheapest one: no cycle is negative.
    fn cheapest_steps(&self, kind: usize) -> Vec<Option<Step>> {
        let mut steps: Vec<Option<Step>> = vec![None; self.bins.len()];
        let mut totals = vec![i64::MAX; self.kinds.len()];
        totals[kind] = 0;
        let mut queue = VecDeque::from([(kind, 0, None)]);
        while let Some((kind, before, from)) = queue.pop_front() {
            for &(bin, cost) in &self.kinds[kind] {
                let total = before + cost;
                if steps[bin].is_some_and(|known| known.total <= total) {
                    continue;
                }
                steps[bin] = Some(Step { total, kind, cost, from });
                for (&(other, paid), items) in &self.bins[bin] {
                    if !items.is_empty() && total - paid < totals[other] {
                        totals[other] = total - paid;
                        queue.push_back((other, total - paid, Some((bin, paid))));
                    }
                }
            }
        }
        steps
    }
}
