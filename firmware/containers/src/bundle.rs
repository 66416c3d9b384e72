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
    protocol::{Order, OrderV1},
    spec::{self, Written, board_resolv_conf},
    volumes,
};

/// By this file in their root, programs know that they are in a container.
const MARK: &str = ".dockerenv";
/// The extension of an order while its bundle is written.
const UNFINISHED: &str = "new";

/// Lies among the files of a container that has not been told of their new content.
const UNTOLD: &str = "untold";

/// A container could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// It was started before.
    #[error("container {id} was already started")]
    Exists {
        /// Which.
        id: ContainerId,
    },
    /// A field of what was asked for makes no sense.
    #[error(transparent)]
    Invalid(#[from] SpecError),
    /// A volume could not be made.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// A file could not be written.
    #[error("cannot write {path}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Writes a bundle, anew if there is one.
pub(crate) fn create(layout: &Layout, request: &ContainerRequest) -> Result<(), CreateError> {
    let id = request.id;
    let written = spec::write(layout, request)?;
    for volume in &written.volumes {
        volumes::ensure(layout, id, &request.rootfs, volume)?;
    }
    // As Docker has it, a program starts in a folder that nobody has made.
    let directory = Path::new(&request.spec.directory);
    in_root::make_folders(&request.rootfs, directory)
        .map_err(|source| CreateError::File { path: directory.to_owned(), source })?;
    in_root::make_file(&request.rootfs, MARK)
        .map_err(|source| CreateError::File { path: request.rootfs.join(MARK), source })?;
    for path in &written.folders {
        let failed = |source| CreateError::File { path: path.clone(), source };
        fs::create_dir_all(path).map_err(failed)?;
    }
    let bundle = layout.bundle(id);
    drop(fs::remove_dir_all(&bundle));
    let result =
        write(layout, id, &bundle, &written).and_then(|()| put(&layout.files(id), &request.files));
    if result.is_err() {
        drop(fs::remove_dir_all(&bundle));
    }
    result
}

fn write(
    layout: &Layout,
    id: ContainerId,
    bundle: &Path,
    written: &Written,
) -> Result<(), CreateError> {
    let fail = |path: PathBuf| move |source| CreateError::File { path, source };
    // Only root looks into a bundle: environment and arguments may hold secrets.
    let mut directory = fs::DirBuilder::new();
    directory.recursive(true).mode(0o700);
    directory.create(bundle).map_err(fail(bundle.to_owned()))?;
    let order = postcard::to_stdvec(&Order::V1(written.order.clone())).unwrap_or_default();
    let resolv_conf = written.files.resolv_conf.clone().unwrap_or_else(board_resolv_conf);
    let config = serde_json::to_vec(&written.config).map_err(io::Error::from);
    let config = config.map_err(fail(layout.config(id)))?;
    let unfinished = layout.order(id).with_extension(UNFINISHED);
    for (path, contents) in [
        // First: whoever cleans up after us must see whose this is.
        (unfinished.clone(), order.as_slice()),
        (bundle.join("hosts"), written.files.hosts.as_bytes()),
        (bundle.join("hostname"), written.files.hostname.as_bytes()),
        (bundle.join("resolv.conf"), resolv_conf.as_bytes()),
        (layout.config(id), config.as_slice()),
    ] {
        fs::write(&path, contents).map_err(fail(path))?;
    }
    // Last: by this name it says that the bundle is whole.
    fs::rename(&unfinished, layout.order(id)).map_err(fail(unfinished))
}

/// Writes what is put into a container. The folder is root's alone, the files are whose they should be.
fn put(folder: &Path, files: &[ContainerFile]) -> Result<(), CreateError> {
    if files.is_empty() {
        return Ok(());
    }
    let fail = |path: &Path| {
        let path = path.to_owned();
        move |source| CreateError::File { path, source }
    };
    fs::create_dir(folder).map_err(fail(folder))?;
    for (number, file) in files.iter().enumerate() {
        let path = folder.join(number.to_string());
        fs::write(&path, &*file.content).map_err(fail(&path))?;
        chown(&path, Some(file.user), Some(file.group)).map_err(fail(&path))?;
        // After the owner: a change of that takes bits away.
        fs::set_permissions(&path, Permissions::from_mode(file.mode)).map_err(fail(&path))?;
    }
    Ok(())
}

/// Gives the files of a container that runs these contents. If it has yet to be told of any, also by an
/// earlier daemon, returns the mark that says so.
pub(crate) fn renew_files(folder: &Path, files: &[ContainerFile]) -> io::Result<Option<PathBuf>> {
    let mark = folder.join(UNTOLD);
    for (number, file) in files.iter().enumerate() {
        let path = folder.join(number.to_string());
        if fs::read(&path)? != *file.content {
            fs::write(&mark, "")?;
            // In place: the container has this very file mounted.
            let mounted = fs::File::options().write(true).open(path)?;
            mounted.write_all_at(&file.content, 0)?;
            mounted.set_len(file.content.len() as u64)?;
        }
    }
    Ok(mark.exists().then_some(mark))
}

/// All bundles, unfinished ones too, and whose their containers are.
pub(crate) fn list(layout: &Layout) -> Vec<(ContainerId, Owner)> {
    let entries = fs::read_dir(layout.bundles()).into_iter().flatten().flatten();
    let owned = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        let path = layout.order(id);
        let order = read_order(&path).or_else(|| read_order(&path.with_extension(UNFINISHED)));
        Some((id, order?.owner))
    });
    owned.collect()
}

/// Reads what the keeper must know of a container, if it is there and makes sense.
pub(crate) fn read_order(path: &Path) -> Option<OrderV1> {
    let Order::V1(order) = postcard::from_bytes(&fs::read(path).ok()?).ok()?;
    Some(order)
}
