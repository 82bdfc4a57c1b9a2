//! The `coracle` binary. Its code is in a library, which Cargo compiles beside the server; a binary
//! has to wait until all other crates are finished.

/// Values come and go at the rate of writes, on cold memory: this allocator keeps its lists out of
/// the freed blocks (figures in docs/benchmarks.md).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    coracle::run()
}
