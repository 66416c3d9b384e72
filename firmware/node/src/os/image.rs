//! The metadata that the image builder recorded in an appliance's root file system.

use std::{fs, path::Path, sync::LazyLock};

use bramble_cluster::settings::is_index_url;
use semver::Version;

/// The directory of `version`, `channel` and `trust/`.
pub(super) const DIRECTORY: &str = "/etc/bramble";

/// The version of the running OS. An image may be newer than its firmware, for a new kernel.
pub fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let own = env!("CARGO_PKG_VERSION");
        let image = fs::read_to_string(Path::new(DIRECTORY).join("version")).unwrap_or_default();
        let is_newer = Version::parse(image.trim()).ok() > Version::parse(own).ok();
        if is_newer { image.trim() } else { own }.to_owned()
    });
    &VERSION
}

/// The URL of the update index, if the image has one.
pub(super) fn channel(directory: &Path) -> Option<String> {
    let text = fs::read_to_string(directory.join("channel")).ok()?;
    Some(text.trim().to_owned()).filter(|url| is_index_url(url))
}
