//! The problem of a route whose service runs, but does not listen on the route's port.

use bramble_cluster::{ClusterState, ingress::ROUTE_LABEL};
use serde::{Deserialize, Serialize};

use super::{Action, Problem, Remedy, Subject, remedy::quoted};

/// A route that leads to a closed port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClosedRoute {
    /// The route's host name.
    pub host: String,
    /// The port that the service listens on instead, if there is exactly one.
    pub open_port: Option<u16>,
}

impl ClosedRoute {
    pub(super) fn problem(&self, state: &ClusterState, untitled: Problem) -> Problem {
        let title = format!("Route {} leads to a closed port", self.host);
        let routes = state.routes();
        let route = routes.iter().find(|route| route.host == self.host);
        let Some(service) = route.and_then(|route| state.service(route.service)) else {
            return Problem { title, ..untitled };
        };
        let name = &service.spec.name;
        let mut remedies = Vec::new();
        if let Some(open_port) = self.open_port {
            let own = routes.iter().filter(|route| route.service == service.id);
            let entries = own.map(|route| {
                let port = if route.host == self.host { open_port } else { route.port };
                format!("{}:{port}", route.host)
            });
            let value = Vec::from_iter(entries).join(",");
            let arguments =
                format!("service update --label-add {ROUTE_LABEL}={value} {}", quoted(name));
            remedies.push(Remedy::run(&format!("Route it to port {open_port}"), &arguments));
        }
        let stack = service.spec.stack().filter(|stack| state.stacks().contains_key(*stack));
        remedies.extend(stack.map(|stack| Remedy::new(Action::EditStack, stack)));
        remedies.push(Remedy::new(Action::ViewLogs, name));
        let subject = Subject::service(service);
        Problem { title, remedies, link: subject.link(), subject, ..untitled }
    }
}
