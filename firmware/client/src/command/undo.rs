//! Tells the user how to get back the data that a command has put in the trash.

use bramble_api_types::trash::{ENTRY_HEADER, undo_advice};
use hyper::Response;

/// The trash entry that a request has created. Earlier releases create none.
pub(super) fn entry_of<B>(response: &Response<B>) -> Option<String> {
    response.headers().get(ENTRY_HEADER)?.to_str().ok().map(str::to_owned)
}

/// Prints the command that restores `entry` on standard error.
pub(super) fn advise(entry: Option<&str>) {
    if let Some(entry) = entry {
        eprintln!("{}", undo_advice(entry));
    }
}

/// Whether a line of an operation's progress names such a command.
pub(super) fn is_advice(line: &str) -> bool {
    line.contains("`bramble trash restore ")
}
