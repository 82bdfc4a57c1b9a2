//! The state of one run. It is made for each, so none of it reaches the next.

use std::cell::{Cell, RefCell};

use crate::budget::Budget;
use crate::error::{Result, bad_argument};
use crate::interpreter::Host;
use crate::json_settings::Instances;

/// What the functions that are written in Rust know of the current run.
pub(crate) struct Run<'a> {
    pub(crate) budget: &'a Budget,
    pub(crate) host: RefCell<&'a mut dyn Host>,
    /// `redis.setresp(3)` was called.
    pub(crate) is_resp3: Cell<bool>,
    /// The line of the script at which an uncaught error was raised.
    pub(crate) error_line: Cell<Option<usize>>,
    /// Bytes in the buffers of `gsub`.
    pub(crate) buffer_bytes: Cell<usize>,
    /// Calls of `redis.log`.
    pub(crate) log_lines: Cell<usize>,
    pub(crate) json: Instances,
    random: Cell<u64>,
}

impl<'a> Run<'a> {
    pub(crate) fn new(budget: &'a Budget, host: &'a mut dyn Host) -> Self {
        Self {
            budget,
            // Redis continues one sequence. Here no run may see the seed that another has chosen.
            random: Cell::new(scrambled(host.seed())),
            host: RefCell::new(host),
            is_resp3: Cell::new(false),
            error_line: Cell::new(None),
            buffer_bytes: Cell::new(0),
            log_lines: Cell::new(0),
            json: Instances::default(),
        }
    }

    /// Seeds the generator like `srand48` of POSIX, which Redis uses.
    pub(crate) fn seed(&self, seed: u32) {
        self.random.set(u64::from(seed) << 16 | 0x330E);
    }

    /// `math.random`.
    pub(crate) fn random(&self, first: Option<f64>, second: Option<f64>) -> Result<f64> {
        const RANGE: u64 = i32::MAX as u64;
        let state = self.random.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(11) % (1 << 48);
        self.random.set(state);
        let fraction = ((state >> 17) % RANGE) as f64 / RANGE as f64;
        let (low, high, position) = match (first, second) {
            (Some(low), Some(high)) => (low.trunc(), high.trunc(), 2),
            (Some(high), None) => (1.0, high.trunc(), 1),
            (None, _) => return Ok(fraction),
        };
        if low > high || (high - low).is_nan() {
            return Err(bad_argument(position, "random", "interval is empty"));
        }
        Ok((fraction * (high - low + 1.0)).floor() + low)
    }
}

/// The finalizer of SplitMix64. Without it, similar seeds would draw similar first numbers.
const fn scrambled(mut seed: u64) -> u64 {
    seed = (seed ^ (seed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    seed = (seed ^ (seed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    seed ^ (seed >> 31)
}
