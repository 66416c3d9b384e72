//! The path from a specification to a created container, shared by tasks, standalone containers and
//! build steps.
//!
//! This crate owns Docker's container configuration, the merge with an image's defaults, the request to
//! the supervisor, and the cleanup after a container. Its callers decide when a container starts and
//! restarts, and which networks it joins.
//!
//! # Terms
//! - **configuration**: Docker's [`Config`] and [`HostConfig`]. As in Docker Swarm, a task's
//!   specification is translated to them first.
//! - **effective spec** ([`EffectiveSpec`]): the configuration and the mounts after templates and the
//!   image's defaults were applied.
//! - **workload** ([`Workload`]): an effective spec with the root file system and network of one start.
//!
//! # Invariants
//! - [`Config::merge`] is the only code that applies defaults to a configuration.
//! - Every container is created by [`Runtime::create`].
//! - The configuration types are stored, so their JSON keys do not change.

#![forbid(unsafe_code)]

mod config;
mod host_config;
pub mod json;
mod request;
mod runtime;
mod spec;

pub use config::{Config, HealthConfig};
pub use host_config::{
    DeviceMapping, HostConfig, InvalidConfig, LogConfig, MountRequest, PortBinding, RestartPolicy,
    UlimitRequest,
};
pub use json::Passthrough;
pub use request::{Workload, check_task};
pub use runtime::{BUILD_ROOTFS, PrepareError, Runtime, TASK_ROOTFS, own_network};
pub use spec::{EffectiveSpec, clean_target};
