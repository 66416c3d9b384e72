//! The node's host name: the configured one, or one generated at the first boot. Its cluster may
//! assign another, which applies until the configured one changes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use bramble_peering::Peering;

use crate::{CurrentAgent, Stopped};

/// The node's own name and the assigned one, on two lines. It is only a cache for the next boot.
pub(crate) const ASSIGNED_FILE: &str = "assigned-hostname";

/// The file in the data directory that stores a generated name.
const FILE: &str = "hostname";
/// Characters that are hard to confuse on a printed label.
const ALPHABET: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz234567895";
const LETTERS: usize = 4;

/// The host name. A generated one lasts as long as the data directory.
pub fn resolve(configured: Option<&str>, data_dir: &Path, warnings: &mut Vec<String>) -> String {
    if let Some(name) = configured {
        return name.to_owned();
    }
    let file = data_dir.join(FILE);
    if let Ok(name) = fs::read_to_string(&file)
        && is_generated(name.trim())
    {
        return name.trim().to_owned();
    }
    let name = generate();
    if file.exists() {
        warnings.push(format!("corrupt file {FILE}: this node is now named {name}"));
    }
    // If this fails, the next boot generates another name. Names do not identify nodes.
    let _ = bramble_durable::write(&file, name.as_bytes());
    name
}

/// The name that the cluster last assigned in place of `own`, or else `own`.
pub fn assigned(own: &str, data_dir: &Path) -> String {
    let saved = fs::read_to_string(data_dir.join(ASSIGNED_FILE)).unwrap_or_default();
    let names =
        saved.split_once('\n').filter(|(replaced, name)| *replaced == own && !name.is_empty());
    names.map_or(own, |(_, name)| name).to_owned()
}

/// Adopts the name that this node has in its cluster. A Linux host's kernel keeps its own.
///
/// # Errors
/// If the agent stops.
pub async fn follow(
    agent: CurrentAgent,
    peering: Peering,
    data_dir: PathBuf,
    is_appliance: bool,
) -> Result<!, Stopped> {
    let own = peering.reported_description().hostname;
    let mut current = peering.description().hostname;
    let set_in_kernel = |name: &str| {
        if is_appliance && let Err(error) = nix::unistd::sethostname(name) {
            tracing::warn!(%error, "failed to set the host name");
        }
    };
    set_in_kernel(&current);
    let mut maps = agent.wait().await.network_map();
    loop {
        let name =
            maps.borrow_and_update().nodes.get(&peering.node_id()).map(|it| it.hostname.clone());
        if let Some(name) = name.filter(|name| *name != current) {
            tracing::info!(name, "this node has a new name");
            peering.set_assigned_name(&name);
            set_in_kernel(&name);
            let (file, text) = (data_dir.join(ASSIGNED_FILE), format!("{own}\n{name}"));
            let save = move || bramble_durable::write(&file, text.as_bytes());
            if let Err(error) = bramble_threads::blocking(save).await {
                tracing::warn!(%error, "failed to save the host name");
            }
            current = name;
        }
        maps.changed().await.map_err(|_| Stopped("the agent"))?;
    }
}

fn generate() -> String {
    let mut bytes = [0; LETTERS];
    // Without randomness all nodes get the same name, which is harmless.
    let _ = getrandom::fill(&mut bytes);
    let letters = bytes.iter().filter_map(|byte| ALPHABET.get(usize::from(byte % 32)));
    let tail: String = letters.map(|letter| char::from(*letter)).collect();
    format!("bramble-{tail}")
}

fn is_generated(name: &str) -> bool {
    let tail = name.strip_prefix("bramble-").unwrap_or_default();
    tail.len() == LETTERS && tail.bytes().all(|byte| ALPHABET.contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_name_is_stable() {
        let directory = tempfile::tempdir().unwrap();
        let mut warnings = Vec::new();
        let name = resolve(None, directory.path(), &mut warnings);
        assert!(is_generated(&name), "{name}");
        assert_eq!(resolve(None, directory.path(), &mut warnings), name);
        assert_eq!(resolve(Some("kitchen"), directory.path(), &mut warnings), "kitchen");
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn a_corrupt_name_is_replaced_and_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        for corrupt in [&b"not ours\0"[..], &[0xa5; 12], b"bramble-a", b""] {
            fs::write(directory.path().join(FILE), corrupt).expect("write the file");
            let mut warnings = Vec::new();
            let name = resolve(None, directory.path(), &mut warnings);
            assert!(is_generated(&name), "{name}");
            assert_eq!(resolve(None, directory.path(), &mut warnings), name);
            assert_eq!(warnings, [format!("corrupt file hostname: this node is now named {name}")]);
        }
    }
}
