//! Docker events of the cluster and the local node.

pub mod event;
pub mod feed;
