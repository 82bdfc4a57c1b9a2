//! Rate limit of snapshots to lagging followers: as fast as disks and links take them under a light
//! client load, and slow under a heavy one, because no client waits for a snapshot.

/// Bytes of pieces in one tick while clients want little: about 80 MB/s with ticks of 25 ms.
const IDLE_BYTES: usize = 2 << 20;
/// After so many ticks without any command, only the windows of the snapshots limit them.
const UNUSED_TICKS: u32 = 20;
/// Bytes in one tick at least, or the snapshot would never end: one piece, about 10 MB/s.
const LEAST_BYTES: usize = 256 << 10;
/// A byte that clients write takes so many from snapshots: it goes to every replica and disk.
const PER_CLIENT_BYTE: usize = 4;
/// A command counts as so many bytes, whatever it holds.
const COMMAND_BYTES: usize = 512;

/// The budget of one core for pieces of snapshots.
#[derive(Debug)]
pub(crate) struct SnapshotPace {
    /// Below zero when the last piece was larger than what was left.
    left_bytes: isize,
    /// What clients wanted since the last tick.
    client_bytes: usize,
    /// The same in the tick before.
    last_bytes: usize,
    /// Ticks since the last command.
    unused_ticks: u32,
}

impl Default for SnapshotPace {
    fn default() -> Self {
        Self {
            left_bytes: IDLE_BYTES.cast_signed(),
            client_bytes: 0,
            last_bytes: 0,
            unused_ticks: 0,
        }
    }
}

impl SnapshotPace {
    /// Counts a client command of this size.
    pub(crate) const fn command(&mut self, bytes: usize) {
        self.client_bytes = self.client_bytes.saturating_add(bytes + COMMAND_BYTES);
        self.unused_ticks = 0;
    }

    /// Refills the budget. Unused budget does not accumulate into a burst.
    pub(crate) fn tick(&mut self) {
        self.unused_ticks = self.unused_ticks.saturating_add(1);
        self.last_bytes = std::mem::take(&mut self.client_bytes);
        let taken = self.last_bytes.saturating_mul(PER_CLIENT_BYTE);
        let allowed = IDLE_BYTES.saturating_sub(taken).max(LEAST_BYTES).cast_signed();
        self.left_bytes = self.left_bytes.min(0) + allowed;
    }

    /// The commands of the last tick, where long ones count as several. Backups slow down by it.
    pub(crate) const fn load(&self) -> u64 {
        (self.last_bytes / COMMAND_BYTES) as u64
    }

    /// Whether the budget allows another piece.
    pub(crate) const fn may_send(&self) -> bool {
        self.left_bytes > 0
    }

    /// Charges a piece to the budget.
    pub(crate) const fn sent(&mut self, bytes: usize) {
        if self.unused_ticks < UNUSED_TICKS {
            self.left_bytes -= bytes.cast_signed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bytes sent in the tick after `commands` of `bytes` each, in pieces of 100 KB.
    fn sent_after(pace: &mut SnapshotPace, commands: usize, bytes: usize) -> usize {
        (0..commands).for_each(|_| pace.command(bytes));
        pace.tick();
        let mut sent = 0;
        while pace.may_send() {
            pace.sent(100_000);
            sent += 100_000;
        }
        sent
    }

    /// The more clients want, the less is sent, but never nothing; debts are paid, and pauses do
    /// not add up.
    #[test]
    fn snapshots_give_way_to_clients() {
        let mut pace = SnapshotPace::default();
        let cases = [(0, 0, 2_100_000), (500, 0, 1_100_000), (100, 4000, 300_000)];
        for (commands, bytes, want) in cases {
            pace = SnapshotPace::default();
            assert_eq!(sent_after(&mut pace, commands, bytes), want, "{commands} of {bytes}");
        }
        let busy: usize = (0..100).map(|_| sent_after(&mut pace, 10_000, 1000)).sum();
        assert!((26_000_000..=26_400_000).contains(&busy), "{busy} in 100 ticks, one piece each");
        (0..100).for_each(|_| pace.tick());
        pace.sent(1 << 30);
        assert!(pace.may_send(), "nobody is disturbed");
        assert_eq!(sent_after(&mut pace, 1, 0), 2_100_000, "no burst and no debt");
    }
}
