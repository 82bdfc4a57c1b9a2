//! Divides `maxmemory` between data, clients and the value cache, in this order of precedence.

/// Data and the value cache leave this fraction to clients, so that a full node can be drained.
const CLIENTS_PART: u64 = 8;
/// The clients of a node get at least this: enough for a few of the longest log entries at once.
pub(super) const CLIENTS_BYTES_MIN: u64 = 64 << 20;
/// The value cache keeps this fraction on a full node, for its hottest values.
const CACHE_PART: u64 = 32;
/// A large command leaves this fraction to the hottest values, and to the small commands beside it.
const BESIDE_LARGE_PART: u64 = 16;
/// The copies of checkpoints fit beside a full node in its container up to this fraction. They are
/// larger only if most keys share a hash tag.
const CHECKPOINT_PART: u64 = 4;

/// During a load, this fraction of overhead does not count. A load needs more buffers than the
/// writes that filled its source, which may have been full. Half of it is the share of the clients,
/// who are refused meanwhile; the other half fits beside the node in its container.
const LOAD_PART: u64 = 4;

/// A measurement of a node's memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// `maxmemory`.
    pub(super) limit_bytes: u64,
    pub(super) resident_bytes: u64,
    /// The data of all cores, without their value caches.
    pub(super) data_bytes: u64,
    pub(super) cache_bytes: u64,
    /// See [`super::overhead`].
    pub(super) overhead_bytes: u64,
    /// See [`super::temporary`]. It leaves less for clients and caches, but not for data.
    pub(super) temporary_bytes: u64,
    /// Input and replies. As far as they are allocated, they are a part of the overhead.
    pub(super) client_bytes: u64,
    /// What the checkpoints of all cores may copy at once.
    pub(super) checkpoint_bytes: u64,
    /// The setting `prefault`.
    pub(super) prefault_bytes: u64,
    /// A restore or an import holds the cluster.
    pub(super) is_loading: bool,
}

impl Usage {
    /// The data at which the node is full.
    pub(super) fn data_bytes_max(&self) -> u64 {
        let kept_cache = self.cache_bytes.min(self.limit_bytes / CACHE_PART);
        // Whatever the overhead, a small node accepts some keys.
        let least = self.limit_bytes / 16 * 3;
        if !self.is_loading {
            return self.storable_bytes().saturating_sub(kept_cache).max(least);
        }
        let allowed = self.limit_bytes / LOAD_PART;
        let overhead_bytes = (self.overhead_bytes + kept_cache).saturating_sub(allowed);
        let resident_bytes = self.resident_bytes.saturating_sub(allowed / 2);
        Self { overhead_bytes, resident_bytes, ..*self }.storable_bytes().max(least + allowed / 2)
    }

    /// The room for the value caches.
    pub(super) fn cache_bytes_max(&self) -> u64 {
        let taken = self.data_bytes + self.temporary_bytes;
        self.storable_bytes().saturating_sub(taken).max(self.limit_bytes / CACHE_PART)
    }

    /// The pool of all clients. What they take of it is overhead, for which the caches shrink.
    pub(super) fn client_bytes_max(&self) -> u64 {
        let beside_data = self.overhead_bytes + self.temporary_bytes;
        let taken = self.data_bytes + beside_data.saturating_sub(self.client_bytes);
        let least = CLIENTS_BYTES_MIN.max(self.limit_bytes / CLIENTS_PART);
        self.limit_bytes.saturating_sub(taken).max(least)
    }

    /// What one large command could take if no client held memory. The caches shrink for it.
    pub(super) fn workspace_bytes_max(&self) -> u64 {
        let taken = self.data_bytes + self.overhead_bytes + self.limit_bytes / BESIDE_LARGE_PART;
        self.limit_bytes.saturating_sub(taken).max(self.limit_bytes / CLIENTS_PART)
    }

    /// Whether memory that is free but resident may soon be missed.
    pub(super) const fn is_tight(&self) -> bool {
        self.resident_bytes > self.limit_bytes / 4 * 3
    }

