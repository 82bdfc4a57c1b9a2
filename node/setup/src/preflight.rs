//! Preflight checks of the machine before the node starts, with explanations of what is missing.
//!
//! In: a configuration. Out: the first thing that makes starting impossible, as a [`Fatal`];
//! what is merely unwise, as warnings.

use std::fs;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use coracle_ring::{Ring, RingConfig};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::{ByteSize, Config, cgroup_limit_bytes, usable_cpus};
use crate::data_dir::is_used;
use crate::fatal::Fatal;

/// File descriptors a node needs beside its clients: logs, peers, listeners, rings.
const OWN_DESCRIPTORS: u64 = 512;
/// Nothing was written before this moment: 2024-01-01T00:00:00Z.
const CLOCK_MIN_SECONDS: u64 = 1_704_067_200;

/// Ports of a process that was just killed stay taken until the kernel has cleaned up its rings.
pub const PORTS_MAX: Duration = Duration::from_secs(3);
/// Pause before a taken port is tried again.
const PORTS_PAUSE: Duration = Duration::from_millis(20);

/// Bytes of memory that must be lockable: the background executors refuse to start with less.
const LOCKED_BYTES_MIN: u64 = 512 << 10;

/// Checks the machine and returns the warnings. Also raises the limits of open files and of locked
/// memory.
pub fn check(config: &mut Config) -> Result<Vec<String>, Fatal> {
    let mut warnings = Vec::new();
    cpus(config, &mut warnings)?;
    io_uring()?;
    clock(SystemTime::now())?;
    open_files(config, &mut warnings)?;
    locked_memory()?;
    warnings.extend(memory(config.maxmemory_bytes, cgroup_limit_bytes()));
    Ok(warnings)
}

/// Checks what the node is about to use: its directory, which must exist, and its ports.
pub fn check_directory_and_ports(config: &Config) -> Result<(), Fatal> {
    if config.wal.direct_io {
        direct_io(&config.data_dir)?;
    }
    ports(config, PORTS_MAX)
}

/// Checks that a file in `dir` can be opened with `O_DIRECT`; `dir` must exist.
pub fn direct_io(dir: &Path) -> Result<(), Fatal> {
    let probe = dir.join(".direct-io-probe");
    let result = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .custom_flags(libc::O_DIRECT)
        .open(&probe);
    // The file may not have been made at all.
    let _ = fs::remove_file(&probe);
    match result {
        Ok(_) => Ok(()),
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Err(Fatal::failed(
            format!("the file system of {} has no direct I/O", dir.display()),
            "it refuses O_DIRECT, as tmpfs and some overlays do",
            "put the data directory on ext4 or XFS, or set wal.direct_io = false (slower)",
        )),
        // The existing data can still be read.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        Err(error) => Err(Fatal::new(
            crate::fatal::Exit::DiskError,
            format!("cannot write into {}", dir.display()),
            error.to_string(),
            "",
        )),
    }
}

/// Checks that the configured CPUs exist and may be used.
pub(crate) fn cpus(config: &Config, warnings: &mut Vec<String>) -> Result<(), Fatal> {
    let usable = usable_cpus().map_err(|error| {
        Fatal::failed("cannot ask which CPUs may be used", error.to_string(), "")
    })?;
    let allowed = || {
        let names: Vec<_> = usable.iter().map(u16::to_string).collect();
        format!("this process may run on CPUs {}", names.join(","))
    };
    if let Some(cpu) = config.cores.iter().find(|cpu| !usable.contains(cpu)) {
        return Err(Fatal::usage(
            format!("CPU {cpu} cannot be used"),
            allowed(),
            "correct `cores` (--cores), or the CPU set of the container",
        ));
    }
    // Once the number is fixed, sharing CPUs is better than not starting.
    let count = config.cores.len();
    if config.is_set("core_count") && count > usable.len() && !is_used(&config.data_dir) {
        return Err(Fatal::usage(
            format!("`core_count` is {count}, but there are not as many CPUs"),
            allowed(),
            "lower `core_count` (--core-count), or let cores share CPUs, as with --cores 0,0",
        ));
    }
    let mut distinct = config.cores.clone();
    distinct.sort_unstable();
    distinct.dedup();
    if distinct.len() < config.cores.len() {
        warnings.push(format!(
            "{} cores share {} CPUs; latency suffers",
            config.cores.len(),
            distinct.len()
        ));
    }
    Ok(())
}

