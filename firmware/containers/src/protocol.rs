//! The supervisor's protocols with the daemon and with helpers.
//!
//! Each `SOCK_SEQPACKET` packet is one postcard message. An exec's standard streams are attached as
//! file descriptors. Variants and fields may only be appended, because a daemon may be newer than
//! its supervisor.

use std::path::PathBuf;

use bramble_cluster::{ContainerId, TaskId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{ContainerState, ExecId, Owner, SupervisorEvent};

/// The protocol version sent in [`Request::Hello`].
pub(crate) const VERSION: u16 = 1;
/// The maximum message size.
pub(crate) const MESSAGE_BYTES: usize = 32 * 1024;
/// Error messages are truncated to this size.
pub(crate) const REASON_BYTES: usize = 4 * 1024;
/// The maximum number of descriptors per message: stdin, stdout, stderr and a pidfd.
pub(crate) const MESSAGE_FILES: usize = 4;

/// A request and its number, which the response echoes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) number: u64,
    pub(crate) request: Request,
}

/// A request from the daemon.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// The handshake. The supervisor sends the status of all containers, then responds.
    Hello { version: u16 },
    /// Starts a created container. Responds once it is running.
    Start { id: ContainerId },
    /// Sends the stop signal, and kills the container after its grace period. Responds immediately.
    Stop { id: ContainerId, grace_milliseconds: Option<u64> },
    /// Sends a signal to a container's PID 1.
    Signal { id: ContainerId, signal: i32 },
    /// Starts an exec, described by a file in the bundle. Carries the three standard streams.
    Exec { id: ContainerId, exec: ExecId, has_terminal: bool },
    /// Sends a signal to an exec.
    SignalExec { exec: ExecId, signal: i32 },
    /// Removes a container and its files, killing it if necessary. Responds when that is complete.
    Remove { id: ContainerId },
    /// The daemon's heartbeat.
    Alive,
    /// Attaches the enclosed socket to a container, which need not have started yet.
    Attach { id: ContainerId },
    /// Closes the supervisor's end of a container's stdin.
    CloseInput { id: ContainerId },
    /// Resizes a container's terminal.
    Resize { id: ContainerId, rows: u16, columns: u16 },
    /// Kills the containers of these tasks after this time, unless the lease is renewed.
    Lease { tasks: Vec<TaskId>, milliseconds: u64 },
}

/// The first byte of a packet on an attachment's socket. The payload follows.
pub(crate) mod attached {
    /// The enclosed descriptor is the container's stdin.
    pub(crate) const INPUT: u8 = 0;
    /// Standard output, or terminal output.
    pub(crate) const OUTPUT: u8 = 1;
    /// Standard error.
    pub(crate) const ERROR: u8 = 2;
}

/// A message from the supervisor.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The response to the request with this number.
    Response { number: u64, result: Result<Response, Refusal> },
    /// Broadcast to all connected daemons.
    Event(SupervisorEvent),
}

/// A successful response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    /// Success without a result.
    Done,
    /// The handshake response, with the supervisor's layout.
    Hello { version: u16, run_dir: String, data_dir: String, cgroup: String },
    /// The process is running.
    Started { pid: u32 },
}

/// Why the supervisor rejected a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// There is no such container.
    #[error("no such container: {id}")]
    NotFound {
        /// The container's ID.
        id: ContainerId,
    },
    /// There is no such exec.
    #[error("no such exec: {exec}")]
    ExecNotFound {
        /// The exec's ID.
        exec: ExecId,
    },
    /// The container was already started.
    #[error("container {id} was already started")]
    Exists {
        /// The container's ID.
        id: ContainerId,
    },
    /// The container is not running.
    #[error("container {id} is not running")]
    NotRunning {
        /// The container's ID.
        id: ContainerId,
    },
    /// The process could not be started.
    #[error("{reason}")]
    NotStarted {
        /// A human-readable reason.
        reason: String,
    },
    /// A limit of the supervisor is reached.
    #[error("the supervisor has reached its limit of {limit} {what}")]
    OverLimit {
        /// The limited resource.
        what: String,
        /// The limit.
        limit: u64,
    },
    /// The supervisor is shutting down and starts no new processes.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The request is invalid, or unknown to this supervisor.
    #[error("invalid request to the supervisor: {reason}")]
    Malformed {
        /// The cause.
        reason: String,
    },
}

/// The supervisor's request to a helper. It carries the three standard streams, and a pidfd of the
/// container's PID 1.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExecJob {
    pub(crate) id: ContainerId,
    pub(crate) exec: ExecId,
    pub(crate) has_terminal: bool,
}

/// A helper's reports to the supervisor, in the order in which they are sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HelperReport {
    /// The process has been created. Carries the terminal's master side, if any.
    Created { pid: i32 },
    /// The process has been started.
    Started,
    /// The process could not be started.
    Failed { reason: String },
}

/// A bundle file with the supervisor's settings that are not in the OCI specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SettingsFile {
    V1(SettingsV1),
}

/// The first version of [`SettingsFile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SettingsV1 {
    pub(crate) owner: Owner,
    pub(crate) stop_signal: i32,
    pub(crate) grace_milliseconds: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) segments: u32,
    pub(crate) has_terminal: bool,
    pub(crate) has_open_stdin: bool,
    /// The log directory, if it is outside the bundle.
    pub(crate) log: Option<PathBuf>,
}

/// A bundle file with the container's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StatusFile {
    V1 { state: ContainerState, started_at: Timestamp },
}

/// Truncates a reason to fit into a message.
pub(crate) fn truncate_reason(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES));
    reason
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_frozen() {
        let id = ContainerId::from_random(5);
        let start = Call { number: 1, request: Request::Start { id } };
        assert_eq!(postcard::to_vec(&start).unwrap(), [1, 1, 5]);
        let stop = Request::Stop { id, grace_milliseconds: Some(300) };
        assert_eq!(postcard::to_vec(&stop).unwrap(), [2, 5, 1, 0xac, 2]);
        let lease = Request::Lease { tasks: vec![TaskId::from_random(5)], milliseconds: 9 };
        assert_eq!(postcard::to_vec(&lease).unwrap(), [11, 1, 5, 9]);
        let state = ContainerState::Running { pid: 7, since: Timestamp::from_millis(9) };
        let file = StatusFile::V1 { state, started_at: Timestamp::from_millis(9) };
        assert_eq!(postcard::to_vec(&file).unwrap(), [0, 1, 7, 9, 9]);
        let event = Message::Event(SupervisorEvent::Removed { id });
        assert_eq!(postcard::to_vec(&event).unwrap(), [1, 1, 5]);
    }

    #[test]
    fn a_long_reason_is_truncated_at_a_character_boundary() {
        let cut = truncate_reason("é".repeat(REASON_BYTES));
        assert!(cut.len() <= REASON_BYTES && cut.len() > REASON_BYTES - 2);
    }
}
