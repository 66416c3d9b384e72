//! Stands in for the crate `regex`, with the small one of the same makers: its classes know ASCII alone.
//!
//! libcontainer checks a few settings by it that Bramble never makes, and two build scripts read ASCII. Cargo's
//! `[patch]` puts this in its place. Remove it when a dependency needs more.

#![forbid(unsafe_code)]

pub use regex_lite::{Captures, Regex, RegexBuilder};
