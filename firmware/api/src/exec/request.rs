//! What clients ask of execs, as Docker writes it.

use bramble_api_types::json::nullable;
use serde::Deserialize;

/// The body of `POST /containers/{id}/exec`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Create {
    #[serde(deserialize_with = "nullable")]
    pub(super) cmd: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub(super) working_dir: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) user: String,
    pub(super) tty: bool,
    pub(super) privileged: bool,
    pub(super) attach_stdin: bool,
    pub(super) attach_stdout: bool,
    pub(super) attach_stderr: bool,
    /// Docker's Python SDK writes it as Go would read it, too.
    #[serde(alias = "detachKeys", deserialize_with = "nullable")]
    pub(super) detach_keys: String,
    /// Lines and columns.
    pub(super) console_size: Option<[u16; 2]>,
}

/// The body of `POST /exec/{id}/start`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Start {
    pub(super) detach: bool,
    pub(super) tty: bool,
    /// Lines and columns.
    pub(super) console_size: Option<[u16; 2]>,
}
