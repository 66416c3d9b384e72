//! Renders the lists to fit the terminal.

use ratatui_core::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier, Style},
};

use super::{
    list::{List, Severity},
    view::View,
};

const KEYS: &str = " Tab next list  \u{2191}\u{2193} move  s sort  q quit";
/// The minimum terminal height for all lists. Below it, only the focused list is shown.
const FULL_LAYOUT_LINES: u16 = 10;

/// The contents of the screen.
#[derive(Debug)]
pub(super) struct Screen<'a> {
    /// A short cluster summary, and whether the cluster is healthy.
    pub(super) summary: (&'a str, bool),
    pub(super) lists: &'a [List; 3],
    pub(super) view: &'a View,
    pub(super) is_coloured: bool,
}

impl Screen<'_> {
    /// Redraws the screen.
    pub(super) fn draw(&self, buffer: &mut Buffer) {
        let area = buffer.area;
        if area.height == 0 || area.width == 0 {
            return;
        }
        let (text, is_healthy) = self.summary;
        let severity = if is_healthy { Severity::Plain } else { Severity::Bad };
        buffer.set_string(area.x, area.y, " Bramble  ", Modifier::BOLD);
        buffer.set_string(area.x + 10.min(area.width - 1), area.y, text, self.style(severity));
        let has_keys = area.height >= FULL_LAYOUT_LINES;
        let desired = self.lists.each_ref().map(|list| list.rows.len() + 1);
        let heights = match has_keys {
            // Reserve three lines: the summary, a blank line and the key bindings.
            true => divide_lines(usize::from(area.height) - 3, desired),
            false => {
                let mut heights = [0; 3];
                heights[self.view.focus] = usize::from(area.height) - 1;
                heights
            }
        };
        // Separate the lists with blank lines if there is space.
        let used = heights.iter().sum::<usize>() + 3;
        let gap = u16::from(has_keys && used + 2 <= usize::from(area.height));
        let mut top = area.y + if has_keys { 2 } else { 1 };
        for (index, height) in heights.into_iter().enumerate() {
            let height = u16::try_from(height).unwrap_or(u16::MAX);
            self.draw_list(index, Rect { y: top, height, ..area }, buffer);
            top += height + gap;
        }
        if has_keys {
            let keys = Rect { y: area.bottom() - 1, height: 1, ..area };
            buffer.set_string(keys.x, keys.y, KEYS, self.style(Severity::Quiet));
        }
    }

    fn draw_list(&self, index: usize, area: Rect, buffer: &mut Buffer) {
        let list = &self.lists[index];
        let has_focus = index == self.view.focus;
        let Some(capacity) = usize::from(area.height).checked_sub(1) else { return };
        let columns = list.fit(usize::from(area.width).saturating_sub(2));
        let sort_column = self.view.sort_columns[index];
        let titles = columns.iter().map(|(column, width)| {
            let title = if *column == 0 { &list.title } else { list.columns[*column].title };
            let mark = if sort_column == *column && sort_column > 0 { "\u{2193}" } else { "" };
            (format!("{title}{mark}"), *width, Style::new())
        });
        let head = if has_focus { Modifier::REVERSED | Modifier::BOLD } else { Modifier::BOLD };
        draw_row(titles, Rect { height: 1, ..area }, head.into(), buffer);
        let selected = self.view.selected(index, list);
        let first = scroll_offset(selected.unwrap_or(0), list.rows.len(), capacity);
        let visible = list.rows.iter().enumerate().skip(first).take(capacity);
        for (line, (number, row)) in (area.y + 1..).zip(visible) {
            let cells = columns.iter().map(|(column, width)| {
                let cell = &row.cells[*column];
                (cell.text.clone(), *width, self.style(cell.severity))
            });
            let is_selected = selected == Some(number);
            let row_style = match (is_selected, has_focus) {
                (true, true) => Modifier::REVERSED.into(),
                (true, false) => Modifier::BOLD.into(),
                _ => Style::new(),
            };
            draw_row(cells, Rect { y: line, height: 1, ..area }, row_style, buffer);
        }
    }

    /// Uses bold for emphasis when colours are disabled.
    fn style(&self, severity: Severity) -> Style {
        let colour = |colour| if self.is_coloured { Style::new().fg(colour) } else { Style::new() };
        match severity {
            Severity::Plain => Style::new(),
            Severity::Quiet => Modifier::DIM.into(),
            Severity::Warning => colour(Color::Yellow),
            Severity::Bad => colour(Color::Red).add_modifier(Modifier::BOLD),
        }
    }
}

fn draw_row(
    cells: impl Iterator<Item = (String, usize, Style)>,
    line: Rect,
    row_style: Style,
    buffer: &mut Buffer,
) {
    let mut left = line.x + 1;
    for (text, width, style) in cells {
        if left >= line.right() {
            break;
        }
        let is_truncated = text.chars().count() > width;
        let (end, _) = buffer.set_stringn(left, line.y, text, width, style);
        if is_truncated && end > left {
            buffer.set_string(end - 1, line.y, "\u{2026}", style);
        }
        left = left.saturating_add(u16::try_from(width + 2).unwrap_or(u16::MAX));
    }
    buffer.set_style(line, row_style);
}

/// Divides the lines fairly among the lists, up to the height that each needs.
fn divide_lines(lines: usize, desired: [usize; 3]) -> [usize; 3] {
    let mut heights = [0; 3];
    for _ in 0..lines {
        let short = (0..3).filter(|index| heights[*index] < desired[*index]);
        let Some(next) = short.min_by_key(|index| heights[*index]) else { break };
        heights[next] += 1;
    }
    heights
}

/// Scrolls to centre the selected row.
fn scroll_offset(selected: usize, rows: usize, capacity: usize) -> usize {
    selected.saturating_sub(capacity / 2).min(rows.saturating_sub(capacity))
}
