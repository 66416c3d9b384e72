//! Tests with several nodes in one process, over loopback and in network namespaces.

#![cfg(test)]

mod impostors;
mod joining;
mod members;
mod mirror;
mod multicast;
mod renewal;
mod segment;
mod succession;
mod test_nodes;
