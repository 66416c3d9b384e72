//! `[owner]`: the admin password.

use std::{fmt, ops::Range};

use serde::{Deserialize, Deserializer};
use toml::de::DeTable;

use super::{lenient::parse_settings, text::Text, validation::admin_password};

/// `[owner]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdminConfig {
    /// The admin password, or the hash that the node has replaced it with.
    #[serde(deserialize_with = "password")]
    pub password: Option<AdminPassword>,
}

/// A password or its hash. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct AdminPassword(String);

impl AdminPassword {
    /// The value as written in the file.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for AdminPassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("AdminPassword(..)")
    }
}

fn password<'de, D: Deserializer<'de>>(from: D) -> Result<Option<AdminPassword>, D::Error> {
    Ok(admin_password(from)?.map(AdminPassword))
}

/// The contents of a `bramble.toml` with the ASCII text `hash` in place of the admin password. The
/// encoding and all other bytes are kept. `None` if there is no password or its place is ambiguous.
pub fn with_admin_password(file: &[u8], hash: &str) -> Option<Vec<u8>> {
    let text = Text::decode(file);
    let span = match DeTable::parse(&text.toml) {
        Ok(table) => {
            let (_, section) =
                table.get_ref().iter().find(|(name, _)| name.get_ref() == "owner")?;
            password_span(section.get_ref().as_table()?)?
        }
        Err(_) => span_in_invalid_file(&text)?,
    };
    text.splice(file, span, &format!("\"{hash}\""))
}

fn password_span(section: &DeTable<'_>) -> Option<Range<usize>> {
    Some(section.iter().find(|(name, _)| name.get_ref() == "password")?.1.span())
}

/// Locates the password that the lenient reader uses when another line is invalid.
fn span_in_invalid_file(text: &Text) -> Option<Range<usize>> {
    let (settings, _) = parse_settings(text);
    // A second definition could leave a password in the file.
    if settings.has_duplicate {
        return None;
    }
    let mut lines = text.toml.split_inclusive('\n');
    let start: usize =
        lines.by_ref().take(settings.line("owner.password")? - 1).map(str::len).sum();
    let span = password_span(DeTable::parse(lines.next()?).ok()?.get_ref())?;
    Some(start + span.start..start + span.end)
}
