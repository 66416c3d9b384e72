//! Parses Docker's various mount syntaxes.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use bramble_cluster::{MountKind, Propagation, SUBPATH_LABEL};
use bramble_containers::{DiskPath, Layout, host_path, prepare_subpath};
use bramble_workload::{Config, HostConfig, MountRequest, clean_target as clean};

use crate::{
    container::{MountPoint, MountType},
    error::EngineError,
    id::Id,
};

/// Bind options without effect, such as SELinux labels and Docker Desktop's consistency modes.
const IGNORED: [&str; 6] = ["rw", "z", "Z", "cached", "delegated", "consistent"];

impl MountPoint {
    /// The options of a tmpfs besides its size and permissions.
    pub(crate) fn tmpfs_options(&self) -> Vec<String> {
        match MountKind::tmpfs(&self.mode) {
            Ok((MountKind::Tmpfs { options, .. }, _)) => options,
            _ => Vec::new(),
        }
    }

    /// The part of `source` that is mounted. A missing subpath is created.
    pub(crate) fn mounted_part(&self, source: PathBuf) -> Result<PathBuf, EngineError> {
        let Some(path) = self.labels.get(SUBPATH_LABEL) else { return Ok(source) };
        prepare_subpath(&source, path).map_err(|error| EngineError::Invalid(error.to_string()))
    }
}

/// Parses all mounts of a container. `mounts_of` looks up another container's mounts by name.
pub(crate) fn read(
    layout: &Layout,
    config: &Config,
    host: &HostConfig,
    mounts_of: impl Fn(&str) -> Result<Vec<MountPoint>, EngineError>,
) -> Result<Vec<MountPoint>, EngineError> {
    // Keyed by target. Explicit mounts win, and the image's volumes have the lowest precedence.
    let mut mounts: BTreeMap<String, MountPoint> = BTreeMap::new();
    for name in &host.volumes_from {
        let (name, mode) = name.split_once(':').unwrap_or((name, ""));
        for mount in mounts_of(name)?.into_iter().filter(|mount| mount.kind != MountType::Tmpfs) {
            let is_read_only = mount.is_read_only || mode == "ro";
            mounts.insert(mount.target.clone(), MountPoint { is_read_only, ..mount });
        }
    }
    let binds = host.binds.iter().map(|text| bind(text));
    let explicit =
        host.mounts.iter().map(|request| parse_long_syntax(layout, request)).chain(binds);
    let mut targets = Vec::new();
    for mount in explicit {
        let mount = mount?;
        if targets.contains(&mount.target) {
            return Err(EngineError::invalid(format!("Duplicate mount point: {}", mount.target)));
        }
        targets.push(mount.target.clone());
        mounts.insert(mount.target.clone(), mount);
    }
    for (target, options) in &host.tmpfs {
        let target = clean(target)?;
        mounts.insert(target.clone(), tmpfs(target, options)?);
    }
    for target in &config.volumes {
        let target = clean(target)?;
        mounts.entry(target.clone()).or_insert_with(|| anonymous(target));
    }
    Ok(mounts.into_values().collect())
}

/// Parses `source:target[:options]`. A target alone is an anonymous volume.
fn bind(text: &str) -> Result<MountPoint, EngineError> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, mode) = match parts.as_slice() {
        [target] => return Ok(anonymous(clean(target)?)),
        [source, target] => (*source, *target, ""),
        [source, target, mode] => (*source, *target, *mode),
        _ => return Err(EngineError::invalid(format!("invalid volume specification: '{text}'"))),
    };
    let mut mount =
        MountPoint { target: clean(target)?, mode: mode.into(), ..MountPoint::default() };
    for option in mode.split(',').filter(|option| !option.is_empty() && !IGNORED.contains(option)) {
        match option {
            "ro" => mount.is_read_only = true,
            "nocopy" => mount.no_copy = true,
            option if propagation(option).is_some() => {
                mount.propagation = propagation(option).unwrap_or_default();
            }
            option => {
                let reason =
                    format!("invalid volume specification: '{text}': invalid mode: {option}");
                return Err(EngineError::invalid(reason));
            }
        }
    }
    if source.starts_with('/') {
        (mount.kind, mount.source, mount.is_made) = (MountType::Bind, source.to_owned(), true);
    } else {
        mount.source = volume_name(source)?;
    }
    Ok(mount)
}

