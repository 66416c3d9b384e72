//! `bramble ps`, and the lists of tasks that `node ps` and `service ps` print.

use std::{cmp::Reverse, collections::BTreeMap};

use anyhow::Result;
use bramble_api_types::{self as types, enum_names::TaskState, task::Task};
use bramble_cluster::StatusReason;
use clap::Args;
use jiff::Timestamp;

use super::{
    human::{ago, capitalized, image_without_digest, short_id, truncated},
    output::{ListFormat, Table},
    values::port::published,
};
use crate::api::{Client, Query};

/// The maximum length of an error in a table.
const ERROR_WIDTH: usize = 60;

/// The filter and format options of a task list.
#[derive(Debug, Clone, Default, Args)]
pub struct TaskFormat {
    /// Filter by id, name, node, service, desired-state (key=value)
    #[arg(short, long = "filter", value_name = "FILTER")]
    filters: Vec<String>,
    /// Print IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    #[command(flatten)]
    list: ListFormat,
}

/// List the tasks running in the cluster.
#[derive(Debug, Args)]
pub struct Ps {
    /// Include stopped tasks
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    format: TaskFormat,
}

impl Ps {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let filters = if self.all { Vec::new() } else { vec!["desired-state=running".to_owned()] };
        list(client, filters, &self.format).await
    }
}

/// Prints the tasks that pass the filters, the newest of each slot first.
pub(super) async fn list(
    client: &Client,
    mut filters: Vec<String>,
    format: &TaskFormat,
) -> Result<()> {
    filters.extend(format.filters.iter().cloned());
    let tasks = tasks(client, &filters).await?;
    let names = Names::fetch(client, format.no_resolve).await?;
    table(tasks, &names, &format.list, Timestamp::now()).print(&format.list)
}

/// Fetches the tasks that match `key=value` filters.
pub(super) async fn tasks(client: &Client, filters: &[String]) -> Result<Vec<Task>> {
    client.get("/tasks", &Query::new().with_flag("waits", true).with_filters(filters)?).await
}

/// Service and node names by ID.
#[derive(Debug, Default)]
pub(super) struct Names {
    services: BTreeMap<String, String>,
    nodes: BTreeMap<String, String>,
}

impl Names {
    /// Fetches the names, unless `--no-resolve` is set.
    pub(super) async fn fetch(client: &Client, is_unresolved: bool) -> Result<Self> {
        if is_unresolved {
            return Ok(Self::default());
        }
        let services: Vec<types::service::Service> = client.get("/services", &Query::new()).await?;
        let nodes: Vec<types::node::Node> = client.get("/nodes", &Query::new()).await?;
        let hostname = |node: types::node::Node| (node.id, node.description.hostname);
        Ok(Self {
            services: services.into_iter().map(|service| (service.id, service.spec.name)).collect(),
            nodes: nodes.into_iter().map(hostname).collect(),
        })
    }

    /// The node's host name, or its id.
    pub(super) fn node<'a>(&'a self, id: &'a str) -> &'a str {
        self.nodes.get(id).map_or(id, String::as_str)
    }

    /// `web.2`; a global service's tasks are named after their nodes.
    pub(super) fn task(&self, task: &Task) -> String {
        let service = self.services.get(&task.service_id).unwrap_or(&task.service_id);
        if task.slot == 0 {
            format!("{service}.{}", task.node_id)
        } else {
            format!("{service}.{}", task.slot)
        }
    }
}

