//! Which of the volumes with one name a restore applies to.

use anyhow::Result;
use bramble_api_types::volume::ListedVolume;
use bramble_planner::backup::Lineage;

use super::lookup::{choose, is_on, only, prefer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    /// An available volume, whose files are replaced.
    Existing(&'a ListedVolume),
    /// An unavailable volume, whose services switch to a new one.
    Unavailable(&'a ListedVolume),
    /// A new volume, and the volume of that name on another node, if there is just one.
    New(Option<&'a ListedVolume>),
}

impl<'a> Subject<'a> {
    pub(super) fn of(copies: &'a [ListedVolume], node: Option<&str>) -> Result<Self> {
        let unavailable: Vec<_> = copies.iter().filter(|it| it.needs_restore(copies)).collect();
        if let Some(node) = node
            && let Some(here) = copies.iter().find(|it| it.is_available() && is_on(it, node))
        {
            // An interrupted restore leaves a volume that the services have not switched to.
            let lineage = Lineage::of(&here.labels);
            let is_origin =
                |it: &&&ListedVolume| it.id.parse().is_ok_and(|id| lineage.includes(id));
            let origin = unavailable.iter().find(is_origin);
            return Ok(origin.map_or(Self::Existing(here), |it| Self::Unavailable(it)));
        }
        if !unavailable.is_empty() {
            let selected = prefer(unavailable, |it| node.is_some_and(|node| is_on(it, node)));
            return only(&selected).map(Self::Unavailable);
        }
        if node.is_some() || !copies.iter().any(ListedVolume::is_available) {
            return Ok(Self::New(choose(copies).ok()));
        }
        choose(copies).map(Self::Existing)
    }

    /// The volume whose backups apply.
    pub(super) const fn volume(self) -> Option<&'a ListedVolume> {
        match self {
            Self::Existing(volume) | Self::Unavailable(volume) => Some(volume),
            Self::New(volume) => volume,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(hostname: &str, status: &str, is_used: bool) -> ListedVolume {
        let services = is_used.then(|| "db".to_owned()).into_iter().collect();
        ListedVolume {
            hostname: hostname.into(),
            status: status.into(),
            services,
            ..Default::default()
        }
    }

    #[test]
    fn the_unavailable_copy_is_restored_unless_another_is_selected() {
        let copies = [
            volume("a", "unreachable", false),
            volume("b", "ready", true),
            volume("c", "lost", true),
            volume("d", "missing", true),
        ];
        let of = |count, node| Subject::of(&copies[..count], node).ok();
        assert_eq!(of(0, None), Some(Subject::New(None)));
        assert_eq!(of(1, None), Some(Subject::Unavailable(&copies[0])));
        assert_eq!(of(2, None), Some(Subject::Existing(&copies[1])));
        assert_eq!(of(2, Some("e")), Some(Subject::New(Some(&copies[1]))));
        assert_eq!(of(3, None), Some(Subject::Unavailable(&copies[2])));
        assert_eq!(of(3, Some("b")), Some(Subject::Existing(&copies[1])));
        assert_eq!(of(4, None), None);
        assert_eq!(of(4, Some("d")), Some(Subject::Unavailable(&copies[3])));
    }
}
