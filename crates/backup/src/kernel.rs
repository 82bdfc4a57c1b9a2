//! What the kernel tells about this process and its machine.

use std::fs;

/// The number behind `name` in a file of `/proc`.
pub fn kernel_number(file: &str, name: &str, radix: u32) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    u64::from_str_radix(rest.split_whitespace().next()?, radix).ok()
}
