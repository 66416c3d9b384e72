//! Remedies for problems: a button in the dashboard, and a command in the CLI.

use bramble_cluster::Node;

/// An action that addresses a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// The action.
    pub action: Action,
    /// The action's target: the ID of a node or of a volume's copy, or another object's name.
    pub target: String,
    /// The text of its button.
    pub label: String,
    /// The command, quoted for a shell.
    pub command: String,
}

/// The type of a [`Remedy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Read a service's log.
    ViewLogs,
    /// Edit the files in a volume.
    EditFiles,
    /// Replace a service's tasks.
    RestartService,
    /// Return a service to its previous specification.
    RollbackService,
    /// Return a stack to an earlier revision.
    RollbackStack,
    /// Change a stack's Compose file.
    EditStack,
    /// Find a volume's backups, and restore one.
    RestoreVolume,
    /// Run a volume's scheduled backup.
    BackUpVolume,
    /// Switch an application to its copies on a node that has returned.
    UseCopies,
    /// Leave those copies unused.
    DismissCopies,
    /// Remove a node from the cluster.
    RemoveNode,
    /// Let a node run tasks again.
    ActivateNode,
    /// Remove a node's unused images.
    PruneImages,
    /// Read a node's log.
    ViewNodeLogs,
    /// Change the stored addresses that have stopped working.
    Renumber,
    /// Move everything off a node, and remove it.
    RetireNode,
    /// Run the command in a terminal.
    RunCommand,
    /// Open the problem's page.
    Inspect,
}

impl Remedy {
    pub(super) fn new(action: Action, name: &str) -> Self {
        let word = quoted(name);
        let (label, arguments): (&str, _) = match action {
            Action::ViewLogs => ("View logs", format!("logs --tail 50 {word}")),
            Action::EditFiles => {
                (&format!("Edit files in {name}"), format!("volume files ls {word}:"))
            }
            Action::RestartService => ("Restart", format!("service restart {word}")),
            Action::RollbackService => ("Roll back", format!("service rollback {word}")),
            Action::RollbackStack => ("Roll back", format!("stack rollback {word}")),
            Action::EditStack => ("Edit the Compose file", format!("stack export {word}")),
            Action::RestoreVolume => {
                (&format!("Find backups of {name}"), format!("volume backups {word}"))
            }
            Action::BackUpVolume => ("Back up now", format!("volume backup {word} --now")),
            Action::UseCopies => ("Use the returned data", format!("volume use {word} --all")),
            Action::DismissCopies => ("Keep the current data", format!("volume dismiss {word}")),
            Action::RemoveNode => ("Remove the node", format!("node rm {word}")),
            Action::ActivateNode => {
                (&format!("Activate {name}"), format!("node update --availability active {word}"))
            }
            Action::PruneImages => {
                ("Remove unused images", format!("image prune --all --node {word}"))
            }
            Action::ViewNodeLogs => ("View the node's log", format!("node logs {word}")),
            Action::Renumber if name.is_empty() => ("Renumber", "network renumber".to_owned()),
            Action::Renumber => ("Renumber", format!("network renumber --map {name}")),
            Action::RetireNode => ("Retire the node", format!("node retire {word}")),
            Action::Inspect | Action::RunCommand => ("Show details", format!("why {word}")),
        };
        Self { action, target: name.to_owned(), ..Self::inspect(label, &arguments) }
    }

    pub(super) fn on_node(action: Action, node: &Node) -> Self {
        Self { target: node.id.to_string(), ..Self::new(action, &node.description.hostname) }
    }

    /// Several nodes can have a volume with this name.
    pub(super) fn on_volume(action: Action, name: &str, host: &str) -> Self {
        let remedy = Self::new(action, name);
        Self { command: format!("{} --node {}", remedy.command, quoted(host)), ..remedy }
    }

    /// A change for which the dashboard has no control.
    pub(super) fn run(label: &str, arguments: &str) -> Self {
        let remedy = Self::inspect(label, arguments);
        Self { action: Action::RunCommand, target: remedy.command.clone(), ..remedy }
    }

    pub(super) fn inspect(label: &str, arguments: &str) -> Self {
        let (label, command) = (label.to_owned(), format!("bramble {arguments}"));
        Self { action: Action::Inspect, target: String::new(), label, command }
    }
}

/// A name as one shell word. The name of a bind mount is an arbitrary path.
pub(super) fn quoted(name: &str) -> String {
    match name.chars().all(|it| it.is_ascii_alphanumeric() || "_-./".contains(it)) {
        true => name.to_owned(),
        false => format!("'{}'", name.replace('\'', r"'\''")),
    }
}
