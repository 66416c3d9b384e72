//! Runs Raft on several nodes in one process. Connections are pipes that can be cut, each node has
//! its own runtime that can be killed, and the disks are real.

mod bootstrap;
mod clash;
mod disk;
mod fabric;
mod failover;
mod idle;
mod quorum;
mod slow_disks;
mod snapshots;
mod space;
mod test_node;
mod two_nodes;
mod versions;
mod voters;
