//! The persistent record of a container.

use std::collections::BTreeMap;

use bramble_cluster::{ContainerId, Digest, Labels, Mount, MountKind, Propagation, Timestamp};
use bramble_containers::ANONYMOUS_LABEL;
use bramble_planner::restart::RestartPolicy;
use bramble_workload::{Config, HostConfig};
use serde::{Deserialize, Serialize};

use crate::{endpoint::Endpoint, id::Id};

/// A standalone container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Container {
    /// The container's ID.
    pub id: Id,
    /// Its name, without Docker's leading slash.
    pub name: String,
    /// The creation time.
    pub created_at: Timestamp,
    /// The image's digest.
    #[serde(with = "text")]
    pub image: Digest,
    /// The image ID that Docker reports.
    #[serde(with = "text")]
    pub image_id: Digest,
    /// The requested configuration, merged with the image's defaults.
    pub config: Config,
    /// Docker's `HostConfig`.
    pub host: HostConfig,
    /// The endpoints, by network name.
    pub endpoints: BTreeMap<String, Endpoint>,
    /// The mounts.
    pub mounts: Vec<MountPoint>,
    /// The runtime state.
    pub state: State,
}

/// A container's mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPoint {
    /// The mount type.
    pub kind: MountType,
    /// A host path or a volume name.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether the mount is read-only.
    pub is_read_only: bool,
    /// The propagation mode of a bind mount.
    #[serde(default)]
    pub propagation: Propagation,
    /// The options as requested.
    pub mode: String,
    /// Whether a missing host path is created.
    pub is_made: bool,
    /// Whether this is an anonymous volume.
    pub is_anonymous: bool,
    /// Whether the image's files at the target are left out of a new volume.
    #[serde(rename = "is_not_filled")]
    pub no_copy: bool,
    /// The labels for a newly created volume.
    pub labels: BTreeMap<String, String>,
    /// The size of a tmpfs; 0 means half of the node's memory.
    pub size_bytes: u64,
    /// The mode of a tmpfs; 0 selects the default.
    pub permissions: u32,
    /// The `local` driver options for a newly created volume.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

/// The type of a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountType {
    /// A host path.
    Bind,
    /// A volume.
    #[default]
    Volume,
    /// An in-memory file system.
    Tmpfs,
}

/// A container's runtime state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The life cycle phase.
    pub phase: Phase,
    /// Whether the container is paused.
    pub is_paused: bool,
    /// The supervisor's ID for the current run, or else for the next.
    #[serde(with = "text")]
    pub run: ContainerId,
    /// The host PID of the main process, while it runs.
    pub pid: u32,
    /// The exit code of the last run.
    pub exit_code: i32,
    /// Whether one of its processes was OOM-killed.
    pub is_out_of_memory: bool,
    /// The error of a failed start.
    pub error: String,
    /// The start time of the last run.
    pub started_at: Option<Timestamp>,
    /// The exit time of the last run.
    pub finished_at: Option<Timestamp>,
    /// Whether a user stopped it.
    pub was_stopped: bool,
    /// Suppresses `--rm` during a restart.
    #[serde(skip)]
    pub(crate) skips_auto_remove: bool,
    /// The number of automatic restarts since the last manual start.
    pub restarts: u32,
    /// The current or last restart delay, in milliseconds.
    pub restart_delay: u64,
}

/// A container's life cycle phase.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Never started.
    #[default]
    Created,
    /// Running or paused.
    Running,
    /// Waiting for an automatic restart.
    Restarting,
    /// Exited, with no restart pending.
    Exited,
}

impl State {
    /// Docker's name for the state.
    pub fn status(&self) -> &'static str {
        match self.phase {
            Phase::Created => "created",
            Phase::Running if self.is_paused => "paused",
            Phase::Running => "running",
            Phase::Restarting => "restarting",
            Phase::Exited => "exited",
        }
    }
}

impl MountPoint {
    pub(crate) fn to_mount(&self) -> Mount {
        let kind = match self.kind {
            MountType::Bind => {
                MountKind::Bind { source: self.source.clone(), propagation: self.propagation }
            }
            MountType::Volume => MountKind::Volume {
                name: self.source.clone(),
                labels: self.volume_labels(),
                no_copy: self.no_copy,
                options: self.options.clone(),
            },
            MountType::Tmpfs => MountKind::Tmpfs {
                size_bytes: self.size_bytes,
                mode: self.permissions,
                options: self.tmpfs_options(),
            },
        };
        Mount { kind, target: self.target.clone(), is_read_only: self.is_read_only }
    }

    pub(crate) fn volume_labels(&self) -> Labels {
        let mut labels = self.labels.clone();
        if self.is_anonymous {
            labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
        }
        labels
    }
}

impl Container {
    /// Whether the container is running.
    pub fn is_running(&self) -> bool {
        self.state.phase == Phase::Running
    }

    /// The restart policy. Invalid policies were rejected at creation.
    pub(crate) fn restart_rule(&self) -> RestartPolicy {
        let policy = &self.host.restart_policy;
        match policy.name.as_str() {
            "always" => RestartPolicy::Always,
            "unless-stopped" => RestartPolicy::UnlessStopped,
            "on-failure" => RestartPolicy::OnFailure(policy.maximum_retry_count),
            _ => RestartPolicy::No,
        }
    }
}

/// Serializes IDs and digests as strings.
mod text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<T: Display, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
