//! Compatibility with earlier releases.
//!
//! [`stored`] starts this build on data directories that they wrote. [`mixed`] and [`record`] need
//! their binaries, which `tests/run upgrade` and `tests/run fixtures` build from the history.

mod fixture;
mod mixed;
mod record;
mod release;
mod stored;
mod workload;
