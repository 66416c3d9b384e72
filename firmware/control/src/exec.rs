//! The execs created on this node.

pub mod record;
pub mod request;
