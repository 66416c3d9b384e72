//! The device filter for cgroup v2: a BPF program attached to the container's cgroup.
//!
//! On v1, libcgroups writes the device rules. On v2 it would need a C library to load a program,
//! and allows everything without one. This filter allows `mknod` for any device, subject to
//! capabilities, but access only to the default devices and those granted to the container.

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
    path::Path,
};

use nix::libc;
use oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};

/// The major and minor numbers of the default devices. `None` matches any minor number.
const DEVICES: [(i32, Option<i32>); 10] = [
    (1, Some(3)),    // null
    (1, Some(5)),    // zero
    (1, Some(7)),    // full
    (1, Some(8)),    // random
    (1, Some(9)),    // urandom
    (5, Some(0)),    // tty
    (5, Some(1)),    // console
    (5, Some(2)),    // ptmx
    (136, None),     // pts/*
    (10, Some(200)), // net/tun
];

const BLOCK: i32 = 1;
const CHARACTER: i32 = 2;
/// The access letters and their bits.
const ACCESSES: [(char, i32); 3] = [('m', MKNOD), ('r', 2), ('w', 4)];
const MKNOD: i32 = 1;

/// An allow rule. `None` is a wildcard.
#[derive(Debug, Clone, Copy, Default)]
struct Rule {
    kind: Option<i32>,
    major: Option<i32>,
    minor: Option<i32>,
    /// The denied access bits.
    denied: i32,
}

impl Rule {
    /// Converts an OCI rule; `None` for a deny rule.
    fn read(rule: &LinuxDeviceCgroup) -> Option<Self> {
        if !rule.allow() {
            return None;
        }
        let number = |number: Option<i64>| number.and_then(|it| i32::try_from(it).ok());
        let access = rule.access().as_deref().unwrap_or("rwm");
        let denied = ACCESSES.iter().filter(|(letter, _)| !access.contains(*letter));
        let kind = match rule.typ() {
            Some(LinuxDeviceType::B) => Some(BLOCK),
            Some(LinuxDeviceType::C) => Some(CHARACTER),
            _ => None,
        };
        let denied = denied.fold(0, |all, (_, bit)| all | bit);
        Some(Self { kind, major: number(rule.major()), minor: number(rule.minor()), denied })
    }

    /// Whether it allows all access to all devices.
    fn allows_everything(&self) -> bool {
        matches!(self, Self { kind: None, major: None, minor: None, denied: 0 })
    }
}

/// One BPF instruction.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

/// Attaches the filter to a cgroup of the unified hierarchy. `rules` are those of the container's
/// specification.
pub(super) fn attach(cgroup: &Path, rules: &[LinuxDeviceCgroup]) -> io::Result<()> {
    let rules: Vec<Rule> = rules.iter().filter_map(Rule::read).collect();
    if rules.iter().any(Rule::allows_everything) {
        return Ok(());
    }
    let relative = cgroup.strip_prefix("/").unwrap_or(cgroup);
    attach_at(&Path::new("/sys/fs/cgroup").join(relative), &rules)
}

fn attach_at(directory: &Path, rules: &[Rule]) -> io::Result<()> {
    const TYPE: u32 = 6; // BPF_CGROUP_DEVICE
    #[repr(C)]
    struct Attach {
        target: u32,
        program: u32,
        kind: u32,
        flags: u32,
    }
    let directory = File::open(directory)?;
    let program = load(&program(rules))?;
    let number = |file: i32| u32::try_from(file).map_err(io::Error::other);
    let attach = Attach {
        target: number(directory.as_raw_fd())?,
        program: number(program.as_raw_fd())?,
        kind: TYPE,
        flags: 0,
    };
    bpf(8, &attach)?; // BPF_PROG_ATTACH
    Ok(())
}

