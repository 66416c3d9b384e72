//! The consensus of several nodes in one process: their connections are pipes that can be cut, each
//! node has a runtime of its own that can be killed, and the disks are real.

mod board;
mod clash;
mod disk;
mod fabric;
mod failover;
mod founding;
mod idle;
mod quorum;
mod slow_disks;
mod snapshots;
mod space;
mod two_nodes;
mod versions;
mod voters;
