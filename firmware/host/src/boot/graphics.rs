//! Applies `[board] graphics`. Few nodes need the display driver, and a fault in it panics the kernel.

use bramble_cluster::chain;

use crate::{
    SystemPaths,
    mailbox::is_raspberry_pi,
    modules::{DISPLAY_DRIVER, Modules},
};

/// Marks a data partition whose node did not start out with the display driver.
const HEADLESS: &str = "headless";
/// Exists in the data directory once the daemon has run.
const IDENTITY: &str = "peering";

/// Loads a Raspberry Pi's display driver if it is enabled. Returns a health warning if that fails.
/// Call it before the daemon starts.
pub fn apply_graphics(paths: &SystemPaths, configured: Option<bool>) -> Result<(), String> {
    if !is_raspberry_pi(&paths.sources) || !is_enabled(paths, configured) {
        return Ok(());
    }
    let loaded = Modules::of_this_kernel(paths).and_then(|modules| modules.load(DISPLAY_DRIVER));
    loaded.map(drop).map_err(|error| format!("[board] graphics: {}", chain(&error)))
}

/// Earlier releases always loaded the driver. Their nodes keep it, because containers may use it.
fn is_enabled(paths: &SystemPaths, configured: Option<bool>) -> bool {
    let marker = paths.data.join(HEADLESS);
    let is_new = !paths.data_dir().join(IDENTITY).exists();
    if is_new && !marker.exists() {
        // Without the marker, later boots merely load the driver.
        let _ = bramble_durable::write(&marker, b"");
    }
    configured.unwrap_or_else(|| !is_new && !marker.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_on_only_for_a_node_of_an_earlier_release() {
        for is_upgraded in [false, true] {
            let data = tempfile::tempdir().unwrap();
            let paths = SystemPaths { data: data.path().to_owned(), ..SystemPaths::default() };
            if !is_upgraded {
                assert!(!is_enabled(&paths, None), "the first boot");
            }
            std::fs::create_dir_all(paths.data_dir().join(IDENTITY)).unwrap();
            assert!(is_enabled(&paths, Some(true)) && !is_enabled(&paths, Some(false)));
            assert_eq!(is_enabled(&paths, None), is_upgraded);
        }
    }
}
