//! Durations, sizes, command lines and path patterns as users write them in flags, Compose files,
//! Dockerfiles and `.dockerignore`.
//!
//! Each notation has one parser. Where Docker's tools accept different syntaxes, the syntax is a
//! parameter. Parsers return `None` for invalid input, and the caller's error names the field.
//! Arithmetic is exact: there is no floating point. The crate is pure and portable.

#![forbid(unsafe_code)]

mod decimal;
mod duration;
mod ignore;
mod pattern;
mod size;
mod words;

pub use decimal::parse_decimal;
pub use duration::{DurationSyntax, format_duration, parse_duration};
pub use ignore::Ignore;
pub use pattern::Pattern;
pub use size::{parse_signed_size, parse_size};
pub use words::{split_command, split_shell_words};
