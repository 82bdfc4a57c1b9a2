//! Preflight checks of the machine before the node starts, with explanations of what is missing.
//!
//! In: a configuration. Out: the first thing that makes starting impossible, as a [`Fatal`];
//! what is merely unwise, as warnings.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use coracle_ring::{Backend, Ring, RingConfig};
use rustix::fs::{Access, access, statfs};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};

use crate::config::{ByteSize, Config, available_bytes, usable_cpus};
use crate::data_dir::{chown_advice, is_used};
use crate::fatal::{Exit, Fatal};
use crate::open_files::{FIX, OWN_MIN, OpenFiles};

/// Nothing was written before this moment: 2024-01-01T00:00:00Z.
const CLOCK_MIN_SECONDS: u64 = 1_704_067_200;

/// Ports of a process that was just killed stay taken until the kernel has cleaned up its rings.
pub const PORTS_MAX: Duration = Duration::from_secs(3);
/// Pause before a taken port is tried again.
const PORTS_PAUSE: Duration = Duration::from_millis(20);

/// File systems that keep nothing for long, by their numbers in statfs(2), and when they lose it.
const VOLATILE: [(u32, &str); 3] = [
    (0x0102_1994, "in memory (tmpfs), and is lost with the next boot"),
    (0x8584_58f6, "in memory (ramfs), and is lost with the next boot"),
    (0x794c_7630, "on an overlay file system, and is lost when a container is replaced"),
];

/// Checks the machine and returns the warnings. Also raises the limits of open files and of locked
/// memory.
pub fn check(config: &mut Config) -> Result<Vec<String>, Fatal> {
    let mut warnings = Vec::new();
    cpus(config, &mut warnings)?;
    // Some kernels count the queues of io_uring against it.
    raise(Resource::Memlock);
    if config.required_backend() == Some(Backend::IoUring) {
        io_uring()?;
    }
    clock(SystemTime::now())?;
    open_files(config, &mut warnings)?;
    place(config, &mut warnings)?;
    warnings.extend(memory(config.maxmemory_bytes, available_bytes()));
    Ok(warnings)
}

/// Checks what the node is about to use: its directory, which must exist, and its ports.
pub fn check_directory_and_ports(config: &Config) -> Result<(), Fatal> {
    if config.requires_direct_io() {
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
            "put the data directory on ext4 or XFS, or set wal.direct_io = \"auto\"",
        )),
        // The existing data can still be read.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        Err(error) => Err(Fatal::new(
            Exit::DiskError,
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
        // At a first start, a CPU that the machine lacks is a mistake, and no limit of a container.
        let exists = Path::new(&format!("/sys/devices/system/cpu/cpu{cpu}")).exists();
        if config.pins_cores() || !(exists || is_used(&config.data_dir)) {
            return Err(Fatal::usage(
                format!("CPU {cpu} cannot be used"),
                allowed(),
                "correct `cores` (--cores), or the CPU set of the container",
            ));
        }
        warnings.push(format!("CPU {cpu} cannot be used, so no core is pinned: {}", allowed()));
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

/// Checks the place of the data directory, which need not exist yet.
fn place(config: &Config, warnings: &mut Vec<String>) -> Result<(), Fatal> {
    let dir = std::path::absolute(&config.data_dir).unwrap_or_else(|_| config.data_dir.clone());
    let Some(existing) = dir.ancestors().find(|it| it.is_dir()) else { return Ok(()) };
    let kind = statfs(existing).map_or(0, |it| it.f_type as u32);
    if let Some((_, fate)) = VOLATILE.iter().find(|(number, _)| *number == kind) {
        warnings
            .push(format!("the data in {} is {fate}; give it a disk or a volume", dir.display()));
    }
    let Some(volume) = config.volume().filter(|volume| dir.starts_with(volume)) else {
        return Ok(());
    };
    if access(existing, Access::WRITE_OK | Access::EXEC_OK) == Err(rustix::io::Errno::ACCESS) {
        return Err(Fatal::new(
            Exit::DiskError,
            format!("cannot write into {}", existing.display()),
            "it belongs to another user; Docker creates a missing folder of the host for root",
            chown_advice(volume)
                + ", on the host with the folder that is mounted there; or mount \
                a named volume, or start the container with --user and the folder's owner",
        ));
    }
    if !is_used(&dir) && ["dump.rdb", "appendonlydir"].iter().any(|it| volume.join(it).exists()) {
        let volume = volume.display();
        warnings
            .push(format!("{volume} has data of Redis, which is not loaded; see `coracle import`"));
    }
    Ok(())
}

