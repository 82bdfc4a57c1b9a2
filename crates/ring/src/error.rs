//! Errors of the setup of a ring, each with advice on how to fix it.

use std::io;

use rustix::process::{Resource, getrlimit};
use thiserror::Error;

/// Why a ring could not be set up. None of these goes away by trying again at once, except
/// [`SetupError::OutOfMemory`] shortly after another ring of the same user was closed.
#[derive(Debug, Error)]
pub enum SetupError {
    /// A field of the configuration is out of range.
    #[error("ring configuration: {field} is {value}, but must be {must_be}")]
    Config {
        /// The field's name.
        field: &'static str,
        /// The rejected value.
        value: u64,
        /// The allowed range.
        must_be: &'static str,
    },
    /// The kernel's io_uring lacks a feature that this crate needs.
    #[error(
        "io_uring of kernel {running} lacks {missing}; Linux 6.1 or newer is needed, 6.6 or newer \
         is recommended"
    )]
    KernelTooOld {
        /// The running kernel's release string.
        running: String,
        /// The missing feature.
        missing: &'static str,
    },
    /// There is no io_uring at all.
    #[error(
        "kernel {running} offers no io_uring: it is older than 5.1, built without \
         CONFIG_IO_URING, or a container's seccomp filter hides it (docker and podman: run with a \
         profile that allows io_uring_setup, io_uring_enter and io_uring_register)"
    )]
    Unavailable {
        /// The running kernel's release string.
        running: String,
    },
    /// The administrator or a sandbox forbids io_uring.
    #[error(
        "io_uring is forbidden here: `sysctl kernel.io_uring_disabled` is {sysctl} (0 allows it, \
         1 only for CAP_SYS_ADMIN and the group kernel.io_uring_group, 2 forbids it); if it is 0, \
         a seccomp filter is the cause (docker and podman: run with a profile that allows \
         io_uring_setup, io_uring_enter and io_uring_register)"
    )]
    Forbidden {
        /// The value of the sysctl, or `unreadable`.
        sysctl: String,
    },
    /// The kernel could not get, or may not lock, the memory of the queues.
    #[error(
        "not enough memory for a ring of {entries} entries and {buffers} receive buffers: the \
         limit of locked memory (`ulimit -l`, systemd LimitMEMLOCK=) is {limit}; raise it, or use \
         fewer entries; memory of a ring closed a moment ago is counted until the kernel has \
         cleaned up"
    )]
    OutOfMemory {
        /// The requested number of queue entries.
        entries: u32,
        /// The requested number of receive buffers.
        buffers: u16,
        /// The limit in bytes, or `unlimited`.
        limit: String,
    },
    /// No more file descriptors.
    #[error("no file descriptor is left for a ring (`ulimit -n`, systemd LimitNOFILE=): {source}")]
    TooManyFiles {
        /// EMFILE or ENFILE.
        source: io::Error,
    },
    /// Anything else.
    #[error("setting up a ring, step {step}: {source}")]
    Other {
        /// The setup step that failed.
        step: &'static str,
        /// The kernel's error.
        source: io::Error,
    },
    /// A thread for files could not be started.
    #[error(
        "cannot start a thread for files: {source}; raise the limit of processes (`ulimit -u`, \
         pids.max), or check the seccomp profile"
    )]
    NoThread {
        /// The kernel's error.
        source: io::Error,
    },
}

/// Classifies the error of a setup step, to give specific advice.
pub(crate) fn explain(
    step: &'static str,
    source: io::Error,
    config: &crate::RingConfig,
) -> SetupError {
    match source.raw_os_error() {
        Some(libc::ENOSYS) => SetupError::Unavailable { running: kernel_release() },
        Some(libc::EPERM | libc::EACCES) => SetupError::Forbidden { sysctl: disabled_sysctl() },
        Some(libc::EINVAL) => SetupError::KernelTooOld { running: kernel_release(), missing: step },
        Some(libc::ENOMEM) => SetupError::OutOfMemory {
            entries: config.entries,
            buffers: config.recv_buffer_count,
            limit: memlock_limit(),
        },
        _ => in_step(step)(source),
    }
}

/// The same for a step that has nothing to do with io_uring.
pub(crate) fn in_step(step: &'static str) -> impl Fn(io::Error) -> SetupError {
    move |source| match source.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => SetupError::TooManyFiles { source },
        _ => SetupError::Other { step, source },
    }
}

fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

fn disabled_sysctl() -> String {
    let value = std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
    value.as_deref().map_or("unreadable", str::trim).to_owned()
}

fn memlock_limit() -> String {
    let limit = getrlimit(Resource::Memlock).current;
    limit.map_or("unlimited".to_owned(), |bytes| format!("{bytes} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_names_its_remedy() {
        let cases: &[(i32, &str)] = &[
            (libc::ENOSYS, "CONFIG_IO_URING"),
            (libc::EPERM, "kernel.io_uring_disabled"),
            (libc::EINVAL, "Linux 6.1"),
            (libc::ENOMEM, "LimitMEMLOCK"),
            (libc::EMFILE, "LimitNOFILE"),
            (libc::EIO, "step queues"),
        ];
        for &(code, want) in cases {
            let source = io::Error::from_raw_os_error(code);
            let text = explain("queues", source, &crate::RingConfig::default()).to_string();
            assert!(text.contains(want), "errno {code}: {text}");
        }
    }
}
