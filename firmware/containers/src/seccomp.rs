//! The seccomp filter: what Docker's default profile lets through, as a program of our own.
//!
//! libcontainer knows seccomp only through a C library. The filter is written here and applied by
//! the helper's executor, just before the container's program is executed.

mod architecture;
mod filter;
mod profile;

use std::{io, mem::size_of};

use nix::{libc, sys::prctl};

use self::architecture::ARCHITECTURES;
pub(crate) use self::filter::Instruction;

/// The filter for a container with these capabilities, a bit each.
pub(crate) fn program(capabilities: u64) -> Vec<Instruction> {
    let programs = ARCHITECTURES.iter().map(|architecture| {
        let rules = profile::rules(architecture.number, capabilities);
        (architecture.audit, filter::by_number(&rules))
    });
    filter::by_architecture(programs)
}

/// Puts the filter over this process, for ever. The kernel allows that to a process that may administer
/// the system, and to one that gains no privileges: a keeper in somebody's container has only the second.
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
