//! Runs an engine and a target on threads, with a proxy between them that injects faults.

mod damage;
mod fencing;
mod fixture;
mod hazards;
mod interruptions;
mod proxy;
mod pruning;
mod trees;
