//! What clients need of the API: the JSON of its nouns, and the frames of logs.
//!
//! This is the root of a crate of its own, `bramble-api-json`, because clients run on systems that the
//! API does not. Its files are those of `bramble-api`, where each noun has its JSON beside it; so they
//! name nothing of a board.

#![forbid(unsafe_code)]
#![expect(dead_code, reason = "the API alone turns what the cluster knows into JSON")]

pub mod frames;
pub mod types;

mod escaping;
mod json;
mod label_warnings;
mod words;

mod access {
    pub mod json;
}
mod diagnostics {
    pub mod json;
}
mod documents {
    pub mod json;
}
mod images {
    pub mod json;
}
mod live {
    pub mod json;
}
mod networks {
    pub mod attachment;
    pub(crate) mod builtin;
    pub mod json;
}
mod nodes {
    pub mod json;
}
mod os {
    pub mod json;
}
mod rehearsal {
    pub mod json;
}
mod services {
    pub mod container;
    pub mod document;
    pub mod endpoint;
    pub mod json;
    pub mod mount;
    mod privileges;
    pub mod task_spec;
}
mod stacks {
    pub mod content;
    pub mod deployment;
    pub mod json;
    pub mod preparation;
}
mod swarm {
    pub mod json;
    mod settings;
}
mod tasks {
    pub mod json;
}
mod trace {
    pub mod json;
}
mod volumes {
    pub mod listed;
}
mod why {
    pub mod json;
}

pub use escaping::escape;
pub use label_warnings::{LabelTarget, label_warnings};
pub use stacks::{content, deployment, preparation};
