//! Backtraces of a stripped binary, as addresses that `addr2line` resolves with the release's symbols.

use std::{backtrace::Backtrace, fs};

/// The current thread's call stack, as addresses in the executable file.
pub(crate) fn addresses() -> String {
    let base = load_address().unwrap_or(0);
    // Stable Rust exposes the frames only as text.
    let frames = format!("{:#}", Backtrace::force_capture());
    let addresses = frames.split_whitespace().filter_map(|word| {
        // A return address points after its call, possibly into the next function.
        u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()?.checked_sub(base + 1)
    });
    addresses.map(|address| format!("{address:#x}")).collect::<Vec<_>>().join(" ")
}

/// Where the kernel loaded the executable, if it is position-independent.
fn load_address() -> Option<u64> {
    let executable = fs::read_link("/proc/self/exe").ok()?;
    let maps = fs::read_to_string("/proc/self/maps").ok()?;
    let first = maps.lines().find(|line| line.ends_with(&*executable.to_string_lossy()))?;
    let start = u64::from_str_radix(first.split_once('-')?.0, 16).ok()?;
    // Executables with fixed addresses are linked below 4 GiB, and the others are loaded above.
    (start > u64::from(u32::MAX)).then_some(start)
}
