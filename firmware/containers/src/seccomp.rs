//! Builds a seccomp filter that matches Docker's default profile.
//!
//! libcontainer supports seccomp only through a C library. The filter is generated here and
//! installed by the helper's executor just before `execve`.

mod architecture;
mod filter;
mod profile;

use std::{io, mem::size_of};

use nix::{libc, sys::prctl};

use self::architecture::ARCHITECTURES;
pub(crate) use self::filter::Instruction;

/// The filter for a container with this capability mask.
pub(crate) fn program(capabilities: u64) -> Vec<Instruction> {
    let programs = ARCHITECTURES.iter().map(|architecture| {
        let rules = profile::rules(architecture.number, capabilities);
        (architecture.audit, filter::by_number(&rules))
    });
    filter::by_architecture(programs)
}

/// Installs the filter permanently. That requires `CAP_SYS_ADMIN` or `no_new_privs`; a supervisor
/// that itself runs in a container may have to use the latter.
pub(crate) fn apply(program: &[Instruction]) -> io::Result<()> {
    #[repr(C)]
    struct Program {
        length: u16,
        instructions: *const Instruction,
    }
    const _: () = assert!(size_of::<Instruction>() == 8);
    let length = u16::try_from(program.len()).map_err(io::Error::other)?;
    let program = Program { length, instructions: program.as_ptr() };
    let set = || {
        // SAFETY: the structure and the instructions it points to live through the call, and have
        // the layout of `struct sock_fprog` and `struct sock_filter`.
        let result = unsafe {
            libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program)
        };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    match set() {
        Err(error) if error.raw_os_error() == Some(libc::EACCES) => {
            prctl::set_no_new_privs()?;
            set()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests;
