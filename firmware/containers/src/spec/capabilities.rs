//! Computes capabilities from Docker's default set and the add and drop lists.

use oci_spec::runtime::LinuxCapabilities;
use rustix::thread::{CapabilitySet, capabilities};

use super::SpecError;

/// Docker's default set.
const DEFAULT: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::MKNOD)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETFCAP)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::SYS_CHROOT)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::AUDIT_WRITE);

/// The capabilities of a container.
///
/// As in Docker, `ALL` in the added list starts from all, `ALL` in the dropped list starts from
/// none, and the other list still applies. A container gets only what this process has (`available`): any
/// other name is rejected, and `ALL` means `available`.
pub(super) fn effective(
    available: CapabilitySet,
    added: &[String],
    dropped: &[String],
) -> Result<CapabilitySet, SpecError> {
    let (added, adds_all) = read("capabilities_added", added)?;
    let (dropped, drops_all) = read("capabilities_dropped", dropped)?;
    if let Some((name, _)) = (added - available).iter_names().next() {
        let reason = format!("capability CAP_{name} is not available on this node");
        return Err(SpecError::new("capabilities_added", reason));
    }
    Ok(match (adds_all, drops_all) {
        (true, _) => available - dropped,
        (false, true) => added,
        (false, false) => ((DEFAULT & available) - dropped) | added,
    })
}

/// The capabilities that this process can grant; all if the kernel does not report them.
pub(super) fn permitted() -> CapabilitySet {
    capabilities(None).map_or(CapabilitySet::all(), |sets| sets.permitted)
}

/// Sets only the bounding set. The helper reduces the others itself, after it has used them to
/// install the seccomp filter.
pub(super) fn bounded(set: CapabilitySet) -> LinuxCapabilities {
    let names = set.iter_names().filter_map(|(name, _)| name.parse().ok());
    let mut sets = LinuxCapabilities::default();
    sets.set_bounding(Some(names.collect()));
    sets.set_effective(None).set_permitted(None).set_inheritable(None).set_ambient(None);
    sets
}

fn read(field: &str, names: &[String]) -> Result<(CapabilitySet, bool), SpecError> {
    let mut known = CapabilitySet::empty();
    let mut is_all = false;
    for name in names {
        let upper = name.to_ascii_uppercase();
        let short = upper.strip_prefix("CAP_").unwrap_or(&upper);
        if short == "ALL" {
            is_all = true;
            continue;
        }
        known |= CapabilitySet::from_name(short).ok_or_else(|| {
            SpecError::new(
                field,
                format!("unknown capability `{name}`: expected a name such as CAP_NET_ADMIN"),
            )
        })?;
    }
    Ok((known, is_all))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(added: &[&str], dropped: &[&str]) -> CapabilitySet {
        let owned =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        effective(CapabilitySet::all(), &owned(added), &owned(dropped)).unwrap()
    }

    #[test]
    fn add_and_drop_lists_behave_as_in_docker() {
        assert_eq!(of(&[], &[]).bits(), 0xa804_25fb, "CapBnd of a Docker container");
        assert!(of(&["NET_ADMIN"], &[]).contains(CapabilitySet::NET_ADMIN));
        assert!(!of(&[], &["cap_chown"]).contains(CapabilitySet::CHOWN));
        assert_eq!(of(&["CHOWN"], &["ALL"]), CapabilitySet::CHOWN);
        assert_eq!(of(&["ALL"], &[]), CapabilitySet::all());
        assert_eq!(of(&["ALL"], &["SYS_ADMIN"]), !CapabilitySet::SYS_ADMIN);
    }

    #[test]
    fn an_unknown_capability_is_rejected_by_field() {
        let error = effective(CapabilitySet::all(), &["CAP_FLY".to_owned()], &[]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "capabilities_added: unknown capability `CAP_FLY`: expected a name such as CAP_NET_ADMIN"
        );
    }

    #[test]
    fn a_capability_that_the_node_lacks_cannot_be_added() {
        let available = !CapabilitySet::SYS_RESOURCE;
        let error = effective(available, &["SYS_RESOURCE".to_owned()], &[]).unwrap_err();
        assert!(error.reason.contains("CAP_SYS_RESOURCE is not available on this node"), "{error}");
        assert_eq!(effective(available, &["ALL".to_owned()], &[]).unwrap(), available);
    }

    #[test]
    fn every_capability_has_the_same_name_in_the_specification() {
        let sets = bounded(CapabilitySet::all());
        let names = sets.bounding().iter().flatten().map(ToString::to_string);
        let set: CapabilitySet = names.filter_map(|name| CapabilitySet::from_name(&name)).collect();
        assert_eq!(set.bits(), (1 << 41) - 1);
    }
}
