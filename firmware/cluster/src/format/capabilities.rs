//! Schema capabilities: how many fields of each struct and variants of each enum a firmware
//! supports.
//!
//! They are derived from the types, so no version numbers need maintaining. Each node announces its
//! own, and proposals are checked against those of the live nodes.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// The number of supported fields or variants of each type, keyed by a hash of its name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaCapabilities(BTreeMap<u32, u16>);

impl SchemaCapabilities {
    /// Whether it is empty, as for stub nodes in tests.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that a type has at least `count` fields or variants.
    pub(super) fn add(&mut self, name: Name, count: usize) {
        let known = self.0.entry(name.fnv1a()).or_default();
        *known = (*known).max(u16::try_from(count).unwrap_or(u16::MAX));
    }

    /// The union of two sets of capabilities.
    pub(crate) fn union(mut self, other: Self) -> Self {
        for (name, count) in other.0 {
            let known = self.0.entry(name).or_default();
            *known = (*known).max(count);
        }
        self
    }

    /// A used field or variant that is not supported, if any.
    pub fn lacks(&self, used: &SchemaUsage) -> Option<Unknown> {
        used.0.iter().find_map(|(name, (count, last))| {
            let known = self.0.get(&name.fnv1a()).copied().unwrap_or_default();
            (usize::from(known) < *count).then_some(Unknown { name: *name, part: last })
        })
    }
}

impl fmt::Debug for SchemaCapabilities {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SchemaCapabilities({} types)", self.0.len())
    }
}

/// The last field or variant of each type that a value uses, with its position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SchemaUsage(BTreeMap<Name, (usize, &'static str)>);

impl SchemaUsage {
    /// Records the use of a field or variant at a 1-based position.
    pub(super) fn record(&mut self, name: Name, position: usize, part: &'static str) {
        let last = self.0.entry(name).or_default();
        if last.0 < position {
            *last = (position, part);
        }
    }
}

/// A struct, an enum, or a variant with fields of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) type_name: &'static str,
    /// Empty for the type itself.
    pub(super) variant: &'static str,
}

impl Name {
    /// FNV-1a, which needs no table and spreads short names well.
    fn fnv1a(self) -> u32 {
        let bytes = self.type_name.bytes().chain([0]).chain(self.variant.bytes());
        bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    }
}

/// An unsupported field or variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unknown {
    name: Name,
    part: &'static str,
}

impl fmt::Display for Unknown {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name {
            Name { type_name, variant: "" } => write!(formatter, "{type_name}.{}", self.part),
            Name { type_name, variant } => write!(formatter, "{type_name}.{variant}.{}", self.part),
        }
    }
}
