//! Sends small mounted files as configs. Other relative paths have become volumes by then.

use std::{collections::BTreeMap, path::Path};

use bramble_api_types::{
    mount::Mount,
    secret_or_config::SecretOrConfigSpec,
    secret_or_config_reference::{ConfigReference, FileTarget},
    stack::SourceEntry,
};

use super::{STACK_LABEL, Stack};
use crate::{error::ComposeError, files::Files};

/// The length limit of a config name.
const NAME_BYTES: usize = 64;
/// The size limit of a config.
pub const CONFIG_BYTES: usize = 1_000 * 1_024;

/// The mode and owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// The permission bits.
    pub mode: u32,
    /// The user id.
    pub user: u32,
    /// The group id.
    pub group: u32,
}

impl Stack {
    /// Replaces each bind mount of a small file beside the Compose file with a config.
    ///
    /// # Errors
    /// If a relative path is still a bind mount and cannot become a config.
    pub fn with_mounted_files(
        mut self,
        files: &dyn Files,
        access: impl Fn(&Path) -> Option<Access>,
    ) -> Result<Self, ComposeError> {
        let mut services = std::mem::take(&mut self.services);
        let mut known = BTreeMap::new();
        for service in &mut services {
            let (name, container) = (&service.name, &mut service.task_template.container_spec);
            for mount in std::mem::take(&mut container.mounts) {
                let file = self.small_file(&mount, files).map_err(|it| self.refuse(name, it))?;
                let Some((path, content)) = file else {
                    container.mounts.push(mount);
                    continue;
                };
                if !mount.read_only {
                    self.warnings
                        .push(format!("{name}: {path} is sent as a config, which is read-only"));
                }
                let Access { mode, user, group } = access(Path::new(&mount.source))
                    .unwrap_or(Access { mode: 0o444, user: 0, group: 0 });
                let relative = self.relative_paths.get(&mount.source).unwrap_or(&path);
                let entry = self.tree.entries.entry(relative.trim_start_matches("./").to_owned());
                let config_name = known.entry(mount.source).or_insert_with(|| {
                    let name = free_name(&self.name, &path, &self.configs);
                    let labels = [(STACK_LABEL.to_owned(), self.name.clone())].into();
                    let config =
                        SecretOrConfigSpec { name: name.clone(), labels, ..Default::default() };
                    self.configs.push(config.with_content(&content));
                    name
                });
                let config = Some(config_name.clone());
                *entry.or_default() =
                    SourceEntry { mode, user, group, config, ..SourceEntry::default() };
                let (uid, gid) = (user.to_string(), group.to_string());
                container.configs.push(ConfigReference {
                    file: FileTarget { name: mount.target, uid, gid, mode: Some(mode) },
                    config_id: String::new(),
                    config_name: config_name.clone(),
                });
            }
        }
        Ok(Self { services, ..self })
    }

    /// The relative path and content of a mounted file that fits into a config.
    fn small_file(
        &self,
        mount: &Mount,
        files: &dyn Files,
    ) -> Result<Option<(String, Vec<u8>)>, String> {
        if mount.kind != "bind" {
            return Ok(None);
        }
        let source = &mount.source;
        if let Some(path) = self.relative_paths.get(source) {
            let content = files.read(Path::new(source));
            let content = content.map_err(|error| format!("cannot send {path}: {error}"))?;
            let path = path.trim_start_matches("./").trim_start_matches("../");
            return Ok(Some((path.to_owned(), content)));
        }
        // `${PWD}/site.conf` is beside the Compose file too, unless that is in the root directory.
        let path = Path::new(source).strip_prefix(&self.directory).ok();
        Ok(path.filter(|_| self.directory.parent().is_some()).and_then(|path| {
            let content = files.read(Path::new(source)).ok()?;
            let is_config = (1..=CONFIG_BYTES).contains(&content.len());
            is_config.then(|| (path.to_string_lossy().into_owned(), content))
        }))
    }
}

/// Generates an unused config name for a file.
fn free_name(stack: &str, path: &str, configs: &[SecretOrConfigSpec]) -> String {
    let character = |character: char| match character {
        '-' | '_' | '.' => character,
        _ if character.is_ascii_alphanumeric() => character,
        _ => '-',
    };
    let sanitized: String = path.chars().map(character).collect();
    let mut names = (1_usize..).map(|number| {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        // Keep the end of the path, which is more distinctive.
        let capacity = NAME_BYTES.saturating_sub(stack.len() + 1 + suffix.len());
        let cut = sanitized.len().saturating_sub(capacity);
        format!("{stack}_{}{suffix}", &sanitized[cut..])
    });
    let is_free = |name: &String| !configs.iter().any(|config| config.name == *name);
    names.find(is_free).unwrap_or_default()
}
