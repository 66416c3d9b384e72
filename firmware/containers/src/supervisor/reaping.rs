//! Reaps all exited children, known or not.

use nix::{errno::Errno, libc, unistd::Pid};

use super::event_loop::State;

/// The maximum number of unknown children whose exit is remembered while helpers run. These are
/// libcontainer's intermediate processes, orphans of the daemon, and execs that exited before their
/// helper reported the PID.
const MAX_UNKNOWN_EXITS: usize = 8_192;

impl State {
    pub(super) fn reap(&mut self) {
        loop {
            let mut status = 0;
            // Uses libc because the `nix` wrapper fails for real-time signals and loses the child.
            // SAFETY: waits for any child, and writes the status to a live variable.
            let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG | libc::__WALL) };
            match pid {
                1.. if libc::WIFEXITED(status) => {
                    self.child_exited(Pid::from_raw(pid), libc::WEXITSTATUS(status));
                }
                1.. if libc::WIFSIGNALED(status) => {
                    self.child_exited(Pid::from_raw(pid), 128 + libc::WTERMSIG(status));
                }
                1.. => {}
                _ if pid < 0 && Errno::last() == Errno::EINTR => {}
                _ => return,
            }
        }
    }

    fn child_exited(&mut self, pid: Pid, code: i32) {
        if self.daemon.pid() == Some(pid) {
            return self.daemon_exited(code);
        }
        if self.process_exited(pid, code) {
            return;
        }
        // A helper reports a container's PID before it can exit, but the report may still be
        // unread.
        self.read_all_helper_reports();
        if self.process_exited(pid, code) {
            return;
        }
        if !self.helper_exited(pid, code)
            && !self.helpers.is_empty()
            && self.unknown_exits.len() < MAX_UNKNOWN_EXITS
        {
            self.unknown_exits.push((pid, code));
        }
    }

    /// If `pid` belongs to a container or an exec, handles its exit and returns `true`.
    fn process_exited(&mut self, pid: Pid, code: i32) -> bool {
        let container = self.containers.iter().find(|(_, container)| container.pid == Some(pid));
        if let Some(id) = container.map(|(id, _)| *id) {
            self.container_exited(id, code);
            return true;
        }
        let exec = self.execs.iter().find(|(_, exec)| exec.pid() == Some(pid));
        if let Some(id) = exec.map(|(id, _)| *id) {
            self.exec_exited(id, code);
            return true;
        }
        false
    }
}
