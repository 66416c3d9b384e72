//! zram swap, which fits a 700 MiB workload on a 512 MiB board without wearing the SD card, and the
//! memory locks that keep Bramble itself out of that swap.

mod headroom;

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::FileExt,
};

use nix::sys::mman::{MlockAllFlags, mlockall};

pub use self::headroom::keep_headroom;
use crate::{
    SystemPaths, board::kibibytes, disk::number, ioctl, modules::Modules, phase_output::PhaseOutput,
};

/// The device that the zram module creates.
const NAME: &str = "zram0";
/// The compression algorithms, in order of preference.
const ALGORITHMS: &[&str] = &["zstd", "lz4", "lzo-rle", "lzo"];
/// Used before any other swap.
const PRIORITY: u16 = 100;
/// The offset of the swap header, after the space reserved for a boot loader.
const HEADER: usize = 1024;
const SIGNATURE: &[u8; 10] = b"SWAPSPACE2";
/// Without this flag, a lock would allocate all reserved memory, such as the stacks of threads.
const ON_FIRST_USE: MlockAllFlags = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);

/// Keeps every page that this process uses in memory, from its first use on. A process whose pages
/// are in swap stalls for seconds while a container exhausts the memory. Children are not affected.
///
/// # Errors
/// If the process may not lock memory.
pub fn lock_used_pages() -> io::Result<()> {
    let flags = MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | ON_FIRST_USE;
    Ok(mlockall(flags)?)
}

/// Keeps PID 1 in memory, with the whole program. The daemon runs the same file, so it does not
/// wait for swap even in code that it runs for the first time.
pub(crate) fn lock_program(output: &mut PhaseOutput) {
    let locked = mlockall(MlockAllFlags::MCL_CURRENT).map_err(io::Error::from);
    if let Err(error) = locked.and_then(|()| lock_used_pages()) {
        output.warn(format!("failed to lock Bramble's program in memory: {error}"));
    }
}

/// Enables zram swap of half the memory size.
pub(crate) fn enable_zram(paths: &SystemPaths, modules: &Modules, output: &mut PhaseOutput) {
    let block = paths.sources.sys.join("block").join(NAME);
    if !block.exists() && modules.load("zram").is_err() {
        // A kernel without zram is not a fault.
        return;
    }
    match swap_on(paths) {
        Ok(bytes) => output.set_summary(format!("{} MiB of compressed swap", bytes >> 20)),
        Err(error) => output.warn(format!("failed to enable compressed swap: {error}")),
    }
}

fn swap_on(paths: &SystemPaths) -> io::Result<u64> {
    let block = paths.sources.sys.join("block").join(NAME);
    if number(&block.join("disksize")).is_some_and(|size| size != 0) {
        return Err(io::Error::other("the zram device is already in use"));
    }
    let meminfo = fs::read_to_string(paths.sources.proc.join("meminfo"))?;
    let total = kibibytes(&meminfo, "MemTotal:").ok_or(io::ErrorKind::InvalidData)?;
    let page = rustix::param::page_size();
    let bytes = size_of_swap(total, page);
    let available = fs::read_to_string(block.join("comp_algorithm")).unwrap_or_default();
    if let Some(algorithm) = best_algorithm(&available) {
        fs::write(block.join("comp_algorithm"), algorithm)?;
    }
    fs::write(block.join("disksize"), bytes.to_string())?;
    let device = paths.dev.join(NAME);
    let header = swap_header(bytes, page).ok_or(io::ErrorKind::InvalidInput)?;
    OpenOptions::new().write(true).open(&device)?.write_all_at(&header, 0)?;
    ioctl::swap_on(&device, PRIORITY)?;
    Ok(bytes)
}

/// Half of the memory, in whole pages.
fn size_of_swap(memory: u64, page: usize) -> u64 {
    let page = u64::try_from(page).unwrap_or(4096).max(1);
    memory / 2 / page * page
}

/// Chooses from the kernel's list, such as `lzo [lzo-rle] zstd`. Brackets mark the current one.
fn best_algorithm(available: &str) -> Option<&'static str> {
    let has = |name: &str| {
        available.split_ascii_whitespace().any(|field| field.trim_matches(['[', ']']) == name)
    };
    ALGORITHMS.iter().copied().find(|name| has(name))
}

/// The first page of a swap area, as `mkswap` writes it (`union swap_header` of linux/swap.h).
fn swap_header(bytes: u64, page: usize) -> Option<Vec<u8>> {
    let pages = u32::try_from(bytes / u64::try_from(page).ok()?).ok()?;
    let last_page = pages.checked_sub(1)?;
    let mut header = vec![0; page];
    header.get_mut(HEADER..HEADER + 4)?.copy_from_slice(&1_u32.to_ne_bytes());
    header.get_mut(HEADER + 4..HEADER + 8)?.copy_from_slice(&last_page.to_ne_bytes());
    let end = page.checked_sub(SIGNATURE.len())?;
    header.get_mut(end..)?.copy_from_slice(SIGNATURE);
    Some(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_available_algorithm_is_chosen() {
        assert_eq!(best_algorithm("lzo [lzo-rle] lz4 zstd \n"), Some("zstd"));
        assert_eq!(best_algorithm("lzo [lzo-rle]"), Some("lzo-rle"));
        assert_eq!(best_algorithm("deflate"), None);
    }

    #[test]
    fn the_header_is_as_mkswap_writes_it() {
        let header = swap_header(1 << 20, 4096).unwrap();
        assert_eq!(header.len(), 4096);
        assert_eq!(header[1024..1032], [1_u32.to_ne_bytes(), 255_u32.to_ne_bytes()].concat());
        assert_eq!(&header[4086..], SIGNATURE);
        assert!(swap_header(0, 4096).is_none());
        assert!(swap_header(1 << 20, 16).is_none());
    }

    #[test]
    fn half_of_memory_is_whole_pages() {
        assert_eq!(size_of_swap(1_000_000_001, 4096), 499_998_720);
        assert_eq!(size_of_swap(1 << 30, 16_384), 1 << 29);
    }
}
