//! `bramble task …`

use anyhow::Result;
use clap::Subcommand;

use super::{
    logs::{LogOptions, Logs},
    output::InspectFormat,
    ps::{self, TaskFormat},
};
use crate::api::{Client, Query, escape};

/// The subcommands of `bramble task`.
#[derive(Debug, Subcommand)]
pub enum Task {
    /// List all tasks, including stopped ones
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: TaskFormat,
    },
    /// Show detailed information on tasks
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Show the logs of a task
    Logs {
        /// Name or ID
        task: String,
        #[command(flatten)]
        options: LogOptions,
    },
}

impl Task {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls { format } => ps::list(client, Vec::new(), &format).await,
            Self::Inspect { tasks, format } => {
                let paths = tasks.iter().map(|task| format!("/tasks/{}", escape(task)));
                format.inspect(client, paths, &Query::new()).await
            }
            Self::Logs { task, options } => Logs::new(task, options).run(client).await,
        }
    }
}
