//! Loads drivers for the devices that are already present.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use bramble_cluster::chain;
use nix::errno::Errno;

use super::{LoadError, Modules};

/// The maximum number of scans. Each may load a bus driver that exposes further devices.
const ROUNDS_MAX: usize = 8;
/// The maximum number of remembered modaliases.
const KNOWN_MAX: usize = 4096;
/// The length limit of a modalias.
const LINE_MAX: usize = 4096;

/// Finds devices and loads their drivers; each kind of device once.
#[derive(Debug, Default)]
pub struct Coldplug {
    known: BTreeSet<String>,
    failures: BTreeSet<String>,
}

impl Coldplug {
    /// Loads drivers for the devices added since the last scan, and returns the number of modules
    /// loaded. A failure affects only its own device.
    pub fn load_new(&mut self, modules: &Modules) -> usize {
        let mut loaded = 0;
        for _ in 0..ROUNDS_MAX {
            let before = loaded;
            for modalias in self.new_devices(&modules.paths.sources.sys) {
                match modules.load_for(&modalias) {
                    Ok(count) => loaded += count,
                    Err(error) if is_mismatch(&error) => {}
                    Err(error) => drop(self.failures.insert(chain(&error))),
                }
            }
            if loaded == before {
                break;
            }
        }
        loaded
    }

    /// The errors of the drivers that failed to load since the last call.
    pub fn take_failures(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.failures)
    }

    fn new_devices(&mut self, sys: &Path) -> Vec<String> {
        let mut new = Vec::new();
        for device in devices(sys) {
            let Ok(text) = fs::read_to_string(device.join("modalias")) else { continue };
            let modalias = text.trim();
            let is_plausible = !modalias.is_empty() && modalias.len() <= LINE_MAX;
            if is_plausible && self.known.len() < KNOWN_MAX && !self.known.contains(modalias) {
                self.known.insert(modalias.to_owned());
                new.push(modalias.to_owned());
            }
        }
        new
    }
}

/// Whether a driver declined because its alias also matches hardware that it does not support.
fn is_mismatch(error: &LoadError) -> bool {
    let LoadError::Refused { source, .. } = error else { return false };
    matches!(source.raw_os_error().map(Errno::from_raw), Some(Errno::ENODEV | Errno::EOPNOTSUPP))
}

/// Every device of every bus.
fn devices(sys: &Path) -> Vec<PathBuf> {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
    entries(sys.join("bus"))
        .flat_map(|bus| entries(bus.path().join("devices")))
        .map(|device| device.path())
        .collect()
}
