//! Reports of corrupt state files that their readers can recover from.
//!
//! Like log messages, reports go to one listener per process. The daemon turns them into health
//! warnings.

use std::{
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

/// The extension that is appended to a quarantined file's name.
pub const EXTENSION: &str = "corrupt";

type Listener = Box<dyn Fn(&Path, &str) + Send + Sync>;

static LISTENER: OnceLock<Listener> = OnceLock::new();

/// Sets the receiver of all later reports. Only the first call has an effect.
pub fn set_listener(listener: impl Fn(&Path, &str) + Send + Sync + 'static) {
    LISTENER.get_or_init(|| Box::new(listener));
}

/// Reports a corrupt file. `consequence` tells the user what was lost and what to do next.
pub fn report(path: &Path, consequence: &str) {
    if let Some(listener) = LISTENER.get() {
        listener(path, consequence);
    }
}

/// Reports a corrupt file and renames it to `NAME.corrupt`, replacing an earlier file of that name.
pub fn quarantine(path: &Path, consequence: &str) -> io::Result<()> {
    report(path, consequence);
    let mut target = PathBuf::from(path);
    target.add_extension(EXTENSION);
    crate::rename(path, &target)
}
