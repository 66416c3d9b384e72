//! The destination that a log driver and its options select.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::syslog::options::{LogSource, Syslog};

/// The minimum size limit of a saved log, regardless of its options.
const MIN_BYTES: u64 = 4096;

/// Where the daemon copies a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    /// The data directory.
    Disk {
        /// The size at which the oldest lines are removed.
        bytes: u64,
    },
    /// A syslog server.
    Syslog(Syslog),
}

impl Destination {
    /// Validates a driver's options. `None` means that the log stays in memory.
    pub fn parse(
        driver: &str,
        options: &BTreeMap<String, String>,
        source: &LogSource,
    ) -> Result<Option<Self>, String> {
        match (driver, options.get("max-size")) {
            ("syslog", _) => Ok(Some(Self::Syslog(Syslog::parse(options, source)?))),
            ("" | "json-file" | "local", Some(size)) => {
                let size = bramble_units::parse_size(size).ok_or_else(|| {
                    format!("invalid max-size `{size}`: expected a value such as 512k or 10m")
                })?;
                let default = if driver == "local" { "5" } else { "1" };
                let text = options.get("max-file").map_or(default, String::as_str);
                let files = text.parse().ok().filter(|files| *files > 0).ok_or_else(|| {
                    format!("invalid max-file `{text}`: expected a positive number")
                })?;
                Ok(Some(Self::Disk { bytes: size.saturating_mul(files).max(MIN_BYTES) }))
            }
            _ => Ok(None),
        }
    }
}
