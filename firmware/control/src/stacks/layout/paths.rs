//! Normalized relative paths (`.`, `./data`, `../shared.conf`) and the names of their volumes.

use std::path::Path;

use ring::digest::{SHA256, digest};

/// The length at which the readable part of a name is cut.
const READABLE_BYTES: usize = 100;

/// The name of the volume for a path of a stack, or for a mount target of a service.
///
/// A stack's name has no dot, so `shop.data` cannot be the declared volume `shop_data`. A path that
/// cannot be read back from the name gets a hash after `--`.
pub(crate) fn volume_name(owner: &str, path: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
    let letters = path.trim_start_matches(['.', '/']).chars().take(READABLE_BYTES);
    let readable: String = letters.map(|it| if is_plain(it) { it } else { '.' }).collect();
    if format!("./{}", readable.replace('.', "/")) == path && !readable.contains("--") {
        return format!("{owner}.{readable}");
    }
    format!("{owner}.{readable}--{}", hex::encode(&digest(&SHA256, path.as_bytes()).as_ref()[..4]))
}

/// The rest of `path` if it is `parent` or lies inside it.
pub(super) fn below<'a>(parent: &str, path: &'a str) -> Option<&'a str> {
    let rest = Path::new(path).strip_prefix(parent).ok()?;
    rest.to_str().filter(|_| !rest.starts_with(".."))
}

/// The paths that contain `path`, outermost first, and then `path` itself.
pub(super) fn lineage(path: &str) -> impl Iterator<Item = &str> {
    let parents = path.match_indices('/').map(|(end, _)| &path[..end]);
    parents.filter(|parent| below(parent, path).is_some()).chain([path])
}

/// The part of a path that every absolute form of it ends with.
pub(super) fn suffix(path: &str) -> &str {
    lineage(path).next().and_then(|base| below(base, path)).unwrap_or_default()
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_path_has_its_own_readable_name() {
        assert_eq!(volume_name("shop", "./data/db"), "shop.data.db");
        let hashed = volume_name("shop", "./a.b");
        let imitation = hashed.replace('.', "/").replace("shop", ".");
        let long = format!("./{}", "x".repeat(300));
        let paths =
            [".", "..", "./a/b", "./a.b", "./a b", "./.a/b", "../a/b", "/a/b", &imitation, &long];
        let names: BTreeSet<_> = paths.iter().map(|path| volume_name("shop", path)).collect();
        assert_eq!(names.len(), paths.len());
        assert!(names.iter().all(|name| name.len() < 128));
    }

    #[test]
    fn containment_compares_whole_path_components() {
        assert_eq!(lineage("./a/b").collect::<Vec<_>>(), [".", "./a", "./a/b"]);
        assert_eq!(lineage("../../a").collect::<Vec<_>>(), ["../..", "../../a"]);
        assert_eq!([below("./a", "./ab"), below(".", "../a")], [None, None]);
        assert_eq!(["./a/b", "../../a", "."].map(suffix), ["a/b", "a", ""]);
    }
}
