//! A table's columns, rows and layout.

/// The number of spaces between columns.
const GAP: usize = 2;
/// Minimum width of the last column before others are dropped.
const LAST_WIDTH_MIN: usize = 12;

/// A column.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    /// The heading.
    pub(super) title: &'static str,
    /// On narrow terminals the highest value is dropped first; 0 is never dropped.
    pub(super) drop_priority: u8,
    /// Whether the column is sortable.
    pub(super) is_sortable: bool,
}

/// The severity of a cell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Severity {
    #[default]
    Plain,
    /// De-emphasized.
    Quiet,
    /// Needs attention.
    Warning,
    /// Failed or unavailable.
    Bad,
}

/// A table cell.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) severity: Severity,
    /// The sort key, in descending order.
    pub(super) sort_key: f64,
}

impl Cell {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    pub(super) fn with_sort_key(self, sort_key: f64) -> Self {
        Self { sort_key, ..self }
    }

    pub(super) fn with_severity(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }
}

/// A row.
#[derive(Debug, Clone)]
pub(super) struct Row {
    /// The object's ID.
    pub(super) id: String,
    pub(super) cells: Vec<Cell>,
}

/// A list.
#[derive(Debug, Clone)]
pub(super) struct List {
    /// The first column's heading.
    pub(super) title: String,
    pub(super) columns: &'static [Column],
    pub(super) rows: Vec<Row>,
}

impl List {
    /// Creates a list sorted by name, or by a column's sort key.
    pub(super) fn new(
        title: impl Into<String>,
        columns: &'static [Column],
        mut rows: Vec<Row>,
        sort_column: usize,
    ) -> Self {
        rows.sort_by_cached_key(|row| natural(&row.cells[0].text));
        if sort_column > 0 {
            rows.sort_by(|one, other| {
                other.cells[sort_column].sort_key.total_cmp(&one.cells[sort_column].sort_key)
            });
        }
        Self { title: title.into(), columns, rows }
    }

    /// The next sortable column after `sort_column`.
    pub(super) fn next_sort_column(&self, sort_column: usize) -> usize {
        let later =
            (sort_column + 1..self.columns.len()).find(|column| self.columns[*column].is_sortable);
        later.unwrap_or(0)
    }

    /// The indexes and widths of the columns that fit.
    pub(super) fn fit(&self, width: usize) -> Vec<(usize, usize)> {
        let desired = |column: usize| {
            let cells = self.rows.iter().map(|row| row.cells[column].text.chars().count());
            let title = if column == 0 { &self.title } else { self.columns[column].title };
            // Reserve space for the sort arrow.
            cells.max().unwrap_or(0).max(title.chars().count() + 1)
        };
        let last = self.columns.len() - 1;
        let mut visible: Vec<_> = (0..=last).map(|column| (column, desired(column))).collect();
        let needed = |visible: &[(usize, usize)]| -> usize {
            let min_width = |(column, desired): &(usize, usize)| match *column == last {
                true => LAST_WIDTH_MIN.min(*desired),
                false => *desired,
            };
            visible.iter().map(min_width).sum::<usize>() + GAP * (visible.len() - 1)
        };
        while needed(&visible) > width && visible.len() > 1 {
            let priority = |it: &usize| self.columns[visible[*it].0].drop_priority;
            let first = (0..visible.len()).max_by_key(priority).unwrap_or(last);
            visible.remove(first);
        }
        // The last column takes the remaining width.
        let before: usize = visible.iter().rev().skip(1).map(|(_, desired)| desired + GAP).sum();
        if let Some((_, desired)) = visible.last_mut() {
            *desired = width.saturating_sub(before);
        }
        visible
    }
}

/// A natural sort key, so that `pi-10` comes after `pi-2`.
fn natural(name: &str) -> (String, u64, String) {
    let start = name.trim_end_matches(|character: char| character.is_ascii_digit());
    (start.to_owned(), name[start.len()..].parse().unwrap_or(0), name.to_owned())
}
