//! Short mount syntax: `data:/var/lib/data`, `./conf:/etc/conf:ro`.

use std::path::{Component, MAIN_SEPARATOR, Path};

use serde_json::{Map, Value, json};

/// Extensions that are taken to mean a file when the path does not exist.
const FILE_EXTENSIONS: &[&str] = &[
    "cfg",
    "cnf",
    "conf",
    "crt",
    "env",
    "html",
    "ini",
    "json",
    "key",
    "pem",
    "php",
    "properties",
    "py",
    "sh",
    "sql",
    "sqlite",
    "toml",
    "txt",
    "xml",
    "yaml",
    "yml",
];

/// Whether a missing path is taken to be a file rather than a directory.
pub fn looks_like_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name == "Caddyfile" || name.rsplit_once('.').is_some_and(|it| FILE_EXTENSIONS.contains(&it.1))
}

/// Expands a mount to long syntax.
pub(crate) fn mount(text: &str) -> Result<Value, String> {
    let mut parts = sections(text);
    if text.is_empty() {
        return Err("the volume specification is empty".to_owned());
    }
    if text.len() > 2 && parts.iter().any(|part| part.is_empty()) {
        return Err(format!("`{text}` has an empty section between colons"));
    }
    if parts.len() > 3 {
        return Err(format!("`{text}` has too many colons"));
    }
    let options = if parts.len() == 3 { parts.pop() } else { None };
    let target = parts.pop().unwrap_or_default();
    let source = parts.pop();
    let (mut bind, mut volume, mut is_read_only) = (Map::new(), Map::new(), false);
    for option in options.as_deref().unwrap_or_default().split(',') {
        match option {
            "ro" => is_read_only = true,
            "rw" => is_read_only = false,
            "nocopy" => drop(volume.insert("nocopy".to_owned(), true.into())),
            "rprivate" | "private" | "rshared" | "shared" | "rslave" | "slave" => {
                bind.insert("propagation".to_owned(), option.into());
            }
            "z" | "Z" => drop(bind.insert("selinux".to_owned(), option.into())),
            _ => {}
        }
    }
    let is_path = source.as_deref().is_some_and(is_path);
    let mut mount =
        json!({"type": if is_path { "bind" } else { "volume" }, "target": clean(&target)});
    if let Some(source) = source {
        mount["source"] = source.into();
    }
    if is_read_only {
        mount["read_only"] = true.into();
    }
    if is_path {
        bind.insert("create_host_path".to_owned(), true.into());
        mount["bind"] = bind.into();
    } else {
        mount["volume"] = volume.into();
    }
    Ok(mount)
}

/// Splits at colons, except after a drive letter (`C:\`).
fn sections(text: &str) -> Vec<String> {
    let (mut parts, mut part) = (Vec::new(), String::new());
    for character in text.chars() {
        let is_drive =
            part.len() == 1 && part.starts_with(|first: char| first.is_ascii_alphabetic());
        if character == ':' && !is_drive {
            parts.push(std::mem::take(&mut part));
        } else {
            part.push(character);
        }
    }
    parts.push(part);
    parts
}

/// Whether a source is a host path rather than a volume name.
fn is_path(source: &str) -> bool {
    let is_drive = source.as_bytes().get(1) == Some(&b':');
    source.starts_with(['.', '/', '~']) || source.starts_with(r"\\") || is_drive
}

/// Normalizes a path lexically: `/a//b/../c/` is `/a/c`.
pub fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    let is_absolute = path.starts_with('/');
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if is_absolute => {}
            part => parts.push(part),
        }
    }
    let joined = parts.join("/");
    match (is_absolute, joined.is_empty()) {
        (true, _) => format!("/{joined}"),
        (false, true) => ".".to_owned(),
        (false, false) => joined,
    }
}

/// As [`clean`], for a path of this computer. A Windows path gets slashes, and keeps its drive or
/// network share.
pub(crate) fn clean_local(path: &Path) -> String {
    let text = path.to_string_lossy().replace(MAIN_SEPARATOR, "/");
    let prefix_length = match path.components().next() {
        Some(Component::Prefix(prefix)) => prefix.as_os_str().to_string_lossy().len(),
        _ => 0,
    };
    match text.split_at(prefix_length) {
        (prefix, "") if !prefix.is_empty() => prefix.to_owned(),
        (prefix, rest) => format!("{prefix}{}", clean(rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_mount_syntax_is_expanded() {
        let mount = |text| mount(text).expect("valid");
        assert_eq!(
            mount("data:/var/lib//data/"),
            json!({"type": "volume", "source": "data", "target": "/var/lib/data", "volume": {}})
        );
        assert_eq!(
            mount("./conf:/etc/conf:ro,z"),
            json!({"type": "bind", "source": "./conf", "target": "/etc/conf", "read_only": true,
                "bind": {"selinux": "z", "create_host_path": true}})
        );
        assert_eq!(mount("/data"), json!({"type": "volume", "target": "/data", "volume": {}}));
        assert_eq!(mount(r"C:\a:/b")["source"], r"C:\a");
        assert!(super::mount(":/b:/c").is_err());
        assert!(super::mount("data:/b:ro:more").is_err());
    }
}
