//! Compatibility with earlier releases.
//!
//! [`stored`] and [`wiki`] open data that they wrote. [`mixed`] and [`record`] need
//! their binaries, which `tests/run upgrade` and `tests/run fixtures` build from the history.

mod fixture;
mod mixed;
mod record;
mod release;
mod stored;
mod wiki;
mod workload;
