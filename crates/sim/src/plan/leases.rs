//! The plan for lease reads.

use std::fmt;

/// How nodes are set up for leases. Each start draws its settings anew.
#[derive(Clone, Copy, Debug)]
pub struct LeasePlan {
    /// Share of starts with leases on.
    pub share: f64,
    /// Share of starts with an election timeout that ends before a promise does.
    pub impatience: f64,
}

impl fmt::Display for LeasePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [share, impatience] = [self.share, self.impatience].map(|it| it * 100.0);
        write!(f, "leases in {share:.0} % of starts, short timeouts in {impatience:.0} %")
    }
}
