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
    pub(super) orders: [usize; 3],
    marks: [Mark; 3],
    /// Whether the task list follows the selected service rather than the node.
    is_about_service: bool,
}

/// A selection that follows its row as others are added and removed; `at` is its last index.
#[derive(Debug, Clone, Default)]
struct Mark {
    id: String,
    at: usize,
}

impl View {
    /// Builds the visible lists.
    pub(super) fn lists(&self, cluster: &Cluster, now: u64) -> [List; 3] {
        let nodes = nodes(cluster, now, self.orders[NODES]);
        let services = services(cluster, self.orders[SERVICES]);
        let marked = |which: usize, list: &List| {
            self.marked(which, list).map(|row| list.rows[row].id.clone())
        };
        let subject = match self.is_about_service {
            false => marked(NODES, &nodes).map(Subject::Node),
            true => marked(SERVICES, &services).map(Subject::Service),
        };
        let tasks = tasks(cluster, subject.as_ref(), now, self.orders[TASKS]);
        [nodes, services, tasks]
    }

    /// The selected row of a list; `None` if the list is empty.
    pub(super) fn marked(&self, which: usize, list: &List) -> Option<usize> {
        let mark = &self.marks[which];
        let known = list.rows.iter().position(|row| row.id == mark.id);
        known.or_else(|| Some(mark.at.min(list.rows.len().checked_sub(1)?)))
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
            KeyCode::Tab | KeyCode::Right | KeyCode::Char('l') => self.look_at(self.focus + 1),
            KeyCode::BackTab | KeyCode::Left | KeyCode::Char('h') => self.look_at(self.focus + 2),
            KeyCode::Char('s') => {
                let order = &mut self.orders[self.focus];
                *order = lists[self.focus].next_order(*order);
            }
            KeyCode::Up | KeyCode::Char('k') => self.go(lists, |at| at.saturating_sub(1)),
            KeyCode::Down | KeyCode::Char('j') => self.go(lists, |at| at + 1),
            KeyCode::PageUp => self.go(lists, |at| at.saturating_sub(PAGE)),
            KeyCode::PageDown => self.go(lists, |at| at + PAGE),
            KeyCode::Home | KeyCode::Char('g') => self.go(lists, |_| 0),
            KeyCode::End | KeyCode::Char('G') => self.go(lists, |_| usize::MAX),
            _ => {}
        }
        true
    }

    fn look_at(&mut self, which: usize) {
        self.focus = which % 3;
        if self.focus != TASKS {
            self.is_about_service = self.focus == SERVICES;
        }
    }

    fn go(&mut self, lists: &[List; 3], to: impl Fn(usize) -> usize) {
        let list = &lists[self.focus];
        let Some(marked) = self.marked(self.focus, list) else { return };
        let at = to(marked).min(list.rows.len() - 1);
        self.marks[self.focus] = Mark { id: list.rows[at].id.clone(), at };
    }
}