fn io_uring() -> Result<(), Fatal> {
    let small = RingConfig { entries: 8, recv_buffer_count: 2, recv_buffer_bytes: 4096 };
    Ring::with_backend(small, Backend::IoUring).map(drop).map_err(|error| Fatal::setup(&error))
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

/// Lowers `maxclients` to what the limit of open files leaves at most. A running node lowers it
/// further as its logs and links grow.
fn open_files(config: &mut Config, warnings: &mut Vec<String>) -> Result<(), Fatal> {
    let wanted = config.maxclients;
    raise(Resource::Nofile);
    let files = OpenFiles::of(config);
    let (limit, left) = (files.limit, files.room_for_clients(0));
    if left >= u64::from(wanted) {
        return Ok(());
    }
    if left == 0 {
        let what = format!("this process may open only {limit} files");
        return Err(Fatal::failed(what, format!("a node needs {OWN_MIN} for itself"), FIX));
    }
    config.maxclients = u32::try_from(left).unwrap_or(u32::MAX);
    warnings.push(format!(
        "maxclients is {left} instead of {wanted}: only {limit} open files are allowed; {FIX}"
    ));
    Ok(())
}

/// A warning if the kernel would end the process before the node refuses data.
fn memory(maxmemory_bytes: u64, limit_bytes: Option<u64>) -> Option<String> {
    let limit = ByteSize(limit_bytes.filter(|&limit| limit <= maxmemory_bytes)?);
    Some(format!(
        "maxmemory is {}, but the machine or cgroup allows only {limit}: the kernel may kill the \
         node before it refuses writes; lower maxmemory, or give it more memory",
        ByteSize(maxmemory_bytes)
    ))
}

/// Raises a limit as far as this process may.
fn raise(resource: Resource) {
    let limit = getrlimit(resource);
    // Up to the maximum this is always allowed.
    let _ = setrlimit(resource, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Checks that every port is free, or becomes so within `patience`. Another process could still
/// take one before the node listens.
pub(crate) fn ports(config: &Config, patience: Duration) -> Result<(), Fatal> {
    let deadline = Instant::now() + patience;
    for (address, what) in config.listen_addresses() {
        retry_in_use(deadline, || probe(address))
            .map_err(|error| explain_bind(&address.to_string(), what, &error))?;
    }
    Ok(())
}

/// Binds a port. If it listened, it would take the connections of early clients, and reset them.
fn probe(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into()).map(|()| socket)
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
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("socket");
        socket.set_reuse_port(true).expect("SO_REUSEPORT");
        socket.bind(&"127.0.0.1:0".parse::<SocketAddr>().expect("address").into()).expect("bind");
        socket.listen(1).expect("listen");
        let address = socket.local_addr().expect("address").as_socket().expect("IPv4");
        let port = address.port();
        let free = if port > 60_000 { port - 100 } else { port + 100 };
        let config = config(&format!("--node 1=h:{port}/{free}/{}", free + 1));
        let error = ports(&config, Duration::ZERO).expect_err("in use");
        assert!(error.what.contains(&address.to_string()), "{error}");
        assert!(error.fix.contains("ss -ltnp"), "{error}");
    }

    #[test]
    fn no_client_connects_to_a_port_while_it_is_checked() {
        let socket = probe(([127, 0, 0, 1], 0).into()).expect("any port");
        let address = socket.local_addr().expect("address").as_socket().expect("IPv4");
        let error = std::net::TcpStream::connect(address).expect_err("nothing listens");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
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

    #[test]
    fn more_cores_than_cpus_are_only_warned_of() {
        let (count, mut warnings) = (usable_cpus().expect("known").len(), Vec::new());
        let config = test_config("--data-dir /nowhere --core-count 256");
        cpus(&config, &mut warnings).expect("they share the CPUs");
        assert!(count >= 256 || warnings[0].starts_with("256 cores share"), "{warnings:?}");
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
