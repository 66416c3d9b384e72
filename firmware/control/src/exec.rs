//! The records of execs. [`crate::containers::exec`] creates and starts them.

pub mod record;
