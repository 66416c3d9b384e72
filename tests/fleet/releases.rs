//! Compatibility with earlier releases.
//!
//! [`stored`], [`wiki`] and [`diary`] open data that they wrote. [`mixed`] and [`record`] need
//! their binaries, which `tests/run upgrade` and `tests/run fixtures` build from the history.

mod channels;
mod diary;
mod fixture;
mod media_disk;
mod mixed;
mod record;
mod release;
mod stored;
mod wiki;
mod workload;
