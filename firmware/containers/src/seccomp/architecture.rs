//! The ABIs that a node can run, and their system call numbers.

#[cfg(any(target_arch = "aarch64", test))]
pub(super) const ARM: [Architecture; 2] = [
    Architecture { audit: 0xc000_00b7, number: aarch64 },
    Architecture { audit: 0x4000_0028, number: arm },
];
#[cfg(any(target_arch = "x86_64", test))]
pub(super) const X86: [Architecture; 2] = [
    Architecture {
        audit: 0xc000_003e,
        number: |name| name.parse().ok().map(|call: syscalls::x86_64::Sysno| call as u32),
    },
    Architecture {
        audit: 0x4000_0003,
        number: |name| name.parse().ok().map(|call: syscalls::x86::Sysno| call as u32),
    },
];

/// The native ABI, then its 32-bit predecessor.
#[cfg(target_arch = "aarch64")]
pub(super) const ARCHITECTURES: [Architecture; 2] = ARM;
#[cfg(target_arch = "x86_64")]
pub(super) const ARCHITECTURES: [Architecture; 2] = X86;

/// A system call ABI.
pub(super) struct Architecture {
    /// The kernel's `AUDIT_ARCH_*` value.
    pub(super) audit: u32,
    /// The number of a system call, if the ABI has it.
    pub(super) number: fn(&str) -> Option<u32>,
}

#[cfg(any(target_arch = "aarch64", test))]
fn aarch64(name: &str) -> Option<u32> {
    let name = if name == "newfstatat" { "fstatat" } else { name };
    let number = name.parse::<syscalls::aarch64::Sysno>().ok()? as u32;
    // `syscalls` lists the `*_time64` calls, which only 32-bit ABIs have.
    (!(403..=423).contains(&number)).then_some(number)
}

#[cfg(any(target_arch = "aarch64", test))]
fn arm(name: &str) -> Option<u32> {
    // `syscalls` lacks ARM's private calls. No C library starts without `set_tls`.
    match name {
        "breakpoint" => Some(0xf_0001),
        "cacheflush" => Some(0xf_0002),
        "set_tls" => Some(0xf_0005),
        "memfd_secret" => Some(447),
        name => name.parse().ok().map(|call: syscalls::arm::Sysno| call as u32),
    }
}
