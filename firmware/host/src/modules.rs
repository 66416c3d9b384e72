//! Loads kernel modules by name, by modalias and at the kernel's request.
//!
//! An appliance has no `modprobe` or `udev`. Modules stay compressed, and the kernel decompresses
//! them. Loading a built-in or already loaded module succeeds and does nothing.

mod alias;
mod coldplug;
mod hotplug;
mod index;
mod static_nodes;

use std::{
    collections::BTreeSet,
    ffi::{CString, OsString},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use nix::{
    errno::Errno,
    kmod::{ModuleInitFlags, finit_module},
};

use self::index::Index;
pub use self::{
    coldplug::Coldplug,
    hotplug::{HotplugError, watch},
};
use crate::SystemPaths;

/// `MODULE_INIT_COMPRESSED_FILE` of linux/module.h, which nix has no name for.
const COMPRESSED: ModuleInitFlags = ModuleInitFlags::from_bits_retain(4);
/// Default module parameters; a module ignores unknown ones. NFS directory delegations are off,
/// because some servers without them fail the first lookup in each directory.
const PARAMETERS: &[(&str, &str)] = &[
    ("nfsv4", "directory_delegations=N"),
    // This only sizes a memory pool, which by default takes 40 MiB.
    ("drbd", "minor_count=1"),
    // Leaves roaming and the handshake to wpa_supplicant. The bits are those of brcmfmac's
    // feature.h: FWSUP (13) and SAE (19), the unreliable in-firmware supplicant; DUMP_OBSS (21),
    // which floods the kernel log; and SAE_EXT (25), which the driver advertises for a Pi's radio
    // but implements only for other chips, so that WPA2/WPA3 networks could not be joined.
    ("brcmfmac", "roamoff=1 feature_disable=0x2282000"),
];
/// Loaded only by name, never because its device is present.
pub(crate) const DISPLAY_DRIVER: &str = "vc4";
/// The kernel's module loading helper: a link to this binary.
const MODPROBE: &str = "/sbin/modprobe";
/// The size limit of an index file. Debian's full index has 2 MiB.
const INDEX_BYTES_MAX: u64 = 16 << 20;

/// The modules of one kernel release.
#[derive(Debug)]
pub struct Modules {
    paths: SystemPaths,
    directory: PathBuf,
    index: Index,
}

/// A module could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// There are no modules for the running kernel.
    #[error("the directory {} has no modules.dep", directory.display())]
    Index {
        /// The module directory.
        directory: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// No module has this name or alias.
    #[error("kernel module {name} not found")]
    Unknown {
        /// The requested name.
        name: String,
    },
    /// The file is unreadable, or the kernel rejected it.
    #[error("failed to load kernel module {name}")]
    Refused {
        /// The module's name.
        name: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl Modules {
    /// The modules of the running kernel.
    pub fn of_this_kernel(paths: &SystemPaths) -> Result<Self, LoadError> {
        let release = fs::read_to_string(paths.sources.proc.join("sys/kernel/osrelease"));
        let release = release.unwrap_or_default();
        Self::of_directory(paths, paths.modules.join(release.trim()))
    }

    /// An empty index, which leaves only the built-in drivers.
    pub fn none(paths: &SystemPaths) -> Self {
        let index = Index::default();
        Self { paths: paths.clone(), directory: paths.modules.clone(), index }
    }

    fn of_directory(paths: &SystemPaths, directory: PathBuf) -> Result<Self, LoadError> {
        let dependencies = read(&directory.join("modules.dep"))
            .map_err(|source| LoadError::Index { directory: directory.clone(), source })?;
        let text = |name: &str| read(&directory.join(name)).unwrap_or_default();
        let index = Index::parse(
            &dependencies,
            &text("modules.alias"),
            &text("modules.softdep"),
            &text("modules.builtin"),
        );
        Ok(Self { paths: paths.clone(), directory, index })
    }

    /// Loads a module and its dependencies by name or alias. Returns the number of modules loaded.
    pub fn load(&self, name: &str) -> Result<usize, LoadError> {
        let names = self.index.named(name);
        if names.is_empty() {
            if self.index.is_builtin(name) || self.is_loaded(name) {
                return Ok(0);
            }
            return Err(LoadError::Unknown { name: name.to_owned() });
        }
        let mut loaded = 0;
        for name in names {
            loaded += self.load_with_dependencies(&name)?;
        }
        Ok(loaded)
    }

    /// Loads the drivers that match a modalias, if any.
    fn load_for(&self, modalias: &str) -> Result<usize, LoadError> {
        let mut loaded = 0;
        for name in self.index.matching(modalias).into_iter().filter(|name| name != DISPLAY_DRIVER)
        {
            loaded += self.load_with_dependencies(&name)?;
        }
        Ok(loaded)
    }

    /// Routes the kernel's module requests to [`modprobe_main`].
    pub fn register_modprobe(&self) -> io::Result<()> {
        fs::write(self.paths.sources.proc.join("sys/kernel/modprobe"), MODPROBE)
    }

    fn load_with_dependencies(&self, name: &str) -> Result<usize, LoadError> {
        let mut loaded = 0;
        for step in self.index.order(name) {
            if self.is_loaded(&step.name) {
                continue;
            }
            let parameters = parameters(&step.name, &self.paths.command_line());
            match insert(&self.directory.join(&step.path), parameters) {
                Ok(()) => loaded += 1,
                // A soft dependency is optional.
                Err(_) if step.is_soft => {}
                Err(source) => return Err(LoadError::Refused { name: step.name, source }),
            }
        }
        Ok(loaded)
    }

    /// Whether a module is live. One that is still initializing is not, and loading it again blocks
    /// until it is.
    fn is_loaded(&self, name: &str) -> bool {
        let directory = self.paths.sources.sys.join("module").join(alias::canonical(name));
        match fs::read_to_string(directory.join("initstate")) {
            Ok(state) => state.trim() == "live",
            // Built-in modules have no `initstate`, and a directory only if they have parameters.
            Err(_) => directory.exists(),
        }
    }
}

/// The entry point of `modprobe` as the kernel calls it: `modprobe -q -- NAME`. `args` excludes the
/// program name.
pub fn modprobe_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let names: Vec<String> = args
        .into_iter()
        .filter_map(|arg| arg.into_string().ok())
        // Parameters come from `PARAMETERS`, whichever program loads the module.
        .filter(|arg| !arg.starts_with('-') && !arg.contains('='))
        .collect();
    let Ok(modules) = Modules::of_this_kernel(&SystemPaths::default()) else {
        return ExitCode::FAILURE;
    };
    let mut seen = BTreeSet::new();
    let is_done = names.iter().filter(|name| seen.insert(*name)).all(|name| {
        // Fail silently: the kernel requests many optional modules.
        modules.load(name).is_ok()
    });
    if is_done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A module's defaults, then each `MODULE.PARAMETER` of the kernel's command line. The kernel passes
/// those only to built-in modules.
fn parameters(module: &str, command_line: &[String]) -> String {
    let given = command_line.iter().filter_map(|argument| argument.split_once('.'));
    let all = PARAMETERS.iter().copied().chain(given);
    let own = all.filter(|(name, _)| alias::canonical(name) == module);
    own.map(|(_, parameter)| parameter).collect::<Vec<_>>().join(" ")
}

fn insert(path: &Path, parameters: String) -> io::Result<()> {
    let file = File::open(path)?;
    let is_compressed = path.extension().is_some_and(|extension| extension != "ko");
    let flags = if is_compressed { COMPRESSED } else { ModuleInitFlags::empty() };
    match finit_module(&file, &CString::new(parameters)?, flags) {
        // A concurrent load won, and the kernel has waited for it to finish.
        Ok(()) | Err(Errno::EEXIST) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn read(path: &Path) -> io::Result<String> {
    if fs::metadata(path)?.len() > INDEX_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    fs::read_to_string(path)
}

#[cfg(test)]
mod tests;
