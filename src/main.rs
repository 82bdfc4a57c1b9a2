//! The `coracle` binary. Its code is in a library, which Cargo compiles beside the server; a binary
//! has to wait until all other crates are finished.

fn main() -> std::process::ExitCode {
    coracle::run()
}
