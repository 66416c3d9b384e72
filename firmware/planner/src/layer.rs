//! Decides which files in a container's writable layer are an application's data.
//!
//! Only names and sizes are known, so this is an estimate. The trash therefore gets the whole layer
//! as soon as any part of it counts.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use bramble_cluster::{ContainerSpec, STACK_LABEL};
use serde::{Deserialize, Serialize};

/// The container label that lists the paths whose files need not be kept.
pub const DISPOSABLE_LABEL: &str = "bramble.disposable";

const TRANSIENT_PATHS: &str = "/dev /run /sbin/docker-init /var/lock /var/run";
const TRANSIENT_NAMES: &str = ".cache .npm __pycache__ cache caches log logs temp tmp";
const TRANSIENT_EXTENSIONS: &str = "cache lock log pid pyc sock tmp";
/// Package managers and entrypoints write to these again in every container.
const SOFTWARE_PATHS: &str = "/bin /etc /lib /lib64 /lsiopy /sbin /usr/bin /usr/include /usr/lib \
    /usr/lib64 /usr/libexec /usr/local/bin /usr/local/etc /usr/local/include /usr/local/lib \
    /usr/local/sbin /usr/local/share /usr/sbin /usr/share /var/lib/apk /var/lib/apt /var/lib/dnf \
    /var/lib/dpkg /var/lib/nginx /var/lib/pam /var/lib/php /var/lib/rpm /var/lib/systemd \
    /var/lib/ucf";
/// Applications that keep data among the installed software.
const DATA_PATHS: &str =
    "/usr/share/elasticsearch/data /usr/share/nginx/html /usr/share/opensearch/data";
const SOFTWARE_NAMES: &str = ".cargo .gradle .m2 .next .venv .yarn conf conf.d node_modules \
    site-packages staticfiles vendor venv";
const SOFTWARE_EXTENSIONS: &str = "cfg class cnf conf crt css env html ini jar js key map mjs pem \
    php properties pub py rb sh so toml yaml yml";
/// One such file is enough.
const DATA_EXTENSIONS: &str =
    "db dng docx epub flac heic jpeg jpg kdbx mkv mov mp3 mp4 odt pdf sqlite sqlite3 xlsx";
/// Other files count once a directory tree has this many, or [`PILE_BYTES`].
const PILE_FILES: usize = 5;
const PILE_BYTES: u64 = 1 << 20;

/// Files here are never a reason to keep a layer.
const SCRATCH_PATHS: &str = "/tmp /var/cache /var/log /var/tmp";
const SCRATCH_NAMES: &str = ".cache .npm __pycache__";
/// The trash takes a layer once the [`weight`] of its files reaches this.
pub const KEPT_WEIGHT: u64 = 1024;

/// Describes the writable layer of a task. It is stored beside the layer, because a node
/// removes containers after a reboot, before it knows their tasks. The default describes a layer
/// whose task is unknown.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Layer {
    /// The name of the stack.
    pub stack: String,
    /// The name of the service.
    pub service: String,
    /// The paths in [`DISPOSABLE_LABEL`].
    pub disposable: Vec<String>,
    /// Whether `data` is the result of a scan.
    pub is_examined: bool,
    /// The paths that have data, once the layer has been examined.
    pub data: Vec<String>,
}

/// Collects the files that a container has written, by directory tree.
#[derive(Debug, Default)]
pub struct Piles(BTreeMap<PathBuf, Pile>);

#[derive(Debug, Default)]
struct Pile {
    /// The deepest directory that contains all files, or a file in `/`.
    path: PathBuf,
    files: usize,
    bytes: u64,
    is_data: bool,
}

impl Layer {
    /// The layer of a new container. Outside a stack, all of it is disposable.
    pub fn new(service: &str, container: &ContainerSpec) -> Self {
        let stack = container.labels.get(STACK_LABEL);
        Self {
            stack: stack.cloned().unwrap_or_default(),
            service: service.to_owned(),
            disposable: stack.map_or_else(|| vec!["/".to_owned()], |_| disposable_paths(container)),
            ..Self::default()
        }
    }

    /// Whether the layer's service is known.
    pub fn is_named(&self) -> bool {
        !self.service.is_empty()
    }

    /// Whether none of its files need to be kept.
    pub fn is_disposable(&self) -> bool {
        self.discards(Path::new("/"))
    }