fn io_uring() -> Result<(), Fatal> {
    let small = RingConfig { entries: 8, recv_buffer_count: 2, recv_buffer_bytes: 4096 };
    Ring::new(small).map(drop).map_err(|error| Fatal::setup(&error))
}

fn clock(now: SystemTime) -> Result<(), Fatal> {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs();
    if since >= CLOCK_MIN_SECONDS {
        return Ok(());
    }
    Err(Fatal::failed(
        "the clock of this machine is not set",
        format!("it shows {since} seconds after 1970, which is before 2024"),
        "start a time service (chrony, systemd-timesyncd); keys with a Unix time as expiry go by \
         this clock",
    ))
}

/// Lowers `maxclients` to what the limit of open files leaves after the files of the node itself:
/// without a file for its next segment the log stops.
fn open_files(config: &mut Config, warnings: &mut Vec<String>) -> Result<(), Fatal> {
    let wanted = config.maxclients;
    let Some(limit) = raised(Resource::Nofile) else { return Ok(()) };
    // The Sentinel port takes as many connections again.
    let left = limit.saturating_sub(OWN_DESCRIPTORS) / config.sentinel_port().map_or(1, |_| 2);
    if left >= u64::from(wanted) {
        return Ok(());
    }
    let fix = "raise LimitNOFILE, or the hard limit that `ulimit -H -n` shows";
    if left == 0 {
        let what = format!("this process may open only {limit} files");
        return Err(Fatal::failed(what, format!("a node needs {OWN_DESCRIPTORS} for itself"), fix));
    }
    config.maxclients = u32::try_from(left).unwrap_or(u32::MAX);
    warnings.push(format!(
        "maxclients is {left} instead of {wanted}: only {limit} open files are allowed; {fix}"
    ));
    Ok(())
}

/// A warning if the kernel would end the process before the node refuses data.
fn memory(maxmemory_bytes: u64, limit_bytes: Option<u64>) -> Option<String> {
    let limit = ByteSize(limit_bytes.filter(|&limit| limit <= maxmemory_bytes)?);
    Some(format!(
        "maxmemory is {}, but the cgroup allows only {limit}: the kernel may kill the node before \
         it refuses writes; lower maxmemory, or give the container more memory",
        ByteSize(maxmemory_bytes)
    ))
}

fn locked_memory() -> Result<(), Fatal> {
    match raised(Resource::Memlock) {
        Some(limit) if limit < LOCKED_BYTES_MIN => Err(Fatal::failed(
            format!("this process may lock only {limit} bytes of memory"),
            format!("io_uring needs {LOCKED_BYTES_MIN}"),
            "raise LimitMEMLOCK, or the hard limit that `ulimit -H -l` shows, to 8 MiB or more",
        )),
        _ => Ok(()),
    }
}

/// Raises a limit as far as this process may. Returns the new limit, `None` for unlimited.
fn raised(resource: Resource) -> Option<u64> {
    let limit = getrlimit(resource);
    // Up to the maximum this is always allowed.
    let _ = setrlimit(resource, Rlimit { current: limit.maximum, maximum: limit.maximum });
    getrlimit(resource).current
}

/// Checks that every port is free, or becomes so within `patience`. Another process could still
/// take one before the node listens.
pub(crate) fn ports(config: &Config, patience: Duration) -> Result<(), Fatal> {
    let deadline = Instant::now() + patience;
    for (address, what) in config.listen_addresses() {
        retry_in_use(deadline, || TcpListener::bind(address))
            .map_err(|error| explain_bind(&address.to_string(), what, &error))?;
    }
    Ok(())
}

/// Tries to take a port until `deadline` as long as another process has it.
pub fn retry_in_use<T>(deadline: Instant, bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(PORTS_PAUSE);
            }
            result => return result,
        }
    }
}

