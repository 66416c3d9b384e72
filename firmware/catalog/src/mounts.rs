//! Classifies the mounts of an entry.

use bramble_compose::{clean_path, looks_like_file};
use serde_json::{Value, json};

use crate::{
    markers::MARK,
    text::{is_control, private_key, string},
};

/// Where CasaOS keeps one directory for each application.
pub(crate) const APP_DATA: &str = "/DATA/AppData/";
/// The only file of a node that needs no consent. It is always read-only.
pub(crate) const LOCAL_TIME: &str = "/etc/localtime";
/// Any other absolute path is a location, which is never mounted unless the administrator names it.
const SYSTEM: &[&str] = &[
    "/bin",
    "/boot",
    "/card",
    "/data/bramble",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var",
];
/// Files that an application fills, so that they can start empty.
const DATA_FILES: [&str; 6] = [".db", ".json", ".log", ".sqlite", ".sqlite3", ".txt"];
const PATH_BYTES: usize = 400;

#[derive(Debug, Clone)]
pub(crate) struct Mount {
    pub(crate) service: String,
    pub(crate) source: Source,
    /// The normalized source: a path, or the key of a volume.
    pub(crate) path: String,
    pub(crate) target: String,
    pub(crate) is_read_only: bool,
    /// The propagation of a system path, or `nocopy`.
    option: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A directory of the application.
    Directory,
    /// A file that the application fills.
    File,
    /// Media or documents.
    Location,
    /// A named or anonymous volume.
    Volume,
    /// A path of the node's operating system.
    System,
    /// A tmpfs and its options.
    Memory(Value),
    /// `/etc/timezone`, which many hosts lack. `TZ` replaces it.
    TimeZone,
    /// Files that the entry expects to find. Empty ones would hide the image's defaults.
    Absent,
}

impl Mount {
    pub(crate) fn read(service: &str, mount: &Value) -> Result<Self, String> {
        let (source, target) = (string(&mount["source"]), clean_path(string(&mount["target"])));
        for path in [source, &target] {
            check_path(path).map_err(|reason| format!("invalid path `{path}`: {reason}"))?;
        }
        if !target.starts_with('/') {
            return Err(format!("invalid target `{target}`: expected an absolute path"));
        }
        if mount["volume"].get("subpath").is_some() {
            return Err("`subpath` is not supported in a catalogue entry".to_owned());
        }
        let is_read_only = mount["read_only"] == true;
        let (source, path) = match string(&mount["type"]) {
            "bind" => classify(source, &target, is_read_only)?,
            "volume" if source.is_empty() => (Source::Volume, String::new()),
            // The prefix avoids volumes that were created by hand, such as `portainer_data`.
            "volume" => (Source::Volume, format!("app-{}", private_key(source))),
            "tmpfs" => (Source::Memory(mount["tmpfs"].clone()), String::new()),
            other => return Err(format!("invalid type `{other}`: expected bind, volume or tmpfs")),
        };
        let option = match (&source, string(&mount["bind"]["propagation"])) {
            (Source::System, it @ ("shared" | "rshared" | "slave" | "rslave")) => {
                Some(it.to_owned())
            }
            _ => (mount["volume"]["nocopy"] == true).then(|| "nocopy".to_owned()),
        };
        let is_read_only = is_read_only || path == LOCAL_TIME;
        Ok(Self { service: service.to_owned(), source, path, target, is_read_only, option })
    }

    pub(crate) const fn holds_data(&self) -> bool {
        matches!(self.source, Source::Directory | Source::File | Source::Location | Source::Volume)
    }

    /// The item of `volumes` that mounts `source` here.
    pub(crate) fn write(&self, source: &str) -> Value {
        if let Source::Memory(options) = &self.source {
            return json!({"type": "tmpfs", "target": self.target, "tmpfs": options});
        }
        let options = self.is_read_only.then_some("ro").into_iter().chain(self.option.as_deref());
        let options = Vec::from_iter(options.filter(|_| !source.is_empty())).join(",");
        let parts = [source, &self.target, &options].into_iter().filter(|it| !it.is_empty());
        Vec::from_iter(parts).join(":").into()
    }
}

/// Refuses paths that a deployment or a node would read as something else.
pub(crate) fn check_path(path: &str) -> Result<(), String> {
    if path.len() > PATH_BYTES {
        return Err(format!("expected at most {PATH_BYTES} bytes"));
    }
    if path.contains([':', '\\', MARK]) || path.contains("{{") || path.contains(is_control) {
        return Err(
            "expected no colon, backslash, control character, template or variable".to_owned()
        );
    }
    Ok(())
}

/// The rest of `path`, with its leading slash, if it is `parent` or lies inside it.
pub(crate) fn below<'a>(parent: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(parent.trim_end_matches('/')).filter(|_| !parent.is_empty());
    rest.filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Cleans a path. A relative one starts with `./`.
pub(crate) fn normalize(path: &str) -> String {
    let path = clean_path(path);
    if path.starts_with('/') { path } else { format!("./{path}") }
}

pub(crate) fn is_system(path: &str) -> bool {
    path == "/" || SYSTEM.iter().any(|it| below(it, path).is_some())
}

fn classify(source: &str, target: &str, is_read_only: bool) -> Result<(Source, String), String> {
    let mut path = normalize(source);
    if below("./..", &path).is_some() || source.starts_with('~') {
        return Err(format!("invalid path `{source}`: it is outside the application's directory"));
    }
    if !path.starts_with('/') {
        path = clean_path(&format!("{APP_DATA}app/{path}"));
    }
    let is_data = |path: &str| DATA_FILES.iter().any(|it| path.ends_with(it));
    let is_file = |path: &str| looks_like_file(path) || is_data(path) || path.ends_with(".js");
    let source = match path.as_str() {
        "/etc/timezone" => Source::TimeZone,
        // The GPU libraries of 32-bit Raspberry Pi OS.
        "/opt/vc/lib" => Source::Absent,
        // A volume on the computer of the entry's author.
        _ if path.starts_with("/var/lib/docker/volumes/") => Source::Location,
        _ if is_system(&path) => Source::System,
        _ if !path.starts_with(APP_DATA) => Source::Location,
        _ if !is_file(&path) || !is_file(target) => Source::Directory,
        _ if is_data(&path) && !is_read_only => Source::File,
        _ => Source::Absent,
    };
    Ok((source, path))
}