fn table(mut tasks: Vec<Task>, names: &Names, format: &ListFormat, now: Timestamp) -> Table {
    tasks.sort_by_cached_key(|task| {
        let service = names.services.get(&task.service_id).unwrap_or(&task.service_id).clone();
        let node = (task.slot == 0).then(|| names.node(&task.node_id).to_owned());
        (service, task.slot, node, Reverse(task.created_at.clone()))
    });
    let mut table = Table::new(&[
        ("ID", "ShortID"),
        ("NAME", "Mark"),
        ("IMAGE", "Image"),
        ("NODE", "Node"),
        ("DESIRED STATE", "DesiredState"),
        ("CURRENT STATE", "CurrentState"),
        ("ERROR", "Error"),
        ("PORTS", "Ports"),
    ]);
    let mut last = String::new();
    for task in &tasks {
        let name = names.task(task);
        let is_history = name == last;
        last.clone_from(&name);
        let image = &task.spec.container_spec.image;
        let image = if format.no_trunc { image } else { image_without_digest(image) };
        let (state, failure) = state_and_error(task, now);
        let id = if format.no_trunc { task.id.as_str() } else { short_id(&task.id) };
        table.row([
            ("ShortID", id.to_owned()),
            ("ID", task.id.clone()),
            ("Mark", if is_history { format!(" \\_ {name}") } else { name.clone() }),
            ("Name", name),
            ("Image", image.to_owned()),
            ("Node", names.node(&task.node_id).to_owned()),
            ("DesiredState", capitalized(task.desired_state.as_str())),
            ("CurrentState", state),
            ("Error", error(failure, format.no_trunc)),
            ("Ports", published(&task.status.port_status.ports, "host")),
        ]);
    }
    table
}

/// Nodes report pull progress in the error field, because Docker's client displays no other.
fn state_and_error(task: &Task, now: Timestamp) -> (String, &str) {
    let status = &task.status;
    let state = capitalized(status.state.as_str());
    if status.state == TaskState::Preparing && status.reason() == Some(StatusReason::Pulling) {
        return (format!("{state} ({})", status.err), "");
    }
    let since = ago(&status.timestamp, now);
    (format!("{state} {since}").trim_end().to_owned(), status.err.as_str())
}

fn error(text: &str, no_trunc: bool) -> String {
    if text.is_empty() {
        return String::new();
    }
    format!("\"{}\"", truncated(text, ERROR_WIDTH, no_trunc))
}

#[cfg(test)]
mod tests {
    use bramble_api_types::task::TaskStatus;

    use super::*;

    fn task(id: &str, slot: u32, created: &str, state: &str) -> Task {
        Task {
            id: id.to_owned(),
            service_id: "s".to_owned(),
            slot,
            created_at: created.to_owned(),
            node_id: "n".to_owned(),
            desired_state: "running".into(),
            status: TaskStatus {
                state: state.into(),
                timestamp: "2026-01-01T00:00:00Z".to_owned(),
                ..TaskStatus::default()
            },
            ..Task::default()
        }
    }

    #[test]
    fn the_newest_task_of_a_slot_comes_first_and_the_others_below_it() {
        let names = Names {
            services: BTreeMap::from([("s".to_owned(), "web".to_owned())]),
            nodes: BTreeMap::from([("n".to_owned(), "pi-1".to_owned())]),
        };
        let tasks = vec![
            task("old", 1, "2026-01-01T00:00:00Z", "failed"),
            task("two", 2, "2026-01-01T00:00:00Z", "running"),
            task("new", 1, "2026-01-01T00:00:01Z", "running"),
            task("ten", 10, "2026-01-01T00:00:01Z", "running"),
        ];
        let now = "2026-01-01T00:03:00Z".parse().expect("valid timestamp");
        let format = ListFormat {
            format: Some("{{.ID}} {{.Mark}} {{.Node}} {{.CurrentState}}".to_owned()),
            ..ListFormat::default()
        };
        let table = table(tasks, &names, &format, now);
        assert_eq!(
            table.render(&format).expect("render the table"),
            "new web.1 pi-1 Running 3 minutes ago\n\
             old  \\_ web.1 pi-1 Failed 3 minutes ago\n\
             two web.2 pi-1 Running 3 minutes ago\n\
             ten web.10 pi-1 Running 3 minutes ago\n"
        );
    }

    #[test]
    fn long_errors_are_truncated_by_default() {
        let long = "e".repeat(100);
        assert_eq!(error(&long, true).len(), 102);
        assert_eq!(error(&long, false).chars().count(), ERROR_WIDTH + 2);
        assert_eq!(error("", false), "");
    }

    #[test]
    fn pull_progress_is_not_an_error() {
        let mut task = task("a", 1, "", "preparing");
        task.status.err = "pulling web:1, 92 %".to_owned();
        let state = "Preparing (pulling web:1, 92 %)".to_owned();
        assert_eq!(state_and_error(&task, Timestamp::UNIX_EPOCH), (state, ""));
    }
}
