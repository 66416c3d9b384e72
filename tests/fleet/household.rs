//! The household changes, and the cluster says what has stopped working. Each test runs the remedy
//! as it is printed, and checks the result from outside.

mod commands;
mod memory;
mod new_router;
pub(crate) mod remedies;
mod retirement;
mod settings;
mod warnings;