fn parse_long_syntax(layout: &Layout, request: &MountRequest) -> Result<MountPoint, EngineError> {
    let mut mount = MountPoint {
        target: clean(&request.target)?,
        is_read_only: request.read_only,
        ..MountPoint::default()
    };
    match request.kind.as_str() {
        "bind" => {
            if !request.source.starts_with('/') {
                let reason = "invalid mount config for type \"bind\": invalid mount path: \
                              mount path must be absolute";
                return Err(EngineError::invalid(reason));
            }
            let options = request.bind_options.clone().unwrap_or_default();
            (mount.kind, mount.source) = (MountType::Bind, request.source.clone());
            mount.is_made = options.create_mountpoint;
            mount.propagation = propagation(&options.propagation).ok_or_else(|| {
                let option = &options.propagation;
                EngineError::invalid(format!("invalid propagation mode: {option}"))
            })?;
            let on_disk = DiskPath::of(layout, Path::new(&request.source));
            if let Some(outage) = on_disk.and_then(|it| it.outage) {
                return Err(EngineError::invalid(outage));
            }
            if !mount.is_made && host_path(layout, Path::new(&request.source)).is_none() {
                let reason = format!(
                    "invalid mount config for type \"bind\": bind source path does not exist: {}",
                    request.source
                );
                return Err(EngineError::invalid(reason));
            }
        }
        "volume" => {
            let options = request.volume_options.clone().unwrap_or_default();
            if request.source.is_empty() {
                mount = MountPoint { is_read_only: request.read_only, ..anonymous(mount.target) };
            } else {
                mount.source = volume_name(&request.source)?;
            }
            (mount.no_copy, mount.labels) = (options.no_copy, options.labels);
            mount.options = options.driver_config.and_then(|it| it.options).unwrap_or_default();
            if ["replicas", "size"].iter().any(|key| mount.options.contains_key(*key)) {
                let reason = "`replicas` and `size` work only in a service or `volume create`: \
                              create the volume first, and mount it by name";
                return Err(EngineError::invalid(reason));
            }
            if let Some(path) = options.subpath.filter(|path| !path.is_empty()) {
                mount.labels.insert(SUBPATH_LABEL.to_owned(), subpath(path)?);
                mount.no_copy = true;
            }
        }
        "tmpfs" => {
            let options = request.tmpfs_options.clone().unwrap_or_default();
            let flags: Vec<String> = options.options.iter().map(|it| it.join("=")).collect();
            mount = tmpfs(mount.target, &flags.join(","))?;
            mount.is_read_only |= request.read_only;
            if options.size_bytes > 0 {
                mount.size_bytes = options.size_bytes.unsigned_abs();
            }
            if options.mode != 0 {
                mount.permissions = options.mode;
            }
        }
        kind => return Err(EngineError::invalid(format!("mount type unknown: \"{kind}\""))),
    }
    Ok(mount)
}

/// Parses a propagation mode. Bind mounts are always recursive, so the `r` prefix is ignored.
fn propagation(option: &str) -> Option<Propagation> {
    match option {
        "" | "private" | "rprivate" => Some(Propagation::Private),
        "slave" | "rslave" => Some(Propagation::Slave),
        "shared" | "rshared" => Some(Propagation::Shared),
        _ => None,
    }
}

/// Parses tmpfs options such as `size=64m,mode=1777,ro`.
fn tmpfs(target: String, options: &str) -> Result<MountPoint, EngineError> {
    let (kind, is_read_only) = MountKind::tmpfs(options).map_err(EngineError::Invalid)?;
    let mut mount = MountPoint {
        kind: MountType::Tmpfs,
        target,
        is_read_only,
        mode: options.to_owned(),
        ..MountPoint::default()
    };
    if let MountKind::Tmpfs { size_bytes, mode, .. } = kind {
        (mount.size_bytes, mount.permissions) = (size_bytes, mode);
    }
    Ok(mount)
}

/// Validates a volume subpath lexically. Symbolic links are rejected at each start.
fn subpath(path: String) -> Result<String, EngineError> {
    if Path::new(&path)
        .components()
        .all(|it| matches!(it, Component::Normal(_) | Component::CurDir))
    {
        return Ok(path);
    }
    Err(EngineError::invalid(format!("subpath `{path}` must be a relative path within the volume")))
}

fn anonymous(target: String) -> MountPoint {
    let source = Id::generate().to_string();
    MountPoint { source, target, is_anonymous: true, ..MountPoint::default() }
}

