//! Docker's names for enum values, such as `active` and `stop-first`.

use bramble_cluster::{
    Availability, DesiredState, EndpointMode, FailureAction, NetworkDriver, NodeState,
    PortProtocol, Propagation, PublishMode, RestartCondition, Role, TaskState, UpdateOrder,
    UpdateState,
};

use crate::json::InvalidField;

/// An enum that Docker serializes as a string.
pub trait Word: Copy + PartialEq + 'static {
    /// Every value and its name.
    const WORDS: &'static [(Self, &'static str)];
}

/// Docker's name for a value.
pub fn word<T: Word>(choice: T) -> &'static str {
    T::WORDS.iter().find(|(candidate, _)| *candidate == choice).map_or("", |(_, word)| *word)
}

/// Parses a name. An empty string gives the default.
pub fn parse_word<T: Word + Default>(field: &str, text: &str) -> Result<T, InvalidField> {
    if text.is_empty() {
        return Ok(T::default());
    }
    T::WORDS
        .iter()
        .find(|(_, word)| word.eq_ignore_ascii_case(text))
        .map(|(choice, _)| *choice)
        .ok_or_else(|| {
            let words: Vec<_> = T::WORDS.iter().map(|(_, word)| *word).collect();
            InvalidField::new(field, format!("`{text}` is not one of {}", words.join(", ")))
        })
}

macro_rules! words {
    ($choice:ty: $($variant:ident = $word:literal),+ $(,)?) => {
        impl Word for $choice {
            const WORDS: &'static [(Self, &'static str)] = &[$((Self::$variant, $word)),+];
        }
    };
}

words!(Availability: Active = "active", Pause = "pause", Drain = "drain");
words!(Role: Worker = "worker", Manager = "manager");
words!(NodeState: Unknown = "unknown", Ready = "ready", Down = "down");
words!(FailureAction: Pause = "pause", Continue = "continue", Rollback = "rollback");
words!(UpdateOrder: StopFirst = "stop-first", StartFirst = "start-first");
words!(RestartCondition: Any = "any", OnFailure = "on-failure", None = "none");
words!(Propagation: Private = "rprivate", Slave = "rslave", Shared = "rshared");
words!(EndpointMode: Vip = "vip", Dnsrr = "dnsrr");
words!(PortProtocol: Tcp = "tcp", Udp = "udp", Sctp = "sctp");
words!(PublishMode: Ingress = "ingress", Host = "host");
words!(NetworkDriver: Mesh = "overlay", Macvlan = "macvlan", Ipvlan = "ipvlan");
words!(DesiredState: Running = "running", Shutdown = "shutdown", Remove = "remove");
words!(TaskState:
    New = "new", Pending = "pending", Assigned = "assigned", Preparing = "preparing",
    Starting = "starting", Running = "running", Complete = "complete", Shutdown = "shutdown",
    Failed = "failed", Rejected = "rejected", Orphaned = "orphaned",
);
words!(UpdateState:
    Updating = "updating", Paused = "paused", Completed = "completed",
    RollbackStarted = "rollback_started", RollbackPaused = "rollback_paused",
    RollbackCompleted = "rollback_completed",
);

#[cfg(test)]
mod tests {
    use super::*;

    fn every_word_reads_back<T: Word + Default + std::fmt::Debug>() {
        for (choice, text) in T::WORDS {
            assert_eq!(word(*choice), *text);
            assert_eq!(parse_word::<T>("field", text), Ok(*choice));
        }
        assert_eq!(parse_word::<T>("field", ""), Ok(T::default()));
        let error = parse_word::<T>("Spec.Field", "bogus").expect_err("no such word");
        assert!(error.to_string().starts_with("invalid Spec.Field: `bogus` is not one of "));
    }

    #[test]
    fn enum_names_round_trip() {
        every_word_reads_back::<Availability>();
        every_word_reads_back::<Role>();
        every_word_reads_back::<NodeState>();
        every_word_reads_back::<FailureAction>();
        every_word_reads_back::<UpdateOrder>();
        every_word_reads_back::<RestartCondition>();
        every_word_reads_back::<Propagation>();
        every_word_reads_back::<EndpointMode>();
        every_word_reads_back::<PortProtocol>();
        every_word_reads_back::<PublishMode>();
        every_word_reads_back::<NetworkDriver>();
        every_word_reads_back::<DesiredState>();
        every_word_reads_back::<TaskState>();
    }
}
