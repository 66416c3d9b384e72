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
    pub(super) expendable: u8,
    /// Whether the column is sortable.
    pub(super) has_order: bool,
}

/// The severity of a cell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tone {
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
    pub(super) tone: Tone,
    /// The sort key, in descending order.
    pub(super) weight: f64,
}

impl Cell {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    pub(super) fn weighing(self, weight: f64) -> Self {
        Self { weight, ..self }
    }

    pub(super) fn toned(self, tone: Tone) -> Self {
        Self { tone, ..self }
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
        order: usize,
    ) -> Self {
        rows.sort_by_cached_key(|row| natural(&row.cells[0].text));
        if order > 0 {
            rows.sort_by(|one, other| {
                other.cells[order].weight.total_cmp(&one.cells[order].weight)
            });
        }
        Self { title: title.into(), columns, rows }
    }

    /// The next sortable column after `order`.
    pub(super) fn next_order(&self, order: usize) -> usize {
        let later = (order + 1..self.columns.len()).find(|column| self.columns[*column].has_order);
        later.unwrap_or(0)
    }

    /// The indexes and widths of the columns that fit.
    pub(super) fn fit(&self, width: usize) -> Vec<(usize, usize)> {
        let wanted = |column: usize| {
            let cells = self.rows.iter().map(|row| row.cells[column].text.chars().count());
            let title = if column == 0 { &self.title } else { self.columns[column].title };
            // Reserve space for the sort arrow.
            cells.max().unwrap_or(0).max(title.chars().count() + 1)
        };
        let last = self.columns.len() - 1;
        let mut kept: Vec<_> = (0..=last).map(|column| (column, wanted(column))).collect();
        let needed = |kept: &[(usize, usize)]| -> usize {
            let least = |(column, wanted): &(usize, usize)| match *column == last {
                true => LAST_WIDTH_MIN.min(*wanted),
                false => *wanted,
            };
            kept.iter().map(least).sum::<usize>() + GAP * (kept.len() - 1)
        };
        while needed(&kept) > width && kept.len() > 1 {
            let place = |it: &usize| self.columns[kept[*it].0].expendable;
            let first = (0..kept.len()).max_by_key(place).unwrap_or(last);
            kept.remove(first);
        }
        // The last column takes the remaining width.
        let before: usize = kept.iter().rev().skip(1).map(|(_, wanted)| wanted + GAP).sum();
        if let Some((_, wanted)) = kept.last_mut() {
            *wanted = width.saturating_sub(before);
        }
        kept
    }
}

/// A natural sort key, so that `pi-10` comes after `pi-2`.
fn natural(name: &str) -> (String, u64, String) {
    let start = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    (start.to_owned(), name[start.len()..].parse().unwrap_or(0), name.to_owned())
}