fn volume_name(name: &str) -> Result<String, EngineError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let has_valid_start = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    if has_valid_start && name.len() > 1 && name.bytes().all(is_allowed) {
        return Ok(name.to_owned());
    }
    Err(EngineError::invalid(format!(
        "\"{name}\" includes invalid characters for a local volume name, only \
         \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use \
         absolute path"
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(host: serde_json::Value) -> Result<Vec<MountPoint>, EngineError> {
        let host: HostConfig = serde_json::from_value(host).unwrap();
        let mut config = Config::default();
        config.volumes.insert("/data/".to_owned());
        read(&Layout::new("/run/b", "/data/b", "/"), &config, &host, |_| {
            Ok(vec![bind("/srv:/srv").unwrap()])
        })
    }

    #[test]
    fn an_explicit_mount_overrides_the_images_volume() {
        let mounts = of(json!({ "Binds": ["/home:/data:ro"] })).unwrap();
        assert_eq!((mounts.len(), mounts[0].source.as_str()), (1, "/home"));
        assert!(mounts[0].is_read_only && mounts[0].is_made);
        let mounts = of(json!({})).unwrap();
        assert!(mounts[0].is_anonymous && mounts[0].source.len() == 64);
    }

    #[test]
    fn volumes_tmpfs_and_volumes_from_are_parsed() {
        let mounts = of(json!({
            "Binds": ["cache:/data:nocopy"],
            "Tmpfs": { "/run": "size=64m,mode=755" },
            "VolumesFrom": ["other:ro"],
        }))
        .unwrap();
        let [volume, memory, other] = &mounts[..] else { panic!("{mounts:?}") };
        assert_eq!((volume.kind, volume.source.as_str()), (MountType::Volume, "cache"));
        assert!(volume.no_copy && other.is_read_only);
        assert_eq!((memory.size_bytes, memory.permissions), (64 << 20, 0o755));
    }

    #[test]
    fn volume_driver_options_are_kept() {
        let driver = json!({ "Options": { "type": "nfs", "device": ":/films" } });
        let mounts = of(json!({ "Mounts": [{
            "Type": "volume", "Source": "films", "Target": "/data",
            "VolumeOptions": { "DriverConfig": driver },
        }] }));
        assert_eq!(mounts.unwrap()[0].options["device"], ":/films");
    }

    #[test]
    fn a_target_is_normalized_and_cannot_escape_the_root() {
        assert_eq!(clean("/x/../y/").unwrap(), "/y");
        assert_eq!(clean("/../../y").unwrap(), "/y");
        assert!(clean("/x/..").is_err() && clean("../y").is_err());
    }

    #[test]
    fn invalid_mounts_are_rejected() {
        for host in [
            json!({ "Binds": ["/a:b"] }),
            json!({ "Binds": ["/a:/b:sideways"] }),
            json!({ "Binds": ["a b:/b"] }),
            json!({ "Binds": ["/a:/b", "/c:/b"] }),
            json!({ "Binds": ["/a:/"] }),
            json!({ "Mounts": [{ "Type": "npipe", "Target": "/b" }] }),
            json!({ "Mounts": [{ "Type": "bind", "Source": "/proc/self/missing", "Target": "/b" }] }),
            json!({ "Tmpfs": { "/b": "size=much" } }),
        ] {
            assert!(matches!(of(host.clone()), Err(EngineError::Invalid(_))), "{host}");
        }
    }

    #[test]
    fn tmpfs_options_are_read_in_both_forms() {
        let options = json!({ "Options": [["exec"], ["uid", "7"]] });
        for host in [
            json!({ "Tmpfs": { "/data": "exec,uid=7" } }),
            json!({ "Mounts": [{ "Type": "tmpfs", "Target": "/data", "TmpfsOptions": options }] }),
        ] {
            assert_eq!(of(host).unwrap()[0].tmpfs_options(), ["exec", "uid=7"]);
        }
    }

    #[test]
    fn a_subpath_stays_inside_its_volume() {
        let with = |path: &str| {
            of(json!({ "Mounts": [{
                "Type": "volume", "Source": "films", "Target": "/data",
                "VolumeOptions": { "Subpath": path },
            }] }))
        };
        assert_eq!(with("a/b").unwrap()[0].labels[SUBPATH_LABEL], "a/b");
        assert!(with("/a").is_err() && with("a/../..").is_err());
    }
}
