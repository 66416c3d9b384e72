//! Reads container output from pipes and terminals.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use bramble_cluster::ContainerId;

use super::{clock::nanoseconds, event_loop::State};
use crate::logs::{Lines, LogStream};

/// The size of one read.
const READ_BYTES: usize = 64 * 1024;
/// The maximum number of reads to drain a pipe at exit, which covers more than its capacity.
const MAX_DRAIN_READS: usize = 64;

/// One stream of one container.
#[derive(Debug)]
pub(super) struct Output {
    container: ContainerId,
    stream: LogStream,
    file: OwnedFd,
    lines: Lines,
    /// Whether reading is paused because an attachment lags.
    is_paused: bool,
}

/// The outcome of one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Read {
    Some,
    WouldBlock,
    End,
}

impl State {
    /// Starts reading a container's stream. The file must be non-blocking.
    pub(super) fn add_output(
        &mut self,
        container: ContainerId,
        stream: LogStream,
        file: OwnedFd,
    ) -> io::Result<()> {
        let token = self.token();
        self.poller.add(file.as_fd(), token)?;
        let lines = Lines::new(stream);
        self.outputs.insert(token, Output { container, stream, file, lines, is_paused: false });
        Ok(())
    }

    /// Reads only once, so that a noisy container cannot starve the others.
    pub(super) fn read_output(&mut self, token: u64) {
        if self.read_once(token) == Read::End {
            self.close_output(token);
        }
    }

    /// Drains and closes an exited container's streams.
    pub(super) fn drain_outputs(&mut self, id: ContainerId) {
        let tokens: Vec<u64> = self
            .outputs
            .iter()
            .filter(|(_, output)| output.container == id)
            .map(|(token, _)| *token)
            .collect();
        for token in tokens {
            for _ in 0..MAX_DRAIN_READS {
                if self.read_once(token) != Read::Some {
                    break;
                }
            }
            self.close_output(token);
        }
    }

    fn read_once(&mut self, token: u64) -> Read {
        let Some(output) = self.outputs.get_mut(&token) else { return Read::End };
        let (id, stream) = (output.container, output.stream);
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(READ_BYTES, 0);
        let read = match nix::unistd::read(output.file.as_fd(), &mut buffer) {
            Ok(0) => Read::End,
            Ok(length) => {
                if let Some(container) = self.containers.get_mut(&output.container) {
                    let bytes = buffer.get(..length).unwrap_or_default();
                    output.lines.take(bytes, nanoseconds(), &mut container.ring);
                    let added = container.ring.take_added();
                    let open = self.containers.values().filter_map(|it| it.ring.open_directory());
                    self.log_budget.spend(added, &self.options.layout, open);
                }
                self.forward_output(id, stream, buffer.get(..length).unwrap_or_default());
                Read::Some
            }
            Err(nix::errno::Errno::EAGAIN | nix::errno::Errno::EINTR) => Read::WouldBlock,
            // A terminal returns EIO once its other side is closed.
            Err(_) => Read::End,
        };
        self.buffer = buffer;
        read
    }

    /// Stops reading a container's output until [`Self::resume_outputs`].
    pub(super) fn pause_outputs(&mut self, id: ContainerId) {
        for output in self.outputs.values_mut().filter(|it| it.container == id && !it.is_paused) {
            output.is_paused = true;
            self.poller.pause(output.file.as_fd());
        }
    }

    pub(super) fn resume_outputs(&mut self, id: ContainerId) {
        for (token, output) in &mut self.outputs {
            if output.container == id && output.is_paused {
                // A stream that cannot be registered again is drained when its container exits.
                output.is_paused = self.poller.add(output.file.as_fd(), *token).is_err();
            }
        }
    }

    fn close_output(&mut self, token: u64) {
        let Some(mut output) = self.outputs.remove(&token) else { return };
        if let Some(container) = self.containers.get_mut(&output.container) {
            output.lines.end(nanoseconds(), &mut container.ring);
        }
    }
}
