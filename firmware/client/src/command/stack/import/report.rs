//! Progress messages that tolerate a lost terminal.

use std::{
    fmt::Display,
    io::{self, Write},
};

/// Prints a line on standard error, if that still exists.
pub(super) fn print_status(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}
