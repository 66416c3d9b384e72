//! Explains plain volumes and routes.

use bramble_api_types::ingress::{Route, RouteState};
use bramble_cluster::{NetworkMap, Volume};
use bramble_planner::why::{Explanation, Fact};

use crate::volumes::listing;

/// Explains the volumes with one name, which is unique only on a node.
pub(super) fn plain_volumes(map: &NetworkMap, name: &str, volumes: &[&Volume]) -> Explanation {
    let (mut states, mut facts) = (Vec::new(), Vec::new());
    let mut is_fine = true;
    for volume in volumes {
        let listed = listing::recorded(map, volume);
        is_fine &= volume.is_superseded || listed.is_available();
        states.push(format!("{} on {}", listed.status, listed.hostname));
        let text = format!("uses it on {}", listed.hostname);
        facts.extend(listed.services.into_iter().map(|about| Fact { about, text: text.clone() }));
    }
    let answer = format!("Volume {name} is {}. It is not replicated.", states.join(", "));
    Explanation { name: name.to_owned(), answer, is_fine, facts }
}

/// Explains a route, with the explanation of its service beneath it.
pub(super) fn route(route: Route, service: Explanation) -> Explanation {
    let Route { host, port, state, message, certificate, .. } = route;
    let cause =
        |message: &str| if message.is_empty() { String::new() } else { format!(": {message}") };
    let Explanation { name, answer, mut facts, .. } = service;
    let text = answer.strip_prefix(&format!("{name} ")).unwrap_or(&answer).to_owned();
    let answer = format!("Route {host} to {name}:{port} is {state}{}.", cause(&message));
    facts.insert(0, Fact { about: name, text });
    facts.extend(certificate.map(|it| Fact {
        about: "certificate".to_owned(),
        text: format!("{}{}", it.state, cause(&it.message)),
    }));
    Explanation { name: host, answer, is_fine: state == RouteState::Ready, facts }
}
