//! `bramble service …`

mod convergence;
mod create;
mod options;
mod update;

use anyhow::{Context, Result, anyhow};
use bramble_api_types as types;
use clap::Subcommand;

pub(super) use self::convergence::{Stuck, WaitOptions, wait_for_all};
use super::{
    human::{image_without_digest, short_id},
    logs::Logs,
    output::{InspectFormat, ListFormat, Table, print, warn},
    ps::{self, TaskFormat},
    values::port::published,
};
use crate::api::{Client, Query, escape};

/// The subcommands of `bramble service`.
#[derive(Debug, Subcommand)]
pub enum Service {
    /// Create a service
    Create(Box<create::Create>),
    /// List services
    #[command(alias = "list")]
    Ls {
        /// Filter by id, name, mode, label (key=value)
        #[arg(short, long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// List the tasks of services
    Ps {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        format: TaskFormat,
    },
    /// Show detailed information on services
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Scale replicated services
    Scale {
        /// Services and their replica counts
        #[arg(required = true, value_name = "SERVICE=REPLICAS")]
        scales: Vec<String>,
        /// Exit immediately instead of waiting for tasks to converge
        #[arg(short, long)]
        detach: bool,
    },
    /// Update a service
    Update(Box<update::Update>),
    /// Replace the tasks of services with a rolling update
    Restart {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Roll back a service to its previous specification
    Rollback {
        /// Name or ID
        service: String,
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Remove services
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Show the logs of a service or a task
    Logs(Logs),
}

impl Service {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Create(create) => create.run(client).await,
            Self::Ls { filters, format } => list(client, &filters, &format).await,
            Self::Ps { services, format } => {
                let mut filters = Vec::new();
                for name in &services {
                    filters.push(format!("service={}", fetch(client, name).await?.id));
                }
                ps::list(client, filters, &format).await
            }
            Self::Inspect { services, format } => {
                format.inspect(client, services.iter().map(|name| path(name)), &Query::new()).await
            }
            Self::Scale { scales, detach } => scale(client, &scales, detach).await,
            Self::Update(update) => update.run(client).await,
            Self::Restart { services, wait } => restart(client, &services, wait).await,
            Self::Rollback { service, wait } => {
                let current = fetch(client, &service).await?;
                let query = Query::new().with("rollback", "previous");
                submit(client, &current, query).await?;
                print(&format!("{service}\n"))?;
                wait.until_converged(client, &current.id).await
            }
            Self::Rm { services } => {
                for name in &services {
                    client.delete(&path(name), &Query::new()).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
            Self::Logs(logs) => logs.run(client).await,
        }
    }
}

fn path(service: &str) -> String {
    format!("/services/{}", escape(service))
}

async fn fetch(client: &Client, name: &str) -> Result<types::service::Service> {
    client.get(&path(name), &Query::new()).await
}

/// Submits a modified service, conditional on the version that was read.
async fn submit(client: &Client, service: &types::service::Service, query: Query) -> Result<()> {
    let query = query.with("version", service.version.index.to_string());
    let path = format!("{}/update", path(&service.id));
    let updated: Option<types::service::ServiceUpdated> =
        client.post(&path, &query, &service.spec).await?;
    warn(&updated.unwrap_or_default().warnings);
    Ok(())
}

async fn restart(client: &Client, names: &[String], wait: WaitOptions) -> Result<()> {
    let mut restarted = Vec::new();
    for name in names {
        let mut service = fetch(client, name).await?;
        service.spec.task_template.force_update += 1;
        submit(client, &service, Query::new()).await?;
        print(&format!("{name}\n"))?;
        restarted.push(service.id);
    }
    wait.until_all_converged(client, &restarted).await
}

async fn scale(client: &Client, scales: &[String], detach: bool) -> Result<()> {
    let mut desired = Vec::new();
    for text in scales {
        let (name, replicas) = text
            .split_once('=')
            .ok_or_else(|| anyhow!("invalid scale `{text}`: expected service=replicas"))?;
        let replicas: u64 = replicas
            .parse()
            .with_context(|| format!("invalid scale `{text}`: `{replicas}` is not a number"))?;
        desired.push((name, replicas));
    }
    let mut scaled = Vec::new();
    for (name, replicas) in desired {
        let mut service = fetch(client, name).await?;
        let Some(mode) = &mut service.spec.mode.replicated else {
            anyhow::bail!("cannot scale service {name}: only replicated services can be scaled");
        };
        mode.replicas = Some(replicas);
        submit(client, &service, Query::new()).await?;
        print(&format!("{name} scaled to {replicas}\n"))?;
        scaled.push(service.id);
    }
    WaitOptions { detach, quiet: false }.until_all_converged(client, &scaled).await
}

pub(super) async fn list(client: &Client, filters: &[String], format: &ListFormat) -> Result<()> {
    let query = Query::new().with_filters(filters)?.with("status", "true");
    let mut services: Vec<types::service::Service> = client.get("/services", &query).await?;
    services.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    let mut table = Table::new(&[
        ("ID", "ShortID"),
        ("NAME", "Name"),
        ("MODE", "Mode"),
        ("REPLICAS", "Replicas"),
        ("IMAGE", "Image"),
        ("PORTS", "Ports"),
    ]);
    for service in services {
        let spec = &service.spec;
        let id = if format.no_trunc { service.id.as_str() } else { short_id(&service.id) };
        table.row([
            ("ShortID", id.to_owned()),
            ("ID", service.id.clone()),
            ("Name", spec.name.clone()),
            ("Mode", mode(&spec.mode).to_owned()),
            ("Replicas", replicas(&service)),
            ("Image", image_without_digest(&spec.task_template.container_spec.image).to_owned()),
            ("Ports", published(&service.endpoint.ports, "ingress")),
        ]);
    }
    table.print(format)
}

fn mode(mode: &types::service::ServiceMode) -> &'static str {
    let types::service::ServiceMode { global, replicated_job, global_job, .. } = mode;
    match (global, replicated_job, global_job) {
        (Some(_), _, _) => "global",
        (_, Some(_), _) => "replicated job",
        (_, _, Some(_)) => "global job",
        _ => "replicated",
    }
}

/// `3/3`, `3/3 (max 1 per node)`, or `1/2 (3/5 completed)`.
fn replicas(service: &types::service::Service) -> String {
    let status = service.service_status.unwrap_or_default();
    let count = format!("{}/{}", status.running_tasks, status.desired_tasks);
    if let Some(job) = &service.spec.mode.replicated_job {
        let all = job.total_completions.unwrap_or_default();
        return format!("{count} ({}/{all} completed)", status.completed_tasks);
    }
    match service.spec.task_template.placement.max_replicas {
        0 => count,
        max => format!("{count} (max {max} per node)"),
    }
}
