//! Mount labels that describe the files of a stack.
//!
//! The files themselves never enter the log. They travel as a *content image*: an unnamed image
//! with one layer, which nodes fetch from each other.

use crate::{Digest, Mount, MountKind, TaskSpec};

/// The mount label that selects a file or directory inside the volume.
pub const SUBPATH_LABEL: &str = "bramble.subpath";
/// The mount label that holds the digest of a content image. A named volume receives the image's
/// files. A mount without a name shows the image itself, read-only.
pub const CONTENT_LABEL: &str = "bramble.content";
/// The directory of a content image that corresponds to the root of the volume.
pub const CONTENT_ROOT: &str = "files";

impl Mount {
    /// The value of a label of a volume mount.
    pub fn label(&self, key: &str) -> Option<&str> {
        let MountKind::Volume { labels, .. } = &self.kind else { return None };
        labels.get(key).map(String::as_str)
    }

    /// The content image of a volume mount.
    pub fn content_image(&self) -> Option<Digest> {
        self.label(CONTENT_LABEL)?.parse().ok()
    }
}

impl TaskSpec {
    /// The content images of its mounts.
    pub fn content_images(&self) -> impl Iterator<Item = Digest> {
        self.container.mounts.iter().filter_map(Mount::content_image)
    }
}
