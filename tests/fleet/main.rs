//! Real clusters: the firmware's binary, virtual boards, the real `docker` client.
//!
//! Needs root, Linux with namespaces and cgroups, a `docker` client and the firmware's binary in
//! `$BRAMBLE_BINARY`; `tests/run fleet` provides all of it. Each test has a lab of its own and
//! removes it.

mod access;
mod applications;
mod attachable;
mod backups;
mod bad_input;
mod board_networks;
mod build;
mod by_hand;
mod chaos;
mod client;
mod commands;
mod compose_cases;
mod computer;
mod containers;
mod corruption;
mod dashboard;
mod database;
mod diagnostics;
mod disks;
mod dockerd;
mod downloads;
mod effective_spec;
mod failover;
mod footprint;
mod formation;
mod full_disks;
mod fuzz;
mod home_assistant;
mod http;
mod inside;
mod lab;
mod machine;
mod metrics;
mod nested_mounts;
mod network_costs;
mod network_faults;
mod networks;
mod page;
mod postgres;
mod power;
mod project;
mod registries;
mod registry;
mod releases;
mod rollout;
mod sdks;
mod sent_stacks;
mod slow_disks;
mod speed;
mod stack_files;
mod stacks;
mod stored_stacks;
mod swarm_keys;
mod telemetry;
mod tools;
mod transcripts;
mod volumes;
