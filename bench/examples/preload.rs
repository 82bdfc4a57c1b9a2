//! A library that `cargo xtask bench counts` preloads into Coracle and Redis alike.
//!
//! It replaces each `fdatasync` by a sleep, so **nothing is durable with it**. It also stops the
//! monotonic clock of an event loop between its waits if asked to: under valgrind, every script
//! would otherwise count as long.
//!
//! The file in the variable `COUNTS_FILE` holds `Shared`. `rustc` builds this without Cargo.

#![expect(unsafe_code, reason = "it replaces functions of the C library")]

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_ulong, c_void};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::ptr;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

const CLOCK_MONOTONIC: c_int = 1;
const PROT_READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const RTLD_NEXT: isize = -1;

type Timespec = [i64; 2];
type Pointer = *mut c_void;

/// The words that `bench/harness/counters.py` sets and reads.
#[repr(C)]
struct Shared {
    sync_us: AtomicU64,
    stops_clock: AtomicU64,
    syncs: AtomicU64,
    slept_us: AtomicU64,
}

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> Pointer;
    fn mmap(at: Pointer, len: usize, prot: c_int, flags: c_int, fd: c_int, offset: i64) -> Pointer;
}

static SHARED: LazyLock<&Shared> = LazyLock::new(|| {
    let path = std::env::var_os("COUNTS_FILE").expect("the benchmark names the file");
    let file = File::options().read(true).write(true).open(path).expect("it has made the file");
    // SAFETY: the file is long enough, any bytes are valid, and the mapping is never removed.
    unsafe {
        let at = mmap(
            ptr::null_mut(),
            size_of::<Shared>(),
            PROT_READ_WRITE,
            MAP_SHARED,
            file.as_raw_fd(),
            0,
        );
        assert_ne!(at.addr(), usize::MAX, "the file cannot be mapped");
        &*at.cast()
    }
});

/// The functions that this library hides.
struct Originals {
    clock_gettime: unsafe extern "C" fn(c_int, *mut Timespec) -> c_int,
    epoll_wait: unsafe extern "C" fn(c_int, Pointer, c_int, c_int) -> c_int,
    ppoll: unsafe extern "C" fn(Pointer, c_ulong, Pointer, Pointer) -> c_int,
}

static ORIGINALS: LazyLock<Originals> = LazyLock::new(|| {
    // SAFETY: the C library has these functions, with the types of the fields.
    unsafe {
        Originals {
            clock_gettime: original(c"clock_gettime"),
            epoll_wait: original(c"epoll_wait"),
            ppoll: original(c"ppoll"),
        }
    }
});

thread_local! {
    /// The end of this thread's last wait, if its clock is stopped.
    static WOKE: Cell<Option<Timespec>> = const { Cell::new(None) };
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(_: c_int) -> c_int {
    let began = SystemTime::now();
    std::thread::sleep(Duration::from_micros(SHARED.sync_us.load(Relaxed)));
    SHARED.syncs.fetch_add(1, Relaxed);
    SHARED.slept_us.fetch_add(began.elapsed().unwrap_or_default().as_micros() as u64, Relaxed);
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
    // SAFETY: the caller gives a valid pointer.
    unsafe {
        let Some(woke) = WOKE.get().filter(|_| clock == CLOCK_MONOTONIC) else {
            return (ORIGINALS.clock_gettime)(clock, time);
        };
        time.write(woke);
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(fd: c_int, events: Pointer, count: c_int, ms: c_int) -> c_int {
    let stops_clock = SHARED.stops_clock.load(Relaxed) != 0;
    // SAFETY: the arguments are passed on as they are.
    let ready = unsafe { (ORIGINALS.epoll_wait)(fd, events, count, ms) };
    WOKE.set(stops_clock.then(true_time));
    ready
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ppoll(fds: Pointer, count: c_ulong, time: Pointer, mask: Pointer) -> c_int {
    // SAFETY: the arguments are passed on as they are.
    let ready = unsafe { (ORIGINALS.ppoll)(fds, count, time, mask) };
    WOKE.set(WOKE.get().map(|_| true_time()));
    ready
}

fn true_time() -> Timespec {
    let mut time = [0; 2];
    // SAFETY: the pointer is valid.
    unsafe { (ORIGINALS.clock_gettime)(CLOCK_MONOTONIC, &raw mut time) };
    time
}

/// # Safety
/// `F` must be the type of that function.
unsafe fn original<F>(name: &CStr) -> F {
    // SAFETY: the caller vouches for the type.
    unsafe { std::mem::transmute_copy(&dlsym(RTLD_NEXT, name.as_ptr())) }
}
