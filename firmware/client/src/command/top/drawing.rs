//! Renders the lists to fit the terminal.

use ratatui_core::{
    buffer::Buffer,
    layout::Rect,
    style::{Color, Modifier, Style},
};

use super::{
    list::{List, Tone},
    view::View,
};

const KEYS: &str = " Tab next list  \u{2191}\u{2193} move  s sort  q quit";
/// The minimum terminal height for all lists. Below it, only the focused list is shown.
const LINES_FOR_ALL: u16 = 10;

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
        let (text, is_well) = self.summary;
        let tone = if is_well { Tone::Plain } else { Tone::Bad };
        buffer.set_string(area.x, area.y, " Bramble  ", Modifier::BOLD);
        buffer.set_string(area.x + 10.min(area.width - 1), area.y, text, self.style(tone));
        let has_keys = area.height >= LINES_FOR_ALL;
        let wanted = self.lists.each_ref().map(|list| list.rows.len() + 1);
        let heights = match has_keys {
            // Reserve three lines: the summary, a blank line and the key bindings.
            true => share(usize::from(area.height) - 3, wanted),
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
        for (which, height) in heights.into_iter().enumerate() {
            let height = u16::try_from(height).unwrap_or(u16::MAX);
            self.draw_list(which, Rect { y: top, height, ..area }, buffer);
            top += height + gap;
        }
        if has_keys {
            let keys = Rect { y: area.bottom() - 1, height: 1, ..area };
            buffer.set_string(keys.x, keys.y, KEYS, self.style(Tone::Quiet));
        }
    }

    fn draw_list(&self, which: usize, area: Rect, buffer: &mut Buffer) {
        let list = &self.lists[which];
        let has_focus = which == self.view.focus;
        let Some(room) = usize::from(area.height).checked_sub(1) else { return };
        let columns = list.fit(usize::from(area.width).saturating_sub(2));
        let order = self.view.orders[which];
        let titles = columns.iter().map(|(column, width)| {
            let title = if *column == 0 { &list.title } else { list.columns[*column].title };
            let mark = if order == *column && order > 0 { "\u{2193}" } else { "" };
            (format!("{title}{mark}"), *width, Style::new())
        });
        let head = if has_focus { Modifier::REVERSED | Modifier::BOLD } else { Modifier::BOLD };
        draw_row(titles, Rect { height: 1, ..area }, head.into(), buffer);
        let marked = self.view.marked(which, list);
        let first = first_shown(marked.unwrap_or(0), list.rows.len(), room);
        let shown = list.rows.iter().enumerate().skip(first).take(room);
        for (line, (number, row)) in (area.y + 1..).zip(shown) {
            let cells = columns.iter().map(|(column, width)| {
                let cell = &row.cells[*column];
                (cell.text.clone(), *width, self.style(cell.tone))
            });
            let is_marked = marked == Some(number);
            let whole = match (is_marked, has_focus) {
                (true, true) => Modifier::REVERSED.into(),
                (true, false) => Modifier::BOLD.into(),
                _ => Style::new(),
            };
            draw_row(cells, Rect { y: line, height: 1, ..area }, whole, buffer);
        }
    }

    /// Uses bold for emphasis when colours are disabled.
    fn style(&self, tone: Tone) -> Style {
        let colour = |colour| if self.is_coloured { Style::new().fg(colour) } else { Style::new() };
        match tone {
            Tone::Plain => Style::new(),
            Tone::Quiet => Modifier::DIM.into(),
            Tone::Warning => colour(Color::Yellow),
            Tone::Bad => colour(Color::Red).add_modifier(Modifier::BOLD),
        }
    }
}

fn draw_row(
    cells: impl Iterator<Item = (String, usize, Style)>,
    line: Rect,
    whole: Style,
    buffer: &mut Buffer,
) {
    let mut left = line.x + 1;
    for (text, width, style) in cells {
        if left >= line.right() {
            break;
        }
        let is_cut = text.chars().count() > width;
        let (end, _) = buffer.set_stringn(left, line.y, text, width, style);
        if is_cut && end > left {
            buffer.set_string(end - 1, line.y, "\u{2026}", style);
        }
        left = left.saturating_add(u16::try_from(width + 2).unwrap_or(u16::MAX));
    }
    buffer.set_style(line, whole);
}

/// Divides the lines fairly among the lists, up to the height that each needs.
fn share(lines: usize, wanted: [usize; 3]) -> [usize; 3] {
    let mut heights = [0; 3];
    for _ in 0..lines {
        let short = (0..3).filter(|which| heights[*which] < wanted[*which]);
        let Some(next) = short.min_by_key(|which| heights[*which]) else { break };
        heights[next] += 1;
    }
    heights
}

/// Scrolls to centre the selected row.
fn first_shown(marked: usize, rows: usize, room: usize) -> usize {
    marked.saturating_sub(room / 2).min(rows.saturating_sub(room))
}
