//! Bundles: the files that a container is started from.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};

use bramble_cluster::ContainerId;

use crate::{
    ContainerFile, ContainerRequest, Layout, Owner, SpecError, VolumeError, in_root,
    protocol::{SettingsFile, SettingsV1},
    resolvers,
    spec::{self, BundleContents, host_resolv_conf},
    unwritable, volumes,
};

/// Programs detect that they run in a container by this file in their root.
const DOCKERENV: &str = ".dockerenv";
/// The extension of the supervisor's settings file while the bundle is being written.
const TEMPORARY_EXTENSION: &str = "new";

/// Marks a container whose files have changed but that has not been signalled yet.
const SIGNAL_PENDING: &str = "untold";

/// A container could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The container was already started.
    #[error("container {id} was already started")]
    Exists {
        /// The container's ID.
        id: ContainerId,
    },
    /// A field of the request is invalid.
    #[error(transparent)]
    Invalid(#[from] SpecError),
    /// A volume could not be created.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// A file could not be written.
    #[error("cannot write {path}")]
    File {
        /// The path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// Writes a bundle, replacing any existing one.
pub(crate) fn create(layout: &Layout, request: &ContainerRequest) -> Result<(), CreateError> {
    let id = request.id;
    let generated = spec::write(layout, request)?;
    for volume in &generated.volumes {
        volumes::ensure(layout, id, &request.rootfs, volume)?;
    }
    // Like Docker, create the working directory if it is missing.
    let directory = Path::new(&request.spec.directory);
    in_root::create_directories(&request.rootfs, directory)
        .map_err(|source| CreateError::File { path: directory.to_owned(), source })?;
    in_root::create_file(&request.rootfs, DOCKERENV)
        .map_err(|source| CreateError::File { path: request.rootfs.join(DOCKERENV), source })?;
    for path in &generated.directories {
        let created = match crate::shared_folders::root_of(path) {
            Some(root) => crate::shared_folders::create(root, path),
            None if path.exists() => Ok(()),
            None => fs::create_dir_all(path),
        };
        created.map_err(|source| CreateError::File { path: path.clone(), source })?;
    }
    let bundle = layout.bundle(id);
    drop(fs::remove_dir_all(&bundle));
    let result = write(layout, id, &bundle, &generated)
        .and_then(|()| {
            let recorded = resolvers::record(&bundle, request);
            recorded.map_err(|source| CreateError::File { path: bundle.clone(), source })
        })
        .and_then(|()| write_files(&layout.files(id), &request.files));
    if result.is_err() {
        drop(fs::remove_dir_all(&bundle));
    } else if let Err(error) = unwritable::record(layout, request, &generated.config) {
        tracing::warn!(%id, %error, "failed to record the permissions of a container's mounts");
    }
    result
}

fn write(
    layout: &Layout,
    id: ContainerId,
    bundle: &Path,
    generated: &BundleContents,
) -> Result<(), CreateError> {
    let fail = |path: PathBuf| move |source| CreateError::File { path, source };
    // Only root may read a bundle: the environment and arguments may hold secrets.
    let mut directory = fs::DirBuilder::new();
    directory.recursive(true).mode(0o700);
    directory.create(bundle).map_err(fail(bundle.to_owned()))?;
    let settings =
        postcard::to_vec(&SettingsFile::V1(generated.settings.clone())).unwrap_or_default();
    let resolv_conf = generated.files.resolv_conf.clone().unwrap_or_else(host_resolv_conf);
    let config = serde_json::to_vec(&generated.config).map_err(io::Error::from);
    let config = config.map_err(fail(layout.config(id)))?;
    let temporary = layout.settings(id).with_extension(TEMPORARY_EXTENSION);
    for (path, contents) in [
        // Written first, so that cleanup after a crash can find the owner.
        (temporary.clone(), settings.as_slice()),
        (bundle.join("hosts"), generated.files.hosts.as_bytes()),
        (bundle.join("hostname"), generated.files.hostname.as_bytes()),
        (bundle.join("resolv.conf"), resolv_conf.as_bytes()),
        (layout.config(id), config.as_slice()),
    ] {
        fs::write(&path, contents).map_err(fail(path))?;
    }
    // Done last: the final name marks the bundle as complete.
    fs::rename(&temporary, layout.settings(id)).map_err(fail(temporary))
}

/// Writes the files to mount into a container. The directory is private to root, and each file has
/// its requested owner.
fn write_files(directory: &Path, files: &[ContainerFile]) -> Result<(), CreateError> {
    if files.is_empty() {
        return Ok(());
    }
    let fail = |path: &Path| {
        let path = path.to_owned();
        move |source| CreateError::File { path, source }
    };
    fs::create_dir(directory).map_err(fail(directory))?;
    for (number, file) in files.iter().enumerate() {
        let path = directory.join(number.to_string());
        fs::write(&path, &*file.content).map_err(fail(&path))?;
        chown(&path, Some(file.user), Some(file.group)).map_err(fail(&path))?;
        // After `chown`, which clears the setuid and setgid bits.
        fs::set_permissions(&path, Permissions::from_mode(file.mode)).map_err(fail(&path))?;
    }
    Ok(())
}

/// Updates the files of a running container. Returns the marker file if the container still needs
/// to be signalled, including for a change by an earlier daemon.
pub(crate) fn update_files(
    directory: &Path,
    files: &[ContainerFile],
) -> io::Result<Option<PathBuf>> {
    let marker = directory.join(SIGNAL_PENDING);
    for (number, file) in files.iter().enumerate() {
        let path = directory.join(number.to_string());
        if fs::read(&path)? != *file.content {
            fs::write(&marker, "")?;
            // Write in place, because the bind mount refers to this inode.
            let mounted = fs::File::options().write(true).open(path)?;
            mounted.write_all_at(&file.content, 0)?;
            mounted.set_len(file.content.len() as u64)?;
        }
    }
    Ok(marker.exists().then_some(marker))
}

/// All bundles, including incomplete ones, with their owners.
pub(crate) fn list(layout: &Layout) -> Vec<(ContainerId, Owner)> {
    let entries = fs::read_dir(layout.bundles()).into_iter().flatten().flatten();
    let owned = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let path = layout.settings(id);
        let settings = read_settings(&path)
            .or_else(|| read_settings(&path.with_extension(TEMPORARY_EXTENSION)));
        Some((id, settings?.owner))
    });
    owned.collect()
}

/// Reads the supervisor's settings for a container; `None` if they are missing or invalid.
pub(crate) fn read_settings(path: &Path) -> Option<SettingsV1> {
    let SettingsFile::V1(settings) = postcard::from_bytes(&fs::read(path).ok()?).ok()?;
    Some(settings)
}
