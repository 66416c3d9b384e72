//! Skews one process's clock. Lab nodes share the host's, which no namespace can change.
//!
//! The C library reads the clock through the vDSO. This module appends a few instructions to the
//! process's copy and redirects the library's pointer to them.

use std::{
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::FileExt,
    process::Command,
};

/// Whether the machine code below matches the host's architecture.
pub(super) const IS_SUPPORTED: bool = cfg!(target_arch = "x86_64");

/// Makes the `clock_gettime` system call. For `CLOCK_REALTIME`, adds the eight-byte offset stored
/// after the code to the seconds.
const CODE: [u8; 24] = [
    0xb8, 228, 0, 0, 0, 0x0f, 0x05, // mov eax, 228; syscall
    0x85, 0xff, 0x75, 10, // test edi, edi; jnz to the end
    0x48, 0x8b, 0x0d, 6, 0, 0, 0, // mov rcx, [rip + 6]
    0x48, 0x01, 0x0e, // add [rsi], rcx
    0xc3, 0, 0, // ret
];

/// Advances a process's clock by `skew` seconds. Fails if the process has exited.
pub(crate) fn set(process: u32, skew: i64) -> io::Result<()> {
    let memory = File::options().read(true).write(true).open(format!("/proc/{process}/mem"))?;
    let maps = fs::read_to_string(format!("/proc/{process}/maps"))?;
    let read = |range: &Range<u64>| {
        let mut bytes = vec![0; range.clone().count()];
        memory.read_exact_at(&mut bytes, range.start).map(|()| bytes)
    };
    let vdso = maps
        .lines()
        .filter(|it| it.ends_with("[vdso]"))
        .find_map(range)
        .ok_or(io::ErrorKind::NotFound)?;
    let (original, patched) = (vdso.start + clock_gettime_offset(&read(&vdso)?)?, vdso.end - 32);
    memory.write_all_at(&[&CODE[..], &skew.to_ne_bytes()].concat(), patched)?;
    for data in
        maps.lines().filter(|it| it.contains(" rw-p ") && it.contains('/')).filter_map(range)
    {
        for (pointer, address) in read(&data)?.chunks(8).zip(data.step_by(8)) {
            if pointer == original.to_ne_bytes() {
                memory.write_all_at(&patched.to_ne_bytes(), address)?;
            }
        }
    }
    Ok(())
}

fn range(line: &str) -> Option<Range<u64>> {
    let mut numbers = line.split(['-', ' ']).map_while(|it| u64::from_str_radix(it, 16).ok());
    Some(numbers.next()?..numbers.next()?)
}

fn clock_gettime_offset(vdso: &[u8]) -> io::Result<u64> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, vdso)?;
    let symbols = Command::new("nm").arg("--dynamic").arg(file.path()).output()?.stdout;
    let symbols = String::from_utf8_lossy(&symbols);
    let line = symbols.lines().find(|line| line.contains("__vdso_clock_gettime"));
    let offset = line.and_then(|line| u64::from_str_radix(line.get(..16)?, 16).ok());
    Ok(offset.expect("the vDSO has the function"))
}

#[cfg(target_arch = "x86_64")]
#[tier::wide]
fn a_node_reports_the_skewed_time() {
    let lab = crate::lab::Lab::up(1);
    let year = |skew| {
        set(lab.daemon(1).expect("a daemon"), skew).expect("set the clock");
        lab.docker(1, &["info", "--format", "{{.SystemTime}}"])[..4].parse::<i64>().expect("a year")
    };
    assert_eq!(year(1_461 * 86_400) - year(0), 4);
}
