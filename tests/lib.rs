//! The tests that are wider than one crate: the shape of the source tree, consensus under faults,
//! real clusters of virtual nodes, the layer for Yocto.

pub mod benchmarks;
pub mod fake_firmware;
pub mod figures;
pub mod registry;
pub mod traffic;
pub mod yocto;
