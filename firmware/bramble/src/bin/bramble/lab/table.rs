//! The boards of a lab as a table.

use anyhow::Result;
use serde::Serialize;

use super::{board::Board, folder::LabFolder};

/// How the list is printed.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Format {
    /// Human-readable table
    Table,
    /// One JSON object per line
    Json,
}

#[derive(Debug, Serialize)]
struct Row {
    board: u8,
    hostname: String,
    address: String,
    has_power: bool,
    has_cable: bool,
    socket: String,
}

impl Row {
    async fn of(board: &Board) -> Result<Self> {
        Ok(Self {
            board: board.number(),
            hostname: board.hostname(),
            address: board.address().to_string(),
            has_power: board.pid().is_some(),
            has_cable: board.is_plugged_in().await?,
            socket: board.socket().display().to_string(),
        })
    }
}

/// The lines for the boards of the lab; says so if there are none.
pub(super) async fn lines(folder: &LabFolder, format: Format) -> Result<Vec<String>> {
    let boards = folder.boards()?;
    let line = |[board, hostname, address, power, cable, socket]: [&str; 6]| {
        format!("{board:<8}{hostname:<12}{address:<14}{power:<8}{cable:<8}{socket}")
    };
    let mut lines = match format {
        Format::Json => Vec::new(),
        Format::Table if boards.is_empty() => {
            let folder = folder.path().display();
            vec![format!("no lab found in {folder}: start one with `bramble lab up`")]
        }
        Format::Table => vec![line(["NODE", "HOSTNAME", "ADDRESS", "POWER", "CABLE", "SOCKET"])],
    };
    for board in &boards {
        let row = Row::of(board).await?;
        let power = if row.has_power { "on" } else { "off" };
        let cable = if row.has_cable { "in" } else { "pulled" };
        lines.push(match format {
            Format::Json => serde_json::to_string(&row)?,
            Format::Table => line([
                &row.board.to_string(),
                &row.hostname,
                &row.address,
                power,
                cable,
                &row.socket,
            ]),
        });
    }
    Ok(lines)
}
