//! The driver options that request replication: `replicas` and `size`.

use crate::{Labels, Mount, MountKind, Rejection};

const MIB: u64 = 1 << 20;

/// Below this, the journal and metadata leave little room for files.
const MIN_SIZE: u64 = 32 * MIB;

/// The largest volume. DRBD's bitmap takes 32 MiB of memory per TiB.
pub const MAX_REPLICATED_SIZE: u64 = 1 << 40;

/// The smallest volume that a policy creates. A growth takes seconds, in which a new database can
/// write more than a smaller one has left.
pub(crate) const MANAGED_SIZE: u64 = 256 * MIB;

/// The size that a policy gives to a volume whose files take `bytes`.
pub fn managed_size(bytes: u64) -> u64 {
    let size = bytes.saturating_add(bytes / 2).saturating_add(MANAGED_SIZE / 4);
    size.clamp(MANAGED_SIZE, MAX_REPLICATED_SIZE).next_multiple_of(MIB)
}

/// The size of the replicated volume that driver options request; `None` for a plain volume.
///
/// # Errors
/// If they name `replicas` and are invalid.
pub fn replicated_size(options: &Labels) -> Result<Option<u64>, Rejection> {
    let invalid = |reason: String| Rejection::invalid("volume options", reason);
    let Some(replicas) = options.get("replicas") else { return Ok(None) };
    if let Some(other) = options.keys().find(|key| !matches!(key.as_str(), "replicas" | "size")) {
        return Err(invalid(format!("`replicas` cannot be combined with `{other}`")));
    }
    match (replicas.as_str(), options.get("size")) {
        ("1", None) => Ok(None),
        ("1", Some(_)) => Err(invalid("`size` requires `replicas=2`".to_owned())),
        ("2", None) => Err(invalid("`replicas=2` requires a `size`, such as 4g".to_owned())),
        ("2", Some(text)) => match bramble_units::parse_size(text) {
            Some(size) => checked_size(size).map(Some),
            None => Err(invalid(format!("`size` is `{text}`: expected a size such as 4g"))),
        },
        _ => Err(invalid(format!("`replicas` is `{replicas}`: expected 1 or 2"))),
    }
}

/// The options of the plain volume that every replicated volume starts as.
pub fn plain_options(options: &Labels) -> Labels {
    let is_request = options.contains_key("replicas") && replicated_size(options).is_ok();
    if is_request { Labels::new() } else { options.clone() }
}

/// Rounds a size up to whole MiB.
pub(crate) fn checked_size(size: u64) -> Result<u64, Rejection> {
    if !(MIN_SIZE..=MAX_REPLICATED_SIZE).contains(&size) {
        return Err(Rejection::invalid("size", "a replicated volume holds between 32m and 1t"));
    }
    Ok(size.next_multiple_of(MIB))
}

impl Mount {
    /// The size of the replicated volume that the mount requests.
    pub fn replicated_size(&self) -> Option<u64> {
        let MountKind::Volume { options, .. } = &self.kind else { return None };
        replicated_size(options).ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> Labels {
        let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn valid_options_give_a_size_in_whole_mebibytes() {
        for (text, size) in [
            ("replicas=2,size=4g", Some(4 << 30)),
            ("replicas=2,size=40000000", Some(39 * MIB)),
            ("replicas=1", None),
        ] {
            assert_eq!(replicated_size(&options(text)), Ok(size), "{text}");
            assert_eq!(plain_options(&options(text)), Labels::new());
        }
        assert_eq!(replicated_size(&options("type=tmpfs,size=1g")), Ok(None));
    }

    #[test]
    fn invalid_options_are_explained_and_never_dropped() {
        for (text, hint) in [
            ("replicas=2", "requires a `size`"),
            ("replicas=3,size=1g", "expected 1 or 2"),
            ("replicas=1,size=1g", "requires `replicas=2`"),
            ("replicas=2,size=big", "such as 4g"),
            ("replicas=2,size=1m", "between"),
            ("replicas=2,size=5t", "between"),
            ("replicas=2,size=1g,type=nfs", "`type`"),
        ] {
            let error = replicated_size(&options(text)).unwrap_err().to_string();
            assert!(error.contains(hint), "{text}: {error}");
            assert_eq!(plain_options(&options(text)), options(text));
        }
    }
}
