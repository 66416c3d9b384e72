//! Previews the changes of a deployment.

use anyhow::Result;
use bramble_api_types::stack::Change;
use clap::Args;

use crate::command::{
    human::truncated,
    output::{ListFormat, Table, print},
    printable::printable,
};

/// The maximum length of a value in a table.
const VALUE_WIDTH: usize = 40;

/// How a plan is printed.
#[derive(Debug, Clone, Default, Args)]
pub struct PlanFormat {
    /// Output format: `table`, `json` or a template such as '{{.Action}} {{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

/// Prints a plan: one row per changed field, or one JSON line per object.
pub(in crate::command) fn print_changes(changes: &[Change], format: &PlanFormat) -> Result<()> {
    let PlanFormat { format, no_trunc } = format.clone();
    if format.as_deref() == Some("json") {
        let lines = changes.iter().map(line).collect::<Result<String>>()?;
        return print(&lines);
    }
    if changes.is_empty() {
        return Ok(());
    }
    table(changes, no_trunc).print(&ListFormat { format, no_trunc, ..ListFormat::default() })
}

fn line(change: &Change) -> Result<String> {
    Ok(serde_json::to_string(change)? + "\n")
}

fn table(changes: &[Change], no_trunc: bool) -> Table {
    let mut table = Table::new(&[
        ("ACTION", "Action"),
        ("KIND", "Kind"),
        ("NAME", "Name"),
        ("FIELD", "Field"),
        ("OLD", "Old"),
        ("NEW", "New"),
    ]);
    let short =
        |text: &str| truncated(&printable(&text.replace('\n', "\\n")), VALUE_WIDTH, no_trunc);
    for change in changes {
        let mut row = |field: &str, old: &str, new: &str| {
            table.row([
                ("Action", change.action.to_string()),
                ("Kind", change.kind.to_string()),
                ("Name", change.name.clone()),
                ("Field", printable(field)),
                ("Old", short(old)),
                ("New", short(new)),
            ]);
        };
        if change.differences.is_empty() {
            row("", "", "");
        }
        for it in &change.differences {
            let skipped = if no_trunc { 0 } else { hidden_prefix(&it.old, &it.new) };
            let rest = |text: &str| -> String {
                (skipped > 0).then_some('…').into_iter().chain(text.chars().skip(skipped)).collect()
            };
            row(&it.field, &rest(&it.old), &rest(&it.new));
        }
    }
    table
}

/// How many leading characters to omit so that the first difference fits into a column.
fn hidden_prefix(old: &str, new: &str) -> usize {
    let common = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
    if common < VALUE_WIDTH - 1 { 0 } else { common - VALUE_WIDTH * 2 / 3 }
}

#[cfg(test)]
mod tests {
    use bramble_api_types::stack::{Action, Difference, ObjectKind};

    use super::*;

    #[test]
    fn a_table_shows_where_long_values_differ() {
        let [old, new] = ["2m", "8m"].map(|size| format!("{} size={size}", "x".repeat(100)));
        let differences = vec![Difference { field: "volumes".into(), old, new }];
        let change = Change {
            action: Action::Change,
            kind: ObjectKind::Service,
            name: "a".into(),
            differences,
        };
        let output =
            table(&[change], false).render(&ListFormat::default()).expect("render the table");
        assert!(output.contains("size=2m") && output.contains("size=8m"), "{output}");
    }

    #[test]
    fn a_table_truncates_long_values_by_default() {
        let long = "x".repeat(100);
        let difference = Difference { field: "command".into(), old: "a".into(), new: long.clone() };
        let change = Change {
            action: Action::Change,
            kind: ObjectKind::Service,
            name: "shop_web".into(),
            differences: vec![difference],
        };
        let output = |no_trunc| {
            let table = table(std::slice::from_ref(&change), no_trunc);
            table.render(&ListFormat::default()).expect("render the table")
        };
        assert!(output(false).contains("xxx…\n"), "{}", output(false));
        assert!(output(true).contains(&long));
        assert!(line(&change).is_ok_and(|line| line.contains(&long)));
    }
}
