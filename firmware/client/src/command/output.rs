//! Output formats: Docker-style tables, JSON and simple templates.

use std::io::{self, Write};

use anyhow::{Result, bail};
use bramble_api_types::partial::describe_unanswered;
use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::api::{Client, Query};

/// The minimum column width, as in Docker's tables.
const COLUMN_MIN: usize = 10;
/// The number of spaces between columns.
const GAP: usize = 3;

/// How a list is printed.
#[derive(Debug, Clone, Default, Args)]
pub struct ListFormat {
    /// Output format: `table`, `json` or a template such as '{{.Name}}: {{.ID}}'
    #[arg(long, value_name = "FORMAT")]
    pub(super) format: Option<String>,
    /// Print only IDs
    #[arg(short, long)]
    pub(super) quiet: bool,
    /// Do not truncate output
    #[arg(long)]
    pub(super) no_trunc: bool,
}

/// How an object is printed.
#[derive(Debug, Clone, Default, Args)]
pub struct InspectFormat {
    /// Output format: `json` or a template such as '{{.Spec.Name}}', '{{json .Spec}}'
    #[arg(short, long, value_name = "FORMAT")]
    pub(super) format: Option<String>,
}

impl InspectFormat {
    /// Prints an object as JSON or through the template. Without `--format`, calls `describe`.
    pub(super) fn print(
        &self,
        object: &impl Serialize,
        describe: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        match self.format.as_deref() {
            None => describe(),
            Some("json") => print(&(serde_json::to_string(object)? + "\n")),
            Some(template) => print(&(fill(template, &serde_json::to_value(object)?)? + "\n")),
        }
    }

    /// Fetches objects and prints them with all their fields, including unknown ones.
    pub(super) async fn inspect(
        &self,
        client: &Client,
        paths: impl IntoIterator<Item = String>,
        query: &Query,
    ) -> Result<()> {
        let mut objects = Vec::new();
        for path in paths {
            objects.push(client.get(&path, query).await?);
        }
        print_objects(&objects, self)
    }
}

/// Prints warnings on standard error.
pub(super) fn warn(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
}

/// Warns that a list lacks the parts of the nodes with these host names, if there are any.
pub(super) fn warn_of_unanswered(hostnames: &[String]) {
    if let Some(clause) = describe_unanswered(hostnames) {
        warn(&[format!("the list may be incomplete: {clause}")]);
    }
}

/// A table. Fields without a heading appear only in JSON and templates.
#[derive(Debug)]
pub(super) struct Table {
    headings: &'static [(&'static str, &'static str)],
    rows: Vec<Map<String, Value>>,
}

impl Table {
    /// Creates an empty table. `headings` pairs each column's title with its field name.
    pub(super) fn new(headings: &'static [(&'static str, &'static str)]) -> Self {
        Self { headings, rows: Vec::new() }
    }

    /// Adds a row.
    pub(super) fn row<'a>(&mut self, fields: impl IntoIterator<Item = (&'a str, String)>) {
        let fields = fields.into_iter();
        self.rows.push(fields.map(|(name, value)| (name.to_owned(), value.into())).collect());
    }

    /// Prints the table in the requested format.
    pub(super) fn print(&self, format: &ListFormat) -> Result<()> {
        print(&self.render(format)?)
    }

    pub(super) fn render(&self, format: &ListFormat) -> Result<String> {
        if format.quiet {
            return Ok(self.lines(|row| field(row, "ID")));
        }
        match format.format.as_deref() {
            None | Some("table") => Ok(self.render_table()),
            Some("json") => Ok(self.lines(|row| Value::Object(row.clone()).to_string())),
            Some(template) => {
                if let Some(columns) = template.strip_prefix("table ") {
                    return self.render_columns(columns);
                }
                let lines: Result<Vec<_>> = self
                    .rows
                    .iter()
                    .map(|row| fill(template, &Value::Object(row.clone())))
                    .collect();
                Ok(lines?.into_iter().map(|line| line + "\n").collect())
            }
        }
    }

    fn lines(&self, line: impl Fn(&Map<String, Value>) -> String) -> String {
        self.rows.iter().map(|row| line(row) + "\n").collect()
    }

    fn render_table(&self) -> String {
        let cells = |row: &Map<String, Value>| -> Vec<String> {
            self.headings.iter().map(|(_, name)| field(row, name)).collect()
        };
        let titles = self.headings.iter().map(|(title, _)| (*title).to_owned()).collect();
        let lines: Vec<Vec<String>> =
            std::iter::once(titles).chain(self.rows.iter().map(cells)).collect();
        align(&lines)
    }

    /// Renders `table TEMPLATE`: a heading, and aligned columns where the template has tabs.
    fn render_columns(&self, template: &str) -> Result<String> {
        let template = template.trim_start().replace("\\t", "\t");
        // The fields come from the template, so that an empty list has a heading too.
        let words = template.split(|character: char| !character.is_alphanumeric());
        let titles: Map<String, Value> =
            words.map(|name| (name.to_owned(), self.title(name).into())).collect();
        let mut lines = Vec::new();
        for row in std::iter::once(&titles).chain(&self.rows) {
            let row = Value::Object(row.clone());
            let cells = template.split('\t').map(|column| fill(column, &row));
            lines.push(cells.collect::<Result<Vec<_>>>()?);
        }
        Ok(align(&lines))
    }

    fn title(&self, field: &str) -> String {
        let heading = self.headings.iter().find(|(_, name)| *name == field);
        heading.map_or_else(|| field.to_uppercase(), |(title, _)| (*title).to_owned())
    }
}

