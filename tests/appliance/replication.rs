//! Replicated volumes as users get them: two boards of 512 MB, a witness, and SQLite in a stack.
//!
//! The test keeps the list of acknowledged rows, so no fault in a node can change it.

mod campaign;
mod capture;
mod cluster;
mod demo;
mod faults;
mod ledger;
mod operations;
mod probe;
mod speed;
mod upgrade;
mod witness;
mod workload;
