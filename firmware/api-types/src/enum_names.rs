//! Docker's names for enum values, such as `active` and `stop-first`.

use bramble_cluster::{
    EndpointMode, FailureAction, NetworkDriver, Propagation, PublishMode, RestartCondition,
    UpdateOrder,
};

use crate::{json::InvalidField, open_enum::open_enum};

/// An enum that Docker serializes as a string.
pub trait DockerEnum: Copy + PartialEq + 'static {
    /// Every value and its name.
    const NAMES: &'static [(Self, &'static str)];
}

/// Docker's name for a value.
pub fn docker_name<T: DockerEnum>(value: T) -> &'static str {
    T::NAMES.iter().find(|(candidate, _)| *candidate == value).map_or("", |(_, name)| *name)
}

/// Parses a name. An empty string gives the default.
pub fn parse_enum<T: DockerEnum + Default>(field: &str, text: &str) -> Result<T, InvalidField> {
    if text.is_empty() {
        return Ok(T::default());
    }
    T::NAMES
        .iter()
        .find(|(_, name)| name.eq_ignore_ascii_case(text))
        .map(|(value, _)| *value)
        .ok_or_else(|| {
            let names: Vec<_> = T::NAMES.iter().map(|(_, name)| *name).collect();
            InvalidField::new(field, format!("`{text}` is not one of {}", names.join(", ")))
        })
}

macro_rules! enum_names {
    ($type:ty: $($variant:ident = $name:literal),+ $(,)?) => {
        impl DockerEnum for $type {
            const NAMES: &'static [(Self, &'static str)] = &[$((Self::$variant, $name)),+];
        }
    };
}

/// Names the values of one of the cluster's enums, and defines its counterpart for responses.
macro_rules! docker_enum {
    ($(#[$meta:meta])* pub enum $type:ident from $source:ty { $($variant:ident = $name:literal,)+ }) => {
        enum_names!($source: $($variant = $name),+);
        open_enum! { $(#[$meta])* pub enum $type from $source { $($variant = $name,)+ } }
    };
}

enum_names!(FailureAction: Pause = "pause", Continue = "continue", Rollback = "rollback");
enum_names!(UpdateOrder: StopFirst = "stop-first", StartFirst = "start-first");
enum_names!(RestartCondition: Any = "any", OnFailure = "on-failure", None = "none");
enum_names!(Propagation: Private = "rprivate", Slave = "rslave", Shared = "rshared");
enum_names!(EndpointMode: Vip = "vip", Dnsrr = "dnsrr");
enum_names!(PublishMode: Ingress = "ingress", Host = "host");
enum_names!(NetworkDriver: Mesh = "overlay", Macvlan = "macvlan", Ipvlan = "ipvlan");

docker_enum! {
    /// Whether a node accepts tasks.
    pub enum Availability from bramble_cluster::Availability {
        Active = "active",
        Pause = "pause",
        Drain = "drain",
    }
}

docker_enum! {
    /// A node's role in Docker's terms.
    pub enum Role from bramble_cluster::Role {
        Worker = "worker",
        Manager = "manager",
    }
}

docker_enum! {
    /// The state of a node.
    pub enum NodeState from bramble_cluster::NodeState {
        Unknown = "unknown",
        Ready = "ready",
        Down = "down",
    }
}

docker_enum! {
    /// The protocol of a published port.
    pub enum PortProtocol from bramble_cluster::PortProtocol {
        Tcp = "tcp",
        Udp = "udp",
        Sctp = "sctp",
    }
}

docker_enum! {
    /// The state that a task should reach.
    pub enum DesiredState from bramble_cluster::DesiredState {
        Running = "running",
        Shutdown = "shutdown",
        Remove = "remove",
    }
}

docker_enum! {
    /// The state of a task.
    pub enum TaskState from bramble_cluster::TaskState {
        New = "new",
        Pending = "pending",
        Assigned = "assigned",
        Preparing = "preparing",
        Starting = "starting",
        Running = "running",
        Complete = "complete",
        Shutdown = "shutdown",
        Failed = "failed",
        Rejected = "rejected",
        Orphaned = "orphaned",
    }
}

docker_enum! {
    /// The state of a service's update.
    pub enum UpdateState from bramble_cluster::UpdateState {
        Updating = "updating",
        Paused = "paused",
        Completed = "completed",
        RollbackStarted = "rollback_started",
        RollbackPaused = "rollback_paused",
        RollbackCompleted = "rollback_completed",
    }
}

impl UpdateState {
    /// Whether the update or its rollback is paused.
    pub const fn is_paused(&self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_round_trips<T: DockerEnum + Default + std::fmt::Debug>() {
        for (value, text) in T::NAMES {
            assert_eq!(docker_name(*value), *text);
            assert_eq!(parse_enum::<T>("field", text), Ok(*value));
        }
        assert_eq!(parse_enum::<T>("field", ""), Ok(T::default()));
        let error = parse_enum::<T>("Spec.Field", "bogus").expect_err("the name is unknown");
        assert!(error.to_string().starts_with("invalid Spec.Field: `bogus` is not one of "));
    }

    #[test]
    fn enum_names_round_trip() {
        assert_round_trips::<bramble_cluster::Availability>();
        assert_round_trips::<bramble_cluster::Role>();
        assert_round_trips::<bramble_cluster::NodeState>();
        assert_round_trips::<FailureAction>();
        assert_round_trips::<UpdateOrder>();
        assert_round_trips::<RestartCondition>();
        assert_round_trips::<Propagation>();
        assert_round_trips::<EndpointMode>();
        assert_round_trips::<bramble_cluster::PortProtocol>();
        assert_round_trips::<PublishMode>();
        assert_round_trips::<NetworkDriver>();
        assert_round_trips::<bramble_cluster::DesiredState>();
        assert_round_trips::<bramble_cluster::TaskState>();
    }
}
