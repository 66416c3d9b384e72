//! How a noun declares its routes: which path means what, who answers it, and what it does to the
//! cluster or the board.

use std::sync::Arc;

use axum::routing::MethodRouter;
use bramble_control::Control;

/// What a client does by using a route, and so what it must have the right to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    /// It looks.
    Read,
    /// It changes something, or runs something.
    Change,
}

/// Who answers a route, whichever board was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answerer {
    /// The board that was asked: it is about this board.
    ThisBoard,
    /// The board that `?node=` names, or else the one that was asked.
    NamedBoard,
    /// The board that has the container which the path names, or that `?node=` names.
    Container,
    /// The board that has the exec which the path names.
    Exec,
    /// The leader: it is about what all boards share.
    Leader,
    /// The leader; this board if it is in no cluster, and can tell as well.
    LeaderIfAny,
}

/// One route.
#[derive(Debug)]
pub struct Route {
    /// Its path, as axum writes it.
    pub(crate) path: &'static str,
    /// Who answers.
    pub(crate) answerer: Answerer,
    /// What it takes to use it.
    pub(crate) right: Right,
    /// What answers, by method.
    pub(crate) methods: MethodRouter<Arc<Control>>,
}

/// The routes of a noun.
#[derive(Debug)]
pub struct Routes {
    answerer: Answerer,
    routes: Vec<Route>,
}

impl Routes {
    /// Routes that are answered by `answerer`.
    pub fn answered_by(answerer: Answerer) -> Self {
        Self { answerer, routes: Vec::new() }
    }

    /// The routes from here on are answered by `answerer`.
    pub fn and_by(self, answerer: Answerer) -> Self {
        Self { answerer, ..self }
    }

    /// A route that changes nothing.
    pub fn read(self, path: &'static str, methods: MethodRouter<Arc<Control>>) -> Self {
        self.route(path, Right::Read, methods)
    }

    /// A route that changes something, or that read-only credentials must not use.
    pub fn change(self, path: &'static str, methods: MethodRouter<Arc<Control>>) -> Self {
        self.route(path, Right::Change, methods)
    }

    fn route(
        mut self,
        path: &'static str,
        right: Right,
        methods: MethodRouter<Arc<Control>>,
    ) -> Self {
        self.routes.push(Route { path, answerer: self.answerer, right, methods });
        self
    }
}

impl IntoIterator for Routes {
    type Item = Route;
    type IntoIter = std::vec::IntoIter<Route>;

    fn into_iter(self) -> Self::IntoIter {
        self.routes.into_iter()
    }
}
