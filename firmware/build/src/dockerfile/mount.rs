//! The options of `RUN --mount`.

use std::fmt;

use crate::substitution::{Substitution, SubstitutionError};

/// One `--mount` flag as names and values. Values are interpreted after variable expansion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountOptions(Vec<(String, String)>);

/// A mount that exists while one command runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RunMount {
    pub kind: MountKind,
    pub target: String,
    /// The stage or image of a bind mount; empty is the build context.
    pub from: String,
    pub source: String,
    /// The name of a cache or secret.
    pub id: String,
    /// The environment variable that receives a secret.
    pub variable: String,
    /// The size of a tmpfs in bytes; 0 is half the memory.
    pub size: u64,
    pub uid: u32,
    pub gid: u32,
    pub mode: Option<u32>,
    pub is_read_only: bool,
    pub is_required: bool,
}

/// The `type` option.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MountKind {
    #[default]
    Bind,
    Cache,
    Tmpfs,
    /// A secret or an SSH agent. The classic build API cannot supply either.
    Secret,
}

impl MountOptions {
    /// Splits the flag's value, and validates it unless it contains variables.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let pair = |field: &str| {
            let (name, value) = field.split_once('=').unwrap_or((field, "true"));
            (name.trim().to_ascii_lowercase(), value.to_owned())
        };
        let options = Self(text.split(',').map(pair).collect());
        if !text.contains('$') {
            options.resolve()?;
        }
        Ok(options)
    }

    pub(super) fn substitute(
        &mut self,
        substitution: &Substitution<'_>,
    ) -> Result<(), SubstitutionError> {
        self.0
            .iter_mut()
            .try_for_each(|(_, value)| substitution.apply(value).map(|new| *value = new))
    }

    /// The value of `from`.
    pub(crate) fn origin(&self) -> Option<&str> {
        self.0.iter().rfind(|(name, _)| name == "from").map(|(_, value)| value.as_str())
    }

    /// Interprets the options.
    pub(crate) fn resolve(&self) -> Result<RunMount, String> {
        let (mut mount, mut read_only) = (RunMount::default(), None);
        for (name, value) in &self.0 {
            let invalid = || format!("RUN --mount: invalid {name} `{value}`");
            match (name.as_str(), value.to_ascii_lowercase().as_str()) {
                ("type", "bind") => mount.kind = MountKind::Bind,
                ("type", "cache") => mount.kind = MountKind::Cache,
                ("type", "tmpfs") => mount.kind = MountKind::Tmpfs,
                ("type", "secret" | "ssh") => mount.kind = MountKind::Secret,
                ("target" | "dst" | "destination", _) => mount.target.clone_from(value),
                ("source" | "src", _) => mount.source.clone_from(value),
                ("from", _) => mount.from.clone_from(value),
                ("id", _) => mount.id.clone_from(value),
                ("env", _) => mount.variable.clone_from(value),
                ("size", _) => mount.size = bramble_units::parse_size(value).ok_or_else(invalid)?,
                ("uid", _) => mount.uid = owner_id(value).ok_or_else(invalid)?,
                ("gid", _) => mount.gid = owner_id(value).ok_or_else(invalid)?,
                ("mode", _) => {
                    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777);
                    mount.mode = Some(mode.ok_or_else(invalid)?);
                }
                ("required", _) => mount.is_required = boolean(value).ok_or_else(invalid)?,
                ("readonly" | "ro", _) => read_only = Some(boolean(value).ok_or_else(invalid)?),
                ("readwrite" | "rw", _) => read_only = Some(!boolean(value).ok_or_else(invalid)?),
                // The steps of a build never run concurrently.
                ("sharing", "shared" | "private" | "locked") => {}
                _ => return Err(format!("RUN --mount: {name}={value} is not supported")),
            }
        }
        mount.is_read_only = read_only.unwrap_or(mount.kind == MountKind::Bind);
        let reason = match mount.kind {
            MountKind::Secret => return Ok(mount),
            _ if mount.target.is_empty() => "a target is required",
            _ if !mount.variable.is_empty() => "env requires type=secret",
            MountKind::Cache if !mount.from.is_empty() => "type=cache does not support from",
            MountKind::Bind if mount.has_permissions() => {
                "type=bind does not support uid, gid or mode"
            }
            _ => return Ok(mount),
        };
        Err(format!("RUN --mount: {reason}"))
    }
}

impl fmt::Display for MountOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields: Vec<_> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        write!(formatter, "--mount={}", fields.join(","))
    }
}

impl RunMount {
    /// Whether the mount sets an owner or a mode.
    pub(crate) fn has_permissions(&self) -> bool {
        self.uid != 0 || self.gid != 0 || self.mode.is_some()
    }
}

/// Parses the value of a boolean flag or option.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

fn owner_id(text: &str) -> Option<u32> {
    text.parse::<u32>().ok().filter(|id| *id != u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_expand_in_every_option() {
        let text = "type=${T:-cache},target=/$N,id=$N,uid=$N,gid=$N,mode=$N,ro=${R:-1},size=${N}k";
        let mut options = MountOptions::parse(text).unwrap();
        let value = |name: &str| (name == "N").then(|| "700".to_owned());
        options.substitute(&Substitution { escape: '\\', value: &value }).unwrap();
        let mount = options.resolve().unwrap();
        assert_eq!((mount.kind, &*mount.target, &*mount.id), (MountKind::Cache, "/700", "700"));
        assert_eq!((mount.uid, mount.gid, mount.mode), (700, 700, Some(0o700)));
        assert_eq!((mount.is_read_only, mount.size), (true, 700 << 10));
    }

    #[test]
    fn only_bind_mounts_are_read_only_by_default() {
        for (text, expected) in
            [("dst=/a", true), ("dst=/a,rw", false), ("type=cache,dst=/a", false)]
        {
            let mount = MountOptions::parse(text).unwrap().resolve().unwrap();
            assert_eq!(mount.is_read_only, expected, "{text}");
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        for text in ["type=cache", "dst=/a,uid=1", "dst=/a,env=A", "dst=/a,rw=x", "type=x,dst=/a"] {
            assert!(MountOptions::parse(text).is_err(), "{text}");
        }
    }
}
