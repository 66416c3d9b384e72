//! `bramble rehearse …`

use anyhow::Result;
use bramble_api_types::rehearsal::{Rehearsal, Volume};
use clap::Args;
use jiff::Timestamp;

use super::{
    human::{ago, decimal_size},
    node::resolve,
    output::{InspectFormat, print},
};
use crate::api::{Client, Query};

/// Simulate the loss of nodes without changing anything: show which tasks would be rescheduled,
/// which could not run, and which data would be unavailable.
#[derive(Debug, Args)]
pub struct Rehearse {
    /// Node whose loss to simulate (repeat for simultaneous failures)
    #[arg(long, value_name = "NODE", required = true)]
    lose: Vec<String>,
    #[command(flatten)]
    format: InspectFormat,
}

impl Rehearse {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let mut query = Query::new();
        for name in &self.lose {
            query = query.with("lose", resolve(client, name).await?);
        }
        let rehearsal: Rehearsal = client.get("/bramble/rehearsal", &query).await?;
        self.format.print(&rehearsal, || print(&describe(&rehearsal, Timestamp::now())))
    }
}

/// Formats the summary, then a line for each task, volume and image.
fn describe(rehearsal: &Rehearsal, now: Timestamp) -> String {
    let mut lines: Vec<(&str, &str, String)> = Vec::new();
    for moved in &rehearsal.moves {
        let without = moved.without.as_ref().map(|volume| format!(", without its volume {volume}"));
        let text = format!("{} -> {}{}", moved.from, moved.to, without.unwrap_or_default());
        lines.push(("moves", &moved.task, text));
    }
    for wait in &rehearsal.waits {
        lines.push(("waits", &wait.task, wait.reason.clone()));
    }
    for task in &rehearsal.ends {
        lines.push(("ends", task, "with its node; other nodes run their own task".to_owned()));
    }
    for volume in &rehearsal.volumes {
        lines.push(("data", &volume.name, data(volume, now)));
    }
    for volume in &rehearsal.replicated {
        let progress = volume.sync_percent.map(|it| format!(" ({it}% synced)")).unwrap_or_default();
        lines.push(("copy", &volume.name, format!("{}{progress}", volume.outcome)));
    }
    for image in &rehearsal.images {
        lines.push((
            "image",
            image,
            "no other node has it: its tasks would wait for a registry that has it".to_owned(),
        ));
    }
    let width = lines.iter().map(|(_, name, _)| name.chars().count()).max().unwrap_or(0);
    let mut text = format!("{}\n", rehearsal.answer);
    for (kind, name, line) in lines {
        text.push_str(&format!("  {kind:<5}  {name:<width$}  {line}\n"));
    }
    text
}

fn data(volume: &Volume, now: Timestamp) -> String {
    let size = volume.size.map(decimal_size).map(|size| format!("{size} ")).unwrap_or_default();
    let services = match volume.services.as_slice() {
        [] => String::new(),
        services => format!(", used by {}", services.join(", ")),
    };
    let backup = match ago(&volume.backup, now) {
        age if age.is_empty() => "no known backup would survive".to_owned(),
        age => format!("last backup {age}"),
    };
    let location =
        volume.surviving_backup.as_ref().map(|backup| format!(" in {}", backup.location));
    format!("{size}on {}{services}; {backup}{}", volume.board, location.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use bramble_api_types::rehearsal::{Move, ReplicatedVolume, Wait};

    use super::*;

    #[test]
    fn a_replicated_volume_shows_its_outcome_and_progress() {
        let volume = ReplicatedVolume {
            name: "db".into(),
            is_available: false,
            outcome: "cannot fail over".into(),
            sync_percent: Some(42),
        };
        let rehearsal = Rehearsal { replicated: vec![volume], ..Rehearsal::default() };
        assert_eq!(
            describe(&rehearsal, Timestamp::UNIX_EPOCH),
            "\n  copy   db  cannot fail over (42% synced)\n"
        );
    }

    #[test]
    fn tasks_and_data_get_a_line_each() {
        let text = |text: &str| text.to_owned();
        let rehearsal = Rehearsal {
            answer: text("Without pi-3 much would change."),
            moves: vec![Move {
                task: text("web.2"),
                from: text("pi-3"),
                to: text("pi-1"),
                without: None,
            }],
            waits: vec![Wait { task: text("db.1"), reason: text("only its board has its volume") }],
            ends: vec![text("agent on pi-3")],
            volumes: vec![Volume {
                name: text("data"),
                board: text("pi-3"),
                services: vec![text("db")],
                size: Some(12_300_000),
                backup: text("2026-01-01T00:00:00Z"),
                surviving_backup: None,
            }],
            images: vec![text("whoami")],
            ..Rehearsal::default()
        };
        let now = "2026-01-01T03:00:00Z".parse().expect("valid timestamp");
        assert_eq!(
            describe(&rehearsal, now),
            "Without pi-3 much would change.\n  moves  web.2          pi-3 -> pi-1\n  waits  \
             db.1           only its board has its volume\n  ends   agent on pi-3  with its node; \
             other nodes run their own task\n  data   data           12.3MB on pi-3, used by db; \
             last backup 3 hours ago\n  image  whoami         no other node has it: its tasks would \
             wait for a registry that has it\n"
        );
    }
}