/// Pads cells to the width of their column. All lines have the same number of cells.
fn align(lines: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let widest = lines.iter().map(|cells| cells[column].chars().count()).max();
        COLUMN_MIN.max(widest.unwrap_or(0) + GAP)
    };
    let widths: Vec<usize> = (0..lines.first().map_or(0, Vec::len)).map(width).collect();
    let mut text = String::new();
    for cells in lines {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(&widths) {
            line.push_str(&format!("{cell:<width$}"));
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

fn field(row: &Map<String, Value>, name: &str) -> String {
    row.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Prints objects as a JSON array, or each through a template.
pub(super) fn print_objects(objects: &[Value], format: &InspectFormat) -> Result<()> {
    match format.format.as_deref() {
        None => print(&(pretty(&Value::Array(objects.to_vec()))? + "\n")),
        Some("json") => print(&(serde_json::to_string(objects)? + "\n")),
        Some(template) => {
            for object in objects {
                print(&(fill(template, object)? + "\n"))?;
            }
            Ok(())
        }
    }
}

/// Formats JSON with Docker's indentation of four spaces.
pub(super) fn pretty(value: &Value) -> Result<String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut serializer)?;
    Ok(String::from_utf8(bytes)?)
}

/// Expands `{{.Path.To.Field}}` and `{{json .Path}}`. Other Go template syntax is an error.
pub(super) fn fill(template: &str, object: &Value) -> Result<String> {
    let template = template.replace("\\t", "\t").replace("\\n", "\n");
    let mut text = String::new();
    let mut rest = template.as_str();
    while let Some(start) = rest.find("{{") {
        text.push_str(&rest[..start]);
        let Some(length) = rest[start..].find("}}") else {
            bail!("invalid format: `{{{{` without `}}}}`");
        };
        text.push_str(&evaluate(rest[start + 2..start + length].trim(), object)?);
        rest = &rest[start + length + 2..];
    }
    text.push_str(rest);
    Ok(text)
}

fn evaluate(expression: &str, object: &Value) -> Result<String> {
    let (is_json, path) = match expression.strip_prefix("json ") {
        Some(path) => (true, path.trim()),
        None => (false, expression),
    };
    let Some(path) = path.strip_prefix('.') else {
        bail!(
            "invalid format `{{{{{expression}}}}}`: expected {{{{.Field}}}} or {{{{json .Field}}}}"
        );
    };
    let mut value = object;
    for name in path.split('.').filter(|name| !name.is_empty()) {
        let Some(next) = value.get(name) else {
            let names: Vec<_> = value
                .as_object()
                .map(|fields| fields.keys().map(String::as_str).collect())
                .unwrap_or_default();
            bail!("unknown field `{name}`: expected one of {}", names.join(", "));
        };
        value = next;
    }
    Ok(match value {
        _ if is_json => value.to_string(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    })
}

/// Prints text, ignoring a broken pipe (`| head`).
///
/// # Errors
/// If the write fails for another reason.
pub fn print(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn table() -> Table {
        let mut table = Table::new(&[("ID", "ID"), ("NAME", "Name"), ("PORTS", "Ports")]);
        table.row([
            ("ID", "abc".into()),
            ("Name", "a-rather-long-name".into()),
            ("Ports", String::new()),
            ("Mode", "global".into()),
        ]);
        table
    }

    #[test]
    fn columns_are_as_wide_as_dockers() -> Result<()> {
        let format = ListFormat::default();
        assert_eq!(
            table().render(&format)?,
            "ID        NAME                 PORTS\nabc       a-rather-long-name\n"
        );
        let quiet = ListFormat { quiet: true, ..ListFormat::default() };
        assert_eq!(table().render(&quiet)?, "abc\n");
        Ok(())
    }

    #[test]
    fn json_and_templates_see_every_field() -> Result<()> {
        let with = |text: &str| ListFormat { format: Some(text.into()), ..ListFormat::default() };
        assert_eq!(
            table().render(&with("{{.Name}}:\\t{{ .Mode }}"))?,
            "a-rather-long-name:\tglobal\n"
        );
        assert_eq!(
            table().render(&with("json"))?,
            "{\"ID\":\"abc\",\"Mode\":\"global\",\"Name\":\"a-rather-long-name\",\"Ports\":\"\"}\n"
        );
        assert!(table().render(&with("{{.Nmae}}")).is_err());
        assert!(table().render(&with("{{range .}}{{end}}")).is_err());
        Ok(())
    }

    #[test]
    fn templates_access_nested_fields() -> Result<()> {
        let object = json!({"Spec": {"Name": "web", "Labels": {"a": 1}}});
        assert_eq!(fill("{{.Spec.Name}} {{json .Spec.Labels}}", &object)?, "web {\"a\":1}");
        assert!(fill("{{.Spec", &object).is_err());
        Ok(())
    }

    #[test]
    fn a_table_template_has_a_heading_and_aligned_columns() -> Result<()> {
        let format = Some("table {{.ID}}\\t{{.Mode}}".to_owned());
        let format = ListFormat { format, ..ListFormat::default() };
        assert_eq!(table().render(&format)?, "ID        MODE\nabc       global\n");
        assert_eq!(Table::new(&[]).render(&format)?, "ID        MODE\n");
        Ok(())
    }
}
