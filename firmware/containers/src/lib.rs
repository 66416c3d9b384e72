//! Runs containers on this node: the supervisor, libcontainer, volumes, logs.
//!
//! This crate owns the processes, output, exit code, cgroup and files of every container on this
//! node. The agent decides what runs. This crate knows nothing about images: each container is
//! given a root file system that is already mounted.
//!
//! # Terms
//! - **supervisor**: the process that owns the containers
//!   ([`supervisor::run`]). It is single-threaded and event-driven, and outlives the daemon, which
//!   it starts and restarts.
//! - **daemon**: the rest of Bramble on this node. It calls the supervisor through [`Supervisor`].
//! - **helper**: a short-lived run of this binary, `bramble oci …` ([`oci::main`]), that starts a
//!   process in a container. libcontainer and the exec code clone in ways that are safe only in a
//!   single-threaded process. The new process becomes a child of the supervisor.
//! - **owner**: whether a container belongs to a task, which the agent runs for the cluster, or is
//!   standalone ([`Owner`]). Each owner removes only its own containers.
//! - **container**: one run of a program and its descendants. It is *created* by the daemon
//!   ([`Supervisor::create`], which only writes files), *started* by the supervisor, and stays
//!   *exited*, with its log, until it is removed. It is never started twice.
//! - **bundle**: a container's directory in the run directory: specification, files, log, status.
//! - **exec**: an additional process in a running container.
//! - **attachment**: a live connection to a container's standard streams.
//! - **ring**: a container's log, which holds its most recent output.
//!
//! # The run directory
//! It is on tmpfs, so a reboot discards it along with the containers.
//! ```text
//! keeper.sock                    the daemon connects here
//! keeper.lock                    held by the supervisor
//! oci/<id>/                      libcontainer's state, from start to exit
//! containers/<id>/config.json    OCI runtime specification
//!                 order          the supervisor's settings for starting and stopping it
//!                 status         its latest state
//!                 hosts hostname resolv.conf
//!                 files/<number> files mounted into it, kept until it exits
//!                 log/<number>   segments of the ring
//! logs/<name>/log/<number>       the same for restartable containers
//! ```
//!
//! # Invariants
//! - The supervisor does not panic, never blocks on a container, a daemon or a disk, and has no
//!   collection that input can grow without bound.
//! - The daemon may die at any time without the loss of a container, log line or exit code.
//! - An exited container leaves no process, mount or cgroup. A removed one leaves no file.
//! - Paths inside an image or a container are only ever resolved with `RESOLVE_IN_ROOT`.
//! - A new supervisor cleans up after a killed one before it serves requests.

mod background_use;
#[expect(clippy::disallowed_methods, reason = "it deletes runtime files, not data")]
mod bundle;
mod cgroups;
#[expect(clippy::disallowed_methods, reason = "it deletes runtime files, not data")]
mod client;
pub mod deletion;
mod disk_paths;
mod file_system;
mod health;
mod health_status;
mod host_paths;
mod in_root;
mod layout;
mod listen_inside;
#[expect(clippy::disallowed_methods, reason = "it deletes only logs")]
pub mod logs;
mod medium;
mod mount_table;
#[expect(clippy::disallowed_methods, reason = "it deletes runtime files, not data")]
pub mod oci;
mod packet;
mod processes;
mod protocol;
mod quota;
mod request;
mod resolvers;
mod root;
mod runtime_spec;
mod seccomp;
mod shared_folders;
mod spec;
mod start_failure;
mod status;
#[expect(clippy::disallowed_methods, reason = "it deletes runtime files, not data")]
pub mod supervisor;
mod terminal_size;
mod unwritable;
mod usage;
mod volume_probe;
mod volume_store;
mod volumes;

pub use background_use::BackgroundUse;
pub use bundle::CreateError;
pub use cgroups::{enter_delegated_cgroup, has_memory_controller};
pub use client::port_probe::tcp_listeners;
pub use client::{
    Attached, Attachment, CallError, ConnectError, Containers, ExecIo, HoldError, IncomingVolume,
    Input, LockedVolume, RunningExec, Supervisor, TemporaryMount, Terminal, TerminalStream,
    delivery::Delivery,
};
pub use disk_paths::DiskPath;
pub use file_system::FileSystem;
pub use health::run_health_checks;
pub use health_status::{Health, HealthStatus, HealthStatuses, Probe};
pub use host_paths::{create_host_path, host_path};
pub use layout::{DATA_DISK_PREFIX, Layout};
pub use listen_inside::listen_in_network_of;
pub use logs::{LogEntry, LogError, LogQuery, LogReader, LogStream};
pub use medium::{medium_of_path, medium_of_volume};
pub use processes::Process;
pub use protocol::Refusal;
pub use quota::{QuotaError, limit_size};
pub use request::{
    ContainerFile, ContainerRequest, Device, ExecRequest, Namespace, NetworkMode, OwnNetwork,
    Owner, Privileges, Share, Sharing,
};
pub use resolvers::follow_resolvers;
pub use root::ContainerRoot;
pub use runtime_spec::Bind;
pub use shared_folders::open_to_all;
pub use spec::{MIN_MEMORY, SpecError, check_request, file_owner, identity, signal_number};
pub use start_failure::StartFailure;
pub use status::{ContainerExit, ContainerState, ContainerStatus, ExecId, SupervisorEvent};
pub use supervisor::{clock::now, containers::MAX_GRACE_PERIOD};
pub use terminal_size::TerminalSize;
pub use unwritable::Unwritable;
pub use usage::{Counters, Traffic, Usage};
pub use volume_probe::{Fingerprints, probe_volume};
pub use volume_store::{
    CreateVolumeError, Volume, VolumeStore, directory_size, displacement_marker, footprint,
    missing_volume_advice,
};
pub use volumes::initial_mode::{DIRECTORY_MODE_LABEL, parse_directory_mode};
pub use volumes::replacement::{LINEAGE_ATTRIBUTE, Replacement};
pub use volumes::replicated::{Backing, ReplicatedDirectory, dump_marker};
pub use volumes::{
    ANONYMOUS_LABEL, BackupRecord, DeliveryStatus, MountError, OptionError, VolumeError,
    VolumeIdentity, anonymous_name,
    disk::{accepted_uuids, is_disk_missing},
    is_valid_name as is_valid_volume_name, mount_source, prepare_subpath,
};