fn load(program: &[Instruction]) -> io::Result<OwnedFd> {
    const TYPE: u32 = 15; // BPF_PROG_TYPE_CGROUP_DEVICE
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        instructions: u64,
        license: u64,
        log: [u32; 2],
        log_buffer: u64,
        kernel_version: u32,
        flags: u32,
    }
    let load = Load {
        kind: TYPE,
        count: u32::try_from(program.len()).map_err(io::Error::other)?,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        log: [0; 2],
        log_buffer: 0,
        kernel_version: 0,
        flags: 0,
    };
    let file = bpf(5, &load)?; // BPF_PROG_LOAD
    // SAFETY: the kernel has just returned this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(file) })
}

fn bpf<T>(command: i32, attributes: &T) -> io::Result<i32> {
    // SAFETY: the attributes, and what they point to, live through the call; their layout is the
    // kernel's for this command, and their size is given.
    let result =
        unsafe { libc::syscall(libc::SYS_bpf, command, &raw const *attributes, size_of::<T>()) };
    match i32::try_from(result) {
        Ok(result) if result >= 0 => Ok(result),
        _ => Err(io::Error::last_os_error()),
    }
}

/// `struct bpf_cgroup_dev_ctx` is `access << 16 | type`, major, minor; 1 allows, 0 refuses.
fn program(rules: &[Rule]) -> Vec<Instruction> {
    const LOAD_WORD: u8 = 0x61;
    const COPY: u8 = 0xbf;
    const SHIFT_RIGHT: u8 = 0x77;
    const AND: u8 = 0x57;
    const SET: u8 = 0xb7;
    const JUMP_UNLESS_EQUAL: u8 = 0x55;
    const EXIT: u8 = 0x95;
    // Register 2 is the type, 3 the access, 4 the major, 5 the minor number; 1 is free after these.
    let make = |code, target: u8, source: u8, offset, value| Instruction {
        code,
        registers: source << 4 | target,
        offset,
        value,
    };
    let mut all = vec![
        make(LOAD_WORD, 2, 1, 0, 0),
        make(LOAD_WORD, 4, 1, 4, 0),
        make(LOAD_WORD, 5, 1, 8, 0),
        make(COPY, 3, 2, 0, 0),
        make(SHIFT_RIGHT, 3, 0, 0, 16),
        make(AND, 2, 0, 0, 0xffff),
        make(SET, 0, 0, 0, 1),
        // `mknod` alone is allowed.
        make(JUMP_UNLESS_EQUAL, 3, 0, 1, MKNOD),
        make(EXIT, 0, 0, 0, 0),
    ];
    let defaults = DEVICES.into_iter().map(|(major, minor)| Rule {
        kind: Some(CHARACTER),
        major: Some(major),
        minor,
        denied: 0,
    });
    for rule in defaults.chain(rules.iter().copied()) {
        // The rule's conditions. Each jumps to the next rule if it fails.
        let mut tests: Vec<(u8, i32)> = Vec::new();
        tests.extend(rule.kind.map(|kind| (2, kind)));
        tests.extend(rule.major.map(|major| (4, major)));
        tests.extend(rule.minor.map(|minor| (5, minor)));
        let mut steps = Vec::new();
        if rule.denied != 0 {
            steps.push(make(COPY, 1, 3, 0, 0));
            steps.push(make(AND, 1, 0, 0, rule.denied));
            tests.push((1, 0));
        }
        steps.extend(
            tests.iter().map(|(register, value)| make(JUMP_UNLESS_EQUAL, *register, 0, 0, *value)),
        );
        steps.push(make(EXIT, 0, 0, 0, 0));
        let length = steps.len();
        for (index, step) in steps.iter_mut().enumerate() {
            if step.code == JUMP_UNLESS_EQUAL {
                step.offset = i16::try_from(length - index - 1).unwrap_or(0);
            }
        }
        all.append(&mut steps);
    }
    all.extend([make(SET, 0, 0, 0, 0), make(EXIT, 0, 0, 0, 0)]);
    all
}

#[cfg(test)]
mod tests;
