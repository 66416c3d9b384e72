//! I/O on the data in a node's volumes: backups, restores and migration.
//!
//! `planner` decides what to do and when. This crate does it, and `api` only translates HTTP.

#![forbid(unsafe_code)]