    /// Whether a file, or everything in a directory, is too unlikely to be data for a warning.
    pub fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        let leads_to_data = || {
            let mut known = DATA_PATHS.split(' ').map(Path::new);
            known.any(|data| path.starts_with(data) || data.starts_with(path))
        };
        self.disposable.iter().any(|disposable| path.starts_with(disposable))
            || is_transient(path, is_directory)
            || (is_below(path, SOFTWARE_PATHS) && !leads_to_data())
            || has_name(path, SOFTWARE_NAMES)
            || (!is_directory && has_extension(path, SOFTWARE_EXTENSIONS))
    }

    /// Describes the data and the next step. It has no counts, so that it rarely changes.
    pub fn warning(&self) -> String {
        format!(
            "{} keeps files in {}, outside its mounts, where they have no backup: mount a volume \
             there, and then copy them from `bramble trash`",
            self.service,
            self.data.join(", ").replace(char::is_control, " ")
        )
    }

    /// Whether a path may be deleted without an entry. This is narrower than [`Self::ignores`].
    pub fn discards(&self, path: &Path) -> bool {
        self.disposable.iter().any(|disposable| path.starts_with(disposable))
            || is_below(path, TRANSIENT_PATHS)
            || is_below(path, SCRATCH_PATHS)
            || has_name(path, SCRATCH_NAMES)
    }

    /// Describes the data that `successor` would start without, unless it calls that disposable.
    pub fn replacement_warning(&self, successor: &ContainerSpec) -> Option<String> {
        let disposable = disposable_paths(successor);
        let mut paths = self.data.clone();
        paths.retain(|path| !disposable.iter().any(|parent| Path::new(path).starts_with(parent)));
        (!paths.is_empty()).then(|| {
            format!(
                "{}: the files in {} are outside its mounts, so they go to the trash, and no \
                 rollback restores them: deploy a volume there and copy them from `bramble \
                 trash`, or list the paths in the label {DISPOSABLE_LABEL}",
                self.service,
                paths.join(", ").replace(char::is_control, " ")
            )
        })
    }
}

impl Piles {
    /// Counts a file that [`Layer::ignores`] has let pass.
    pub fn add(&mut self, file: &Path, bytes: u64) {
        let pile = self.pile(file.parent().filter(|path| path.parent().is_some()).unwrap_or(file));
        pile.files += 1;
        pile.bytes = pile.bytes.saturating_add(bytes);
        pile.is_data |= pile.files >= PILE_FILES
            || pile.bytes >= PILE_BYTES
            || has_extension(file, DATA_EXTENSIONS);
    }

    /// Counts a directory that could not be read completely, and so may have data.
    pub fn add_unknown(&mut self, directory: &Path) {
        self.pile(directory).is_data = true;
    }

    /// The first few paths that have data.
    pub fn data(&self) -> Vec<String> {
        let piles = self.0.values().filter(|pile| pile.is_data).take(5);
        piles.map(|pile| pile.path.to_string_lossy().into_owned()).collect()
    }

    fn pile(&mut self, path: &Path) -> &mut Pile {
        // Unrelated programs share the upper levels of these directories.
        let depth = if is_below(path, "/usr /var/lib") {
            3
        } else if is_below(path, "/home /opt /var") {
            2
        } else {
            1
        };
        let tree: PathBuf = path.components().take(1 + depth).collect();
        let new = || Pile { path: path.to_owned(), ..Pile::default() };
        let pile = self.0.entry(tree).or_insert_with(new);
        let common = path.ancestors().find(|ancestor| pile.path.starts_with(ancestor));
        pile.path = common.unwrap_or(path).to_path_buf();
        pile
    }
}

/// How much a file that [`Layer::discards`] has let pass counts towards [`KEPT_WEIGHT`].
pub fn weight(file: &Path, bytes: u64) -> u64 {
    if has_extension(file, DATA_EXTENSIONS) {
        KEPT_WEIGHT
    } else if has_extension(file, TRANSIENT_EXTENSIONS) {
        0
    } else {
        bytes.min(KEPT_WEIGHT)
    }
}

/// Whether a path is a cache, a log or a temporary file, which no new container misses.
pub fn is_transient(path: &Path, is_directory: bool) -> bool {
    let is_rotated_log = || has_extension(&path.with_extension(""), "log");
    is_below(path, TRANSIENT_PATHS)
        || has_name(path, TRANSIENT_NAMES)
        || (!is_directory && (has_extension(path, TRANSIENT_EXTENSIONS) || is_rotated_log()))
}

/// The absolute paths in a container's [`DISPOSABLE_LABEL`].
pub(crate) fn disposable_paths(container: &ContainerSpec) -> Vec<String> {
    let list = container.labels.get(DISPOSABLE_LABEL).map_or("", String::as_str);
    list.split(',').map(str::trim).filter(|path| path.starts_with('/')).map(str::to_owned).collect()
}

fn is_below(path: &Path, parents: &str) -> bool {
    parents.split(' ').any(|parent| path.starts_with(parent))
}

fn has_name(path: &Path, names: &str) -> bool {
    path.iter().any(|part| names.split(' ').any(|name| part.eq_ignore_ascii_case(name)))
}

fn has_extension(path: &Path, extensions: &str) -> bool {
    let found = path.extension().unwrap_or_default();
    extensions.split(' ').any(|extension| found.eq_ignore_ascii_case(extension))
}

#[cfg(test)]
mod tests;
