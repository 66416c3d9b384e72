//! A minimal init (`--init`) that reaps orphans and forwards signals.
//!
//! It needs no file in the container: the process that would execute the program forks first.

use std::os::fd::RawFd;

use nix::{
    errno::Errno,
    libc,
    sys::{
        prctl,
        signal::{SigSet, SigmaskHow, sigprocmask},
    },
    unistd::{ForkResult, Pid, fork},
};

/// The first descriptor that is not a standard stream.
const FIRST_FILE: RawFd = 3;

/// Forks. Returns in the child, which executes the program, while the parent becomes its init.
pub(super) fn split() -> nix::Result<()> {
    let mut before = SigSet::empty();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), Some(&mut before))?;
    // SAFETY: this process has one thread.
    match unsafe { fork() }? {
        ForkResult::Child => sigprocmask(SigmaskHow::SIG_SETMASK, Some(&before), None),
        ForkResult::Parent { child } => serve(child),
    }
}

fn serve(child: Pid) -> ! {
    let _ = prctl::set_name(c"init");
    // Close the helper's descriptors, which `execve` would otherwise have closed.
    // SAFETY: nothing in this process uses a descriptor from here on but the standard streams.
    unsafe { libc::syscall(libc::SYS_close_range, FIRST_FILE, RawFd::MAX, 0) };
    let all = SigSet::all();
    loop {
        let mut signal = 0;
        // Uses libc because the `nix` wrapper does not support real-time signals.
        // SAFETY: both point to variables that live through the call.
        if unsafe { libc::sigwait(std::ptr::from_ref(all.as_ref()), &raw mut signal) } != 0 {
            continue;
        }
        if signal == libc::SIGCHLD {
            reap(child);
        } else {
            // SAFETY: signals a child that has not been reaped, since this process exits when it
            // is.
            unsafe { libc::kill(child.as_raw(), signal) };
        }
    }
}

/// Reaps all exited children. If the program is among them, exits with its status.
fn reap(child: Pid) {
    loop {
        let mut status = 0;
        // SAFETY: waits for any child, and writes the status to a live variable.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid == child.as_raw() {
            let code = match libc::WIFEXITED(status) {
                true => libc::WEXITSTATUS(status),
                false => 128 + libc::WTERMSIG(status),
            };
            // SAFETY: exits the clone without running the parent's exit handlers.
            unsafe { libc::_exit(code) };
        }
        if pid <= 0 && Errno::last() != Errno::EINTR {
            return;
        }
    }
}
