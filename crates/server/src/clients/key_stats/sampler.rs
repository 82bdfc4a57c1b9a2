//! Picks the commands that are counted: all while there are few, and one in 64 under load.

/// The longest mean interval between two samples, in commands.
const INTERVAL_MAX: u32 = 64;
/// The interval doubles whenever so many keys have been counted within a tick.
const KEYS_PER_STEP: u32 = 32;

pub(super) struct Sampler {
    interval: u32,
    /// The commands that the next sample stands for, and how many of them are still to come.
    gap: u32,
    left: u32,
    /// Keys that were counted in this tick.
    keys: u32,
    random: fastrand::Rng,
}

impl Default for Sampler {
    fn default() -> Self {
        Self { interval: 1, gap: 1, left: 1, keys: 0, random: fastrand::Rng::with_seed(1) }
    }
}

impl Sampler {
    /// If this command is a sample, the number of commands that it stands for.
    #[inline]
    pub(super) fn pick(&mut self) -> Option<u32> {
        self.left -= 1;
        (self.left == 0).then(|| self.draw())
    }

    /// Accounts for the work on one key of a sample.
    pub(super) fn charge(&mut self) {
        self.keys += 1;
        if self.keys.is_multiple_of(KEYS_PER_STEP) {
            self.interval = INTERVAL_MAX.min(2 * self.interval);
        }
    }

    pub(super) fn tick(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        if keys < KEYS_PER_STEP / 2 {
            self.interval = (self.interval / 2).max(1);
        }
        // The end of a burst must not be blamed on whichever key comes next.
        if keys == 0 {
            self.draw();
        }
    }

    /// Begins another gap, and returns the last one. With a fixed length, a client that goes round
    /// its keys would always be caught at the same one.
    fn draw(&mut self) -> u32 {
        self.left = self.random.u32(1..2 * self.interval);
        std::mem::replace(&mut self.gap, self.left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_core_counts_few_commands_evenly_and_a_quiet_one_counts_all() {
        let (mut sampler, mut weights, mut samples) = (Sampler::default(), [0; 4], 0);
        for command in 0..400_000 {
            if let Some(weight) = sampler.pick() {
                sampler.charge();
                weights[command % 4] += weight;
                samples += 1;
            }
        }
        assert!(samples < 400_000 / 60, "{samples}");
        assert!(weights.iter().all(|it| (90_000..110_000).contains(it)), "{weights:?}");
        (0..8).for_each(|_| sampler.tick());
        assert_eq!([(); 3].map(|()| sampler.pick()), [Some(1); 3]);
    }
}
