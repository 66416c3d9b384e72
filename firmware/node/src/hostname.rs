//! The node's host name: the configured one, or one generated at the first boot.

use std::{fs, path::Path};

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
        let directory = tempfile::tempdir().expect("a directory");
        let mut warnings = Vec::new();
        let name = resolve(None, directory.path(), &mut warnings);
        assert!(is_generated(&name), "{name}");
        assert_eq!(resolve(None, directory.path(), &mut warnings), name);
        assert_eq!(resolve(Some("kitchen"), directory.path(), &mut warnings), "kitchen");
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn a_corrupt_name_is_replaced_and_reported_once() {
        let directory = tempfile::tempdir().expect("a directory");
        for corrupt in [&b"not ours\0"[..], &[0xa5; 12], b"bramble-a", b""] {
            fs::write(directory.path().join(FILE), corrupt).expect("it is written");
            let mut warnings = Vec::new();
            let name = resolve(None, directory.path(), &mut warnings);
            assert!(is_generated(&name), "{name}");
            assert_eq!(resolve(None, directory.path(), &mut warnings), name);
            assert_eq!(warnings, [format!("corrupt file hostname: this node is now named {name}")]);
        }
    }
}
