//! Validation of secrets, configs and their mount targets.

use std::collections::BTreeSet;

use super::text::{labels, list, max_length, text};
use crate::{Rejection, SecretOrConfigFile, SecretOrConfigSpec, limits};

/// Checks the spec of a secret or a config.
pub fn secret_or_config_spec(spec: &SecretOrConfigSpec) -> Result<(), Rejection> {
    let SecretOrConfigSpec { kind, name, labels: user_labels, content, .. } = spec;
    let is_outer = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let bytes = name.as_bytes();
    if bytes.len() > limits::SECRET_OR_CONFIG_NAME_BYTES
        || !is_outer(bytes.first())
        || !is_outer(bytes.last())
        || !bytes.iter().all(|byte| is_inner(*byte))
    {
        // The message matches Docker's.
        return Err(Rejection::invalid(
            "name",
            "only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be \
             [a-zA-Z0-9]",
        ));
    }
    labels("labels", user_labels)?;
    if content.is_empty() || content.len() > kind.limit() {
        let (kind, limit) = (kind.kind(), kind.limit());
        let reason = format!("must be larger than 0 and not larger than {limit} bytes");
        return Err(Rejection::invalid(format!("{kind} data"), reason));
    }
    Ok(())
}

/// Checks a container's secret and config mounts.
pub(super) fn files(files: &[SecretOrConfigFile]) -> Result<(), Rejection> {
    list("secrets and configs", files.len(), limits::LIST)?;
    let mut paths = BTreeSet::new();
    for file in files {
        let field = format!("target of {} {}", file.kind.kind(), file.name);
        text("name", &file.name)?;
        max_length(&field, &file.target, 4_096)?;
        let path = file.path();
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let is_plain = |part: &str| part != ".." && part != "." && !part.contains('\0');
        if file.target.is_empty() || file.target.ends_with('/') || !parts.all(is_plain) {
            let reason = format!("`{}` is not a file path", file.target);
            return Err(Rejection::invalid(field, reason));
        }
        if file.mode > 0o7777 {
            return Err(Rejection::invalid(field, "the mode must be at most 7777 (octal)"));
        }
        if !paths.insert(path) {
            return Err(Rejection::invalid(field, "another secret or config has the same target"));
        }
    }
    Ok(())
}
