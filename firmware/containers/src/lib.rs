//! Runs containers on this board: the keeper, libcontainer, volumes, logs.
//!
//! This crate owns every process of every container, its standard output, its exit code, its
//! cgroup and its files on this board. It does not decide what runs: the agent does. It knows
//! nothing of images: a container is given a root file system that is mounted already.
//!
//! # Terms
//! - **keeper**: the process that owns the containers ([`keeper::run`]). It has one thread, does
//!   nothing while nothing happens, and outlives the daemon, which it starts and restarts.
//! - **daemon**: everything else of Bramble on this board; talks to the keeper through [`Keeper`].
//! - **helper**: this binary executed again for some milliseconds, `bramble oci …` ([`oci::main`]),
//!   to start a process in a container: libcontainer, and what does it here for further ones, clone in
//!   ways that only a process with one thread survives. What it starts become children of the keeper.
//! - **owner**: whose a container is ([`Owner`]): a task's, which the agent runs for the cluster, or
//!   this board's alone. Each removes only its own.
//! - **container**: one run of a program and all that it starts. It is *created* by the
//!   daemon ([`Keeper::create`]: files alone), *started* by the keeper, and stays *exited*, with its
//!   log, until it is removed. It is never started twice.
//! - **bundle**: a container's folder on the run directory: specification, files, log, status.
//! - **exec**: a further process in a running container.
//! - **attachment**: who sees what a container writes as it writes it, and types into it.
//! - **checkup**: what the tests of a container say ([`Checkup`]): whether it works, not only runs.
//! - **ring**: a container's log, the youngest part of what it wrote.
//!
//! # The run directory
//! It is on memory (tmpfs) and everything in it is lost with the board, as the containers are.
//! ```text
//! keeper.sock                    the daemon connects here
//! keeper.lock                    held by the one keeper
//! oci/<id>/                      libcontainer's state, from start to exit
//! containers/<id>/config.json    OCI runtime specification
//!                 order          what the keeper must know to start and stop it
//!                 status         what became of it
//!                 hosts hostname resolv.conf
//!                 files/<number> what was to be put into it, until it has ended
//!                 log/<number>   segments of the ring
//! logs/<name>/log/<number>       the same for what runs more than once
//! ```
//!
//! # Invariants
//! - The keeper does not panic, never waits for a container, a daemon or a disk, and holds no
//!   collection that input can grow without a limit.
//! - The daemon may die at any moment: no container, line of a log or exit code is lost.
//! - A container that has ended leaves no process, mount or cgroup; a removed one no file.
//! - Paths inside an image or a container are only ever resolved with `RESOLVE_IN_ROOT`.
//! - What a keeper that was killed left behind is cleaned before the next one serves.

mod board_paths;
mod bundle;
mod cgroups;
mod checkup;
mod client;
mod health;
mod in_root;
pub mod keeper;
mod layout;
pub mod logs;
mod medium;
mod mount_table;
pub mod oci;
mod packet;
mod processes;
mod protocol;
mod quota;
mod request;
mod root;
mod runtime_spec;
mod seccomp;
mod spec;
mod status;
mod terminal_size;
mod usage;
mod volume_probe;
mod volume_store;
mod volumes;

pub use board_paths::{create_host_path, host_path};
pub use bundle::CreateError;
pub use cgroups::{enter_delegated_cgroup, has_memory_controller};
pub use checkup::{Checkup, Checkups, Health, Probe};
pub use client::{
    ArrivingVolume, Attached, Attachment, CallError, ConnectError, Containers, ExecIo, HeldVolume,
    HoldError, Input, Keeper, RunningExec, Terminal, TerminalStream, VisitedVolume,
    delivery::Delivery,
};
pub use health::attend;
pub use keeper::clock::now;
pub use layout::Layout;
pub use logs::{LogEntry, LogError, LogQuery, LogReader, LogStream};
pub use medium::{medium_of_path, medium_of_volume};
pub use processes::Process;
pub use protocol::Refusal;
pub use quota::{QuotaError, limit_size};
pub use request::{
    ContainerFile, ContainerRequest, Device, ExecRequest, Namespace, NetworkMode, OwnNetwork,
    Owner, Privileges, Share, Sharing,
};
pub use root::ContainerRoot;
pub use runtime_spec::Bind;
pub use spec::{LEAST_MEMORY, SpecError, check_request, file_owner, identity, signal_number};
pub use status::{ContainerExit, ContainerState, ContainerStatus, ExecId, KeeperEvent};
pub use terminal_size::TerminalSize;
pub use usage::{Counters, Traffic, Usage};
pub use volume_probe::probe_volume;
pub use volume_store::{CreateVolumeError, Volume, VolumeStore, directory_size};
pub use volumes::replacement::{LINEAGE_ATTRIBUTE, Replacement};
pub use volumes::replicated::{Backing, ReplicatedDirectory, dump_marker};
pub use volumes::{
    ANONYMOUS_LABEL, BackupRecord, DeliveryStatus, MountError, OptionError, VolumeError,
    VolumeIdentity, anonymous_name, prepare_subpath,
};
