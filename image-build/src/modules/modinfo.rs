//! Reads the `.modinfo` section of a 64-bit little-endian kernel module.

use anyhow::{Context, Result};

/// The section's fields, `key=value`, in order.
pub(super) fn fields(elf: &[u8]) -> Result<Vec<(String, String)>> {
    let section = crate::elf::section(elf, ".modinfo")?.context("section .modinfo is missing")?;
    let fields = section.split(|byte| *byte == 0).filter_map(|field| {
        let field = String::from_utf8_lossy(field);
        let (key, value) = field.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    });
    Ok(fields.collect())
}
