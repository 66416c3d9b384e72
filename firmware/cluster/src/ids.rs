//! IDs: 128 random bits, formatted as 25 base-36 digits as in Swarm.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// The length of an ID: the fewest base-36 digits that hold 128 bits.
const DIGITS: usize = 25;

/// The text is not a valid ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid ID `{text}`: expected 25 characters of 0-9 and a-z")]
pub struct ParseIdError {
    /// The input.
    pub text: String,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        // With `u128` alignment, an optional ID would take 32 bytes instead of 20.
        #[repr(C, packed(4))]
        pub struct $name(u128);

        impl $name {
            /// Creates an ID from 128 random bits.
            pub const fn from_random(bits: u128) -> Self {
                Self(bits)
            }

            /// The 128 bits.
            pub const fn bits(self) -> u128 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.pad(str::from_utf8(&encode(self.0)).map_err(|_| fmt::Error)?)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                decode(text).map(Self).ok_or_else(|| ParseIdError { text: text.to_owned() })
            }
        }
    };
}

id!(
    /// Identifies a cluster.
    ClusterId
);
id!(
    /// Identifies a node. Generated at first boot; stable across address and hostname changes.
    NodeId
);
id!(
    /// Identifies a service.
    ServiceId
);
id!(
    /// Identifies a task.
    TaskId
);

id!(
    /// Identifies a container on its node. A task's container has the task's ID.
    ContainerId
);

id!(
    /// Identifies client credentials.
    CredentialId
);

id!(
    /// Identifies a network.
    NetworkId
);

id!(
    /// Identifies a secret or config.
    SecretOrConfigId
);
id!(
    /// Identifies a volume across nodes, moves and redeployments.
    VolumeId
);
id!(
    /// Identifies one image of a replicated volume. An image that is created again has a new id.
    CopyId
);
id!(
    /// Identifies an operation, or a batch of them.
    OperationId
);

impl VolumeId {
    /// An id for a volume that has none on disk: a provisional one made by entry `version`, or that
    /// of a bind mount, for version 0.
    pub fn derive(node: NodeId, name: &str, version: u64) -> Self {
        let start = mix(mix(node.0) ^ u128::from(version));
        Self(name.bytes().fold(start, |bits, byte| mix(bits ^ u128::from(byte))))
    }
}

impl From<TaskId> for ContainerId {
    fn from(task: TaskId) -> Self {
        Self(task.0)
    }
}

impl TaskId {
    /// The ID of the task that fills `slot` of `service`, planned against state `version`.
    ///
    /// It is derived rather than random, so that planning is deterministic: two leaders that plan
    /// the same task against the same state choose the same ID, and the second creation is
    /// rejected.
    pub fn derive(service: ServiceId, slot: u128, version: u64) -> Self {
        let low = mix(service.0 ^ slot.rotate_left(32));
        Self(mix(low ^ (u128::from(version) << 64) ^ u128::from(version)))
    }
}

/// A bijective mixer over 128 bits: two rounds of multiply and shift with odd constants (those of
/// Steele and Vigna's 128-bit LCG tables), enough to spread nearby inputs over the whole range.
const fn mix(bits: u128) -> u128 {
    const FIRST: u128 = 0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645;
    const SECOND: u128 = 0xd605_1e2b_f5e8_3c1d_9e37_79b9_7f4a_7c15;
    let bits = (bits ^ (bits >> 64)).wrapping_mul(FIRST);
    let bits = (bits ^ (bits >> 59)).wrapping_mul(SECOND);
    bits ^ (bits >> 64)
}

/// Encodes twelve digits at a time, because 64-bit division is native and 128-bit division is slow.
fn encode(mut bits: u128) -> [u8; DIGITS] {
    const TWELVE_DIGITS: u128 = 36_u128.pow(12);
    let mut digits = [b'0'; DIGITS];
    for digits in digits.rchunks_mut(12) {
        let mut part = u64::try_from(bits % TWELVE_DIGITS).unwrap_or(0);
        bits /= TWELVE_DIGITS;
        for digit in digits.iter_mut().rev() {
            *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(part % 36) as usize];
            part /= 36;
        }
    }
    digits
}

fn decode(text: &str) -> Option<u128> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte.is_ascii_lowercase();
    let is_id = text.len() == DIGITS && text.bytes().all(is_digit);
    is_id.then(|| u128::from_str_radix(text, 36).ok())?
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn ids_round_trip(bits in any::<u128>()) {
            let id = NodeId::from_random(bits);
            prop_assert_eq!(id.to_string().len(), DIGITS);
            prop_assert_eq!(id.to_string().parse::<NodeId>(), Ok(id));
        }
    }

    #[test]
    fn the_highest_digit_comes_first() {
        let written = |bits| NodeId::from_random(bits).to_string();
        assert_eq!(written(36_u128.pow(12) + 71), "000000000000100000000001z");
        assert_eq!(written(u128::MAX), "f5lxx1zz5pnorynqglhzmsp33");
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for text in ["", "abc", "zzzzzzzzzzzzzzzzzzzzzzzzz", "AAAAAAAAAAAAAAAAAAAAAAAAA"] {
            assert!(text.parse::<TaskId>().is_err(), "{text}");
        }
    }

    #[test]
    fn derived_ids_differ_by_service_slot_and_version() {
        let mut seen = std::collections::BTreeSet::new();
        for service in 0..10 {
            for slot in 0..10 {
                for version in 0..10 {
                    let service = ServiceId::from_random(service);
                    assert!(seen.insert(TaskId::derive(service, slot, version)));
                }
            }
        }
    }
}
