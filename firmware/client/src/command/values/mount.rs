//! `--mount type=volume,source=data,target=/data,readonly`

use anyhow::{Context, Result, anyhow, bail};
use bramble_api_types::mount::{BindOptions, Mount, TmpfsOptions, VolumeOptions};

use super::bytes;

/// Parses a `--mount` value.
pub(in crate::command) fn mount(text: &str) -> Result<Mount> {
    let mut mount = Mount { kind: "volume".to_owned(), ..Mount::default() };
    let mut volume = VolumeOptions::default();
    let mut tmpfs = TmpfsOptions::default();
    for part in text.split(',') {
        let (key, value) = part.split_once('=').unwrap_or((part, "true"));
        match key.to_ascii_lowercase().as_str() {
            "type" => mount.kind = value.to_owned(),
            "source" | "src" => mount.source = value.to_owned(),
            "target" | "dst" | "destination" => mount.target = value.to_owned(),
            "readonly" | "ro" => mount.read_only = parse_bool(part, value)?,
            "volume-nocopy" => volume.no_copy = parse_bool(part, value)?,
            "volume-label" => {
                let (name, value) = value.split_once('=').unwrap_or((value, ""));
                volume.labels.insert(name.to_owned(), value.to_owned());
            }
            "tmpfs-size" => tmpfs.size_bytes = bytes(value).map_err(|error| anyhow!(error))?,
            "tmpfs-mode" => {
                tmpfs.mode = u32::from_str_radix(value, 8).with_context(|| {
                    format!("invalid `{part}`: expected an octal mode, such as 1777")
                })?;
            }
            "bind-propagation" => {
                mount.bind_options = Some(BindOptions { propagation: value.to_owned() });
            }
            "volume-driver" if value == "local" => {}
            "volume-opt" => {
                let (name, value) = value
                    .split_once('=')
                    .with_context(|| format!("invalid `{part}`: expected volume-opt=KEY=VALUE"))?;
                volume
                    .driver_config
                    .get_or_insert_default()
                    .options
                    .insert(name.to_owned(), value.to_owned());
            }
            "volume-driver" | "volume-subpath" | "consistency" | "bind-nonrecursive"
            | "bind-recursive" => {
                bail!("mount option `{key}` is not supported by Bramble");
            }
            _ => bail!("invalid mount `{text}`: unknown option `{key}`"),
        }
    }
    if mount.target.is_empty() {
        bail!("invalid mount `{text}`: target=<path> is missing");
    }
    mount.volume_options = (volume != VolumeOptions::default()).then_some(volume);
    mount.tmpfs_options = (tmpfs != TmpfsOptions::default()).then_some(tmpfs);
    if mount.kind != "volume" && mount.volume_options.is_some() {
        bail!("invalid mount `{text}`: volume-* options require type=volume");
    }
    if mount.kind != "tmpfs" && mount.tmpfs_options.is_some() {
        bail!("invalid mount `{text}`: tmpfs-* options require type=tmpfs");
    }
    if mount.kind == "bind" && mount.source.is_empty() {
        bail!("invalid mount `{text}`: source=<path on the node> is missing");
    }
    Ok(mount)
}

fn parse_bool(part: &str, value: &str) -> Result<bool> {
    match value {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => bail!("invalid `{part}`: expected true or false"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read() -> Result<()> {
        let parsed = mount("type=volume,source=v,target=/x,readonly,volume-label=a=b")?;
        assert_eq!((&*parsed.kind, &*parsed.source, &*parsed.target), ("volume", "v", "/x"));
        assert!(parsed.read_only);
        assert_eq!(parsed.volume_options.unwrap_or_default().labels["a"], "b");
        let parsed =
            mount("src=v,dst=/x,volume-driver=local,volume-opt=replicas=2,volume-opt=size=4g")?;
        let options =
            parsed.volume_options.and_then(|it| it.driver_config).unwrap_or_default().options;
        assert_eq!((&*options["replicas"], &*options["size"]), ("2", "4g"));
        let parsed = mount("type=tmpfs,dst=/t,tmpfs-size=64k,tmpfs-mode=1770")?;
        let options = parsed.tmpfs_options.unwrap_or_default();
        assert_eq!((options.size_bytes, options.mode), (65_536, 0o1770));
        assert_eq!(mount("type=bind,src=/a,dst=/b,ro=false")?.source, "/a");
        Ok(())
    }

    #[test]
    fn invalid_mounts_are_rejected() {
        for text in [
            "type=volume,source=v",
            "type=bind,dst=/b",
            "type=bind,src=/a,dst=/b,tmpfs-size=1k",
            "type=tmpfs,dst=/b,volume-nocopy",
            "dst=/b,colour=red",
            "dst=/b,ro=maybe",
            "dst=/b,volume-opt=replicas",
            "dst=/b,volume-driver=nfs",
        ] {
            assert!(mount(text).is_err(), "{text}");
        }
    }
}
