//! Focus, selection and sort order, and the keys that change them.

use ratatui_crossterm::crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use super::{
    cluster::Cluster,
    list::List,
    lists::{Subject, nodes, services, tasks},
};

/// Rows moved by Page Up and Page Down.
const PAGE: usize = 10;

/// The indexes of the lists, in display order.
pub(super) const NODES: usize = 0;
pub(super) const SERVICES: usize = 1;
pub(super) const TASKS: usize = 2;

/// The navigation state.
#[derive(Debug, Clone, Default)]
pub(super) struct View {
    /// The list that has keyboard focus.
    pub(super) focus: usize,
    /// The sort column of each list.
    pub(super) sort_columns: [usize; 3],
    selections: [Selection; 3],
    /// Whether the task list follows the selected service rather than the node.
    follows_service: bool,
}

/// A selection that follows its row as others are added and removed; `at` is its last index.
#[derive(Debug, Clone, Default)]
struct Selection {
    id: String,
    at: usize,
}

impl View {
    /// Builds the visible lists.
    pub(super) fn lists(&self, cluster: &Cluster, now: u64) -> [List; 3] {
        let nodes = nodes(cluster, now, self.sort_columns[NODES]);
        let services = services(cluster, self.sort_columns[SERVICES]);
        let selected = |index: usize, list: &List| {
            self.selected(index, list).map(|row| list.rows[row].id.clone())
        };
        let subject = match self.follows_service {
            false => selected(NODES, &nodes).map(Subject::Node),
            true => selected(SERVICES, &services).map(Subject::Service),
        };
        let tasks = tasks(cluster, subject.as_ref(), now, self.sort_columns[TASKS]);
        [nodes, services, tasks]
    }

    /// The selected row of a list; `None` if the list is empty.
    pub(super) fn selected(&self, index: usize, list: &List) -> Option<usize> {
        let selection = &self.selections[index];
        let known = list.rows.iter().position(|row| row.id == selection.id);
        known.or_else(|| Some(selection.at.min(list.rows.len().checked_sub(1)?)))
    }

    /// Handles a key. Returns `false` to quit.
    pub(super) fn press(&mut self, key: KeyEvent, lists: &[List; 3]) -> bool {
        if key.kind == KeyEventKind::Release {
            return true;
        }
        let is_interrupt = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c' | 'd') if is_interrupt => return false,
            KeyCode::Char('q') | KeyCode::Esc => return false,
            KeyCode::Tab | KeyCode::Right | KeyCode::Char('l') => self.set_focus(self.focus + 1),
            KeyCode::BackTab | KeyCode::Left | KeyCode::Char('h') => self.set_focus(self.focus + 2),
            KeyCode::Char('s') => {
                let sort_column = &mut self.sort_columns[self.focus];
                *sort_column = lists[self.focus].next_sort_column(*sort_column);
            }
            KeyCode::Up | KeyCode::Char('k') => {
                self.move_selection(lists, |at| at.saturating_sub(1))
            }
            KeyCode::Down | KeyCode::Char('j') => self.move_selection(lists, |at| at + 1),
            KeyCode::PageUp => self.move_selection(lists, |at| at.saturating_sub(PAGE)),
            KeyCode::PageDown => self.move_selection(lists, |at| at + PAGE),
            KeyCode::Home | KeyCode::Char('g') => self.move_selection(lists, |_| 0),
            KeyCode::End | KeyCode::Char('G') => self.move_selection(lists, |_| usize::MAX),
            _ => {}
        }
        true
    }

    fn set_focus(&mut self, index: usize) {
        self.focus = index % 3;
        if self.focus != TASKS {
            self.follows_service = self.focus == SERVICES;
        }
    }

    fn move_selection(&mut self, lists: &[List; 3], to: impl Fn(usize) -> usize) {
        let list = &lists[self.focus];
        let Some(selected) = self.selected(self.focus, list) else { return };
        let at = to(selected).min(list.rows.len() - 1);
        self.selections[self.focus] = Selection { id: list.rows[at].id.clone(), at };
    }
}