    /// The room for data and value caches together.
    fn storable_bytes(&self) -> u64 {
        let reserve = self.limit_bytes / CLIENTS_PART;
        let copies = self.checkpoint_bytes.saturating_sub(self.limit_bytes / CHECKPOINT_PART);
        let counted = (self.limit_bytes - reserve).saturating_sub(self.overhead_bytes + copies);
        // Deleted data counts as free, but new data of another size cannot use its blocks.
        match self.resident_bytes.checked_sub(self.limit_bytes.max(self.prefault_bytes + reserve)) {
            Some(excess) => counted.min(self.data_bytes.saturating_sub(excess)),
            None => counted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_leaves_room_for_the_copy_of_a_large_bucket() {
        for (checkpoint_bytes, want) in [(256, 896), (500, 652)] {
            let usage = Usage { limit_bytes: 1024, checkpoint_bytes, ..Usage::default() };
            assert_eq!(usage.data_bytes_max(), want);
        }
    }

    #[test]
    fn a_large_command_takes_the_memory_of_caches_and_clients_but_not_that_of_data() {
        let [limit_bytes, data_bytes, overhead_bytes] = [1024 << 20, 300 << 20, 40 << 20];
        for (temporary_bytes, want) in [(0, [856, 556, 684, 620]), (600 << 20, [856, 32, 128, 620])]
        {
            let usage = Usage {
                limit_bytes,
                data_bytes,
                overhead_bytes,
                temporary_bytes,
                ..Usage::default()
            };
            let shares = [
                usage.data_bytes_max(),
                usage.cache_bytes_max(),
                usage.client_bytes_max(),
                usage.workspace_bytes_max(),
            ];
            assert_eq!(shares.map(|it| it >> 20), want);
        }
    }

    #[test]
    fn the_buffers_of_a_load_do_not_count_up_to_a_bound() {
        // Of 1024: resident, data and overhead; then for data without a load, and with one.
        let cases = [
            ([100, 0, 100], [796, 896]),
            ([1100, 800, 300], [596, 852]),
            ([1200, 900, 300], [596, 852]),
            ([1400, 1000, 400], [496, 752]),
            ([2000, 0, 2000], [192, 320]),
        ];
        for ([resident_bytes, data_bytes, overhead_bytes], want) in cases {
            let usage = Usage {
                limit_bytes: 1024,
                resident_bytes,
                data_bytes,
                overhead_bytes,
                ..Usage::default()
            };
            let found =
                [false, true].map(|is_loading| Usage { is_loading, ..usage }.data_bytes_max());
            assert_eq!(found, want, "{resident_bytes}");
        }
    }

    #[test]
    fn data_comes_before_clients_and_clients_before_the_cache() {
        // MiB of 1024: resident, data, cache, overhead, clients; then for data, cache and clients.
        let cases = [
            ("empty", [40, 0, 0, 40, 0], [856, 856, 984]),
            ("full", [896, 856, 0, 40, 0], [856, 32, 128]),
            ("the cache yields to data", [896, 700, 156, 40, 0], [824, 156, 284]),
            ("the cache yields to clients", [996, 700, 156, 140, 100], [724, 56, 284]),
            ("deleted data is free", [896, 300, 0, 40, 0], [856, 556, 684]),
            ("unless the process is at its limit", [1030, 300, 0, 170, 0], [294, 32, 554]),
            ("some keys always fit", [2000, 0, 0, 2000, 0], [192, 32, 128]),
        ];
        for (name, used, want) in cases {
            let [resident_bytes, data_bytes, cache_bytes, overhead_bytes, client_bytes] =
                used.map(|it: u64| it << 20);
            let usage = Usage {
                limit_bytes: 1 << 30,
                resident_bytes,
                data_bytes,
                cache_bytes,
                overhead_bytes,
                client_bytes,
                ..Usage::default()
            };
            let shares =
                [usage.data_bytes_max(), usage.cache_bytes_max(), usage.client_bytes_max()];
            assert_eq!(shares.map(|it| it >> 20), want, "{name}");
        }
    }
}
