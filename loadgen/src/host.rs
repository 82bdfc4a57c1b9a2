//! Description of the generator's machine, and the CPU time of its thread.

use procfs::process::Schedstat;
use procfs::{CpuInfo, Current as _, FromRead as _};
use serde::{Deserialize, Serialize};

/// The machine on which the generator ran.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Host {
    /// Number of CPUs that this process may use.
    pub cpus: usize,
    /// CPU model, as the kernel names it.
    pub cpu_model: String,
    /// Kernel release.
    pub kernel: String,
}

impl Host {
    /// Describes this machine. Unknown fields are empty.
    pub fn here() -> Self {
        let cpu_info = CpuInfo::current().ok();
        let model = cpu_info.as_ref().and_then(|it| it.model_name(0));
        Self {
            cpus: std::thread::available_parallelism().map_or(0, usize::from),
            cpu_model: model.unwrap_or_default().to_owned(),
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
        }
    }
}

/// CPU time of the calling thread so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ThreadTime {
    /// Time on a CPU.
    pub(crate) running_ns: u64,
    /// Time in the run queue, while other threads had the CPUs.
    pub(crate) waiting_ns: u64,
}

impl ThreadTime {
    /// `None` where the kernel keeps no such statistics.
    pub(crate) fn now() -> Option<Self> {
        let stat = Schedstat::from_file("/proc/thread-self/schedstat").ok()?;
        Some(Self { running_ns: stat.sum_exec_runtime, waiting_ns: stat.run_delay })
    }

    pub(crate) const fn since(self, earlier: Self) -> Self {
        Self {
            running_ns: self.running_ns.saturating_sub(earlier.running_ns),
            waiting_ns: self.waiting_ns.saturating_sub(earlier.waiting_ns),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_processors() {
        assert!(Host::here().cpus > 0);
    }
}
