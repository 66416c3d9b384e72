//! How a resource declares its routes: the path, the node that serves it, and the required permission.

use std::sync::Arc;

use axum::routing::MethodRouter;
use bramble_control::Control;

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    /// Read-only credentials may use it.
    Read,
    /// It changes or runs something, or returns sensitive data.
    Change,
}

/// The node that serves a route, whichever node received the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The receiving node.
    Local,
    /// The node that `?node=` names, or else the receiving node.
    NamedNode,
    /// The node that has the container in the path, or that `?node=` names.
    Container,
    /// The node that has the exec in the path.
    Exec,
    /// The leader.
    Leader,
    /// The leader, or the receiving node if it is standalone.
    LeaderIfAny,
    /// The leader, or the receiving node if it reaches none, even if it is a worker.
    LeaderIfReachable,
}

/// One route.
#[derive(Debug)]
pub(crate) struct Route {
    /// Its path, in axum's syntax.
    pub(crate) path: &'static str,
    /// The node that serves it.
    pub(crate) target: Target,
    /// The permission that it requires.
    pub(crate) permission: Permission,
    /// Its handlers, by method.
    pub(crate) methods: MethodRouter<Arc<Control>>,
}

/// The routes of a resource.
#[derive(Debug)]
pub struct Routes {
    target: Target,
    pub(crate) routes: Vec<Route>,
}

impl Routes {
    /// Starts a list of routes that `target` serves.
    pub fn on(target: Target) -> Self {
        Self { target, routes: Vec::new() }
    }

    /// Changes the target for the routes that follow.
    pub fn and_on(self, target: Target) -> Self {
        Self { target, ..self }
    }

    /// A route that changes nothing.
    pub fn read(self, path: &'static str, methods: MethodRouter<Arc<Control>>) -> Self {
        self.route(path, Permission::Read, methods)
    }

    /// A route that changes something, or that read-only credentials must not use.
    pub fn change(self, path: &'static str, methods: MethodRouter<Arc<Control>>) -> Self {
        self.route(path, Permission::Change, methods)
    }

    fn route(
        mut self,
        path: &'static str,
        permission: Permission,
        methods: MethodRouter<Arc<Control>>,
    ) -> Self {
        self.routes.push(Route { path, target: self.target, permission, methods });
        self
    }
}
