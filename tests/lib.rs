//! Tests that span crates: source tree rules, consensus under faults, clusters of virtual nodes and
//! the Yocto layer.

pub mod benchmarks;
pub mod fake_firmware;
pub mod figures;
pub mod registry;
pub mod traffic;
pub mod yocto;