/// Explains why a node cannot listen on an address.
pub fn explain_bind(address: &str, what: &str, error: &io::Error) -> Fatal {
    let fix = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "stop the process that listens there (ss -ltnp), or choose \
                                     other ports"
        }
        io::ErrorKind::AddrNotAvailable => "`bind` must name an address of this machine",
        io::ErrorKind::PermissionDenied => "choose ports above 1023",
        _ => "",
    };
    Fatal::failed(format!("cannot listen on {address} for {what}"), error.to_string(), fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_config;

    fn config(flags: &str) -> Config {
        test_config(&format!("--id 1 --cluster a --data-dir /nowhere {flags}"))
    }

    /// The error names a port that another process listens on, even if it does so with
    /// SO_REUSEPORT.
    #[test]
    fn a_used_port_is_named() {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None)
            .expect("socket");
        socket.set_reuse_port(true).expect("SO_REUSEPORT");
        socket
            .bind(&"127.0.0.1:0".parse::<std::net::SocketAddr>().expect("address").into())
            .expect("bind");
        socket.listen(1).expect("listen");
        let address = socket.local_addr().expect("address").as_socket().expect("IPv4");
        let port = address.port();
        let free = if port > 60_000 { port - 100 } else { port + 100 };
        let config = config(&format!("--node 1=h:{port}/{free}/{}", free + 1));
        let error = ports(&config, Duration::ZERO).expect_err("in use");
        assert!(error.what.contains(&address.to_string()), "{error}");
        assert!(error.fix.contains("ss -ltnp"), "{error}");
    }

    /// A port that becomes free in time is taken; other errors are not waited for.
    #[test]
    fn only_a_port_in_use_is_waited_for() {
        let later = Instant::now() + Duration::from_secs(60);
        let count = std::cell::Cell::new(0);
        let fail_twice = |kind: io::ErrorKind| {
            count.set(count.get() + 1);
            if count.get() <= 2 { Err(io::Error::from(kind)) } else { Ok(count.get()) }
        };
        let taken = retry_in_use(later, || fail_twice(io::ErrorKind::AddrInUse));
        assert_eq!(taken.expect("free in the end"), 3);
        count.set(0);
        let refused = retry_in_use(later, || fail_twice(io::ErrorKind::PermissionDenied));
        assert_eq!(refused.expect_err("at once").kind(), io::ErrorKind::PermissionDenied);
        count.set(0);
        let now = Instant::now();
        retry_in_use(now, || fail_twice(io::ErrorKind::AddrInUse)).expect_err("too late");
        assert_eq!(count.get(), 1);
    }

    /// A CPU this machine does not have is refused with those it has.
    #[test]
    fn missing_cpus_are_refused() {
        let mut warnings = Vec::new();
        let error =
            cpus(&config("--cores 1023 --node 1=h:1/2/3"), &mut warnings).expect_err("none");
        assert!(error.what.contains("1023") && error.cause.contains("CPUs 0"), "{error}");
        cpus(&config("--cores 0,0 --node 1=h:1/2/9"), &mut warnings).expect("exists");
        assert_eq!(warnings, ["2 cores share 1 CPUs; latency suffers"]);
    }

    /// The first start fixes the count, so a mistake in it must not pass.
    #[test]
    fn a_new_node_needs_a_cpu_for_each_counted_core() {
        let count = usable_cpus().expect("known").len();
        let check = |count: usize| {
            let config = test_config(&format!("--data-dir /nowhere --core-count {count}"));
            cpus(&config, &mut Vec::new()).map_err(|error| error.what)
        };
        assert_eq!(check(count.min(256)), Ok(()));
        assert!(count >= 256 || check(count + 1).is_err_and(|it| it.contains("`core_count`")));
    }

    #[test]
    fn a_budget_beyond_the_cgroup_is_warned_of() {
        let warning = memory(1 << 30, Some(512 << 20)).expect("too much");
        assert!(warning.contains("allows only 512MiB"), "{warning}");
        assert_eq!([memory(1 << 30, Some(2 << 30)), memory(1 << 30, None)], [None, None]);
    }

    /// A machine that lost its clock must not stamp requests.
    #[test]
    fn an_unset_clock_is_refused() {
        clock(UNIX_EPOCH + Duration::from_secs(CLOCK_MIN_SECONDS)).expect("the first second");
        let error = clock(UNIX_EPOCH + Duration::from_secs(100)).expect_err("1970");
        assert!(error.cause.contains("100"), "{error}");
    }

    /// This machine passes (if it lacks something, this test shows it first).
    #[test]
    fn the_ring_and_direct_io_work_here() {
        io_uring().expect("tests need io_uring");
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("temp dir");
        direct_io(dir.path()).expect("the source tree is on a real disk");
    }
}
