//! The privileges that Swarm's API has fields for. Labels carry the others: see
//! [`TaskPrivileges::read_labels`].

use bramble_cluster::TaskPrivileges;
use serde::{Deserialize, Serialize};

use crate::json::{InvalidField, is_default, nullable};

/// The security options of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Privileges {
    /// Whether its processes are barred from gaining privileges.
    #[serde(skip_serializing_if = "is_default")]
    pub no_new_privileges: bool,
    /// The seccomp filter.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "nullable")]
    pub seccomp: Seccomp,
}

/// The seccomp filter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Seccomp {
    /// `default` or `unconfined`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
}

impl Privileges {
    pub fn from_cluster(privileges: &TaskPrivileges) -> Self {
        let mode = if privileges.is_unconfined { "unconfined" } else { "" };
        Self {
            no_new_privileges: privileges.has_no_new_privileges,
            seccomp: Seccomp { mode: mode.to_owned() },
        }
    }

    pub fn into_cluster(self, field: &str) -> Result<TaskPrivileges, InvalidField> {
        let is_unconfined = match self.seccomp.mode.as_str() {
            "" | "default" => false,
            "unconfined" => true,
            other => {
                let reason = format!("`{other}` is not one of default, unconfined");
                return Err(InvalidField::new(format!("{field}.Seccomp.Mode"), reason));
            }
        };
        Ok(TaskPrivileges {
            is_unconfined,
            has_no_new_privileges: self.no_new_privileges,
            ..TaskPrivileges::default()
        })
    }
}
