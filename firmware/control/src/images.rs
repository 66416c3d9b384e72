//! Images across the cluster.

pub mod resolve;
