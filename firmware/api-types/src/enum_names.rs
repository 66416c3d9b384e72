//! Docker's names for enum values, such as `active` and `stop-first`.

use bramble_cluster::{
    Availability, DesiredState, EndpointMode, FailureAction, NetworkDriver, NodeState,
    PortProtocol, Propagation, PublishMode, RestartCondition, Role, TaskState, UpdateOrder,
    UpdateState,
};

use crate::json::InvalidField;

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

enum_names!(Availability: Active = "active", Pause = "pause", Drain = "drain");
enum_names!(Role: Worker = "worker", Manager = "manager");
enum_names!(NodeState: Unknown = "unknown", Ready = "ready", Down = "down");
enum_names!(FailureAction: Pause = "pause", Continue = "continue", Rollback = "rollback");
enum_names!(UpdateOrder: StopFirst = "stop-first", StartFirst = "start-first");
enum_names!(RestartCondition: Any = "any", OnFailure = "on-failure", None = "none");
enum_names!(Propagation: Private = "rprivate", Slave = "rslave", Shared = "rshared");
enum_names!(EndpointMode: Vip = "vip", Dnsrr = "dnsrr");
enum_names!(PortProtocol: Tcp = "tcp", Udp = "udp", Sctp = "sctp");
enum_names!(PublishMode: Ingress = "ingress", Host = "host");
enum_names!(NetworkDriver: Mesh = "overlay", Macvlan = "macvlan", Ipvlan = "ipvlan");
enum_names!(DesiredState: Running = "running", Shutdown = "shutdown", Remove = "remove");
enum_names!(TaskState:
    New = "new", Pending = "pending", Assigned = "assigned", Preparing = "preparing",
    Starting = "starting", Running = "running", Complete = "complete", Shutdown = "shutdown",
    Failed = "failed", Rejected = "rejected", Orphaned = "orphaned",
);
enum_names!(UpdateState:
    Updating = "updating", Paused = "paused", Completed = "completed",
    RollbackStarted = "rollback_started", RollbackPaused = "rollback_paused",
    RollbackCompleted = "rollback_completed",
);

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
        assert_round_trips::<Availability>();
        assert_round_trips::<Role>();
        assert_round_trips::<NodeState>();
        assert_round_trips::<FailureAction>();
        assert_round_trips::<UpdateOrder>();
        assert_round_trips::<RestartCondition>();
        assert_round_trips::<Propagation>();
        assert_round_trips::<EndpointMode>();
        assert_round_trips::<PortProtocol>();
        assert_round_trips::<PublishMode>();
        assert_round_trips::<NetworkDriver>();
        assert_round_trips::<DesiredState>();
        assert_round_trips::<TaskState>();
    }
}
