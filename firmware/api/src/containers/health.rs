//! Container health in Docker's format.

use bramble_api_types::json::rfc3339;
use bramble_cluster::ContainerId;
use bramble_containers::{Health, HealthStatus, Probe};
use bramble_control::Control;
use serde_json::{Value, json};

/// Docker's name for a health status.
pub(super) const fn name(health: Health) -> &'static str {
    match health {
        Health::Untested => "none",
        Health::Starting => "starting",
        Health::Healthy => "healthy",
        Health::Unhealthy => "unhealthy",
    }
}

/// The suffix after `Up 5 minutes`.
pub(super) const fn status_suffix(health: Health) -> &'static str {
    match health {
        Health::Untested => "",
        Health::Starting => " (health: starting)",
        Health::Healthy => " (healthy)",
        Health::Unhealthy => " (unhealthy)",
    }
}

/// The health of a running container.
pub(super) fn of(control: &Control, id: ContainerId) -> Health {
    let health_statuses = control.engine.supervisor().health_statuses();
    let health = health_statuses.borrow().get(&id).map(|health| health.health);
    health.unwrap_or_default()
}

/// `State.Health` of `docker inspect`; `None` without a health check.
pub(super) fn details(control: &Control, id: ContainerId) -> Option<Value> {
    let health_statuses = control.engine.supervisor().health_statuses();
    let health_status = health_statuses.borrow().get(&id).cloned()?;
    let HealthStatus { health, failures, probes } = &*health_status;
    let probe = |probe: &Probe| {
        json!({
            "Start": rfc3339(probe.started_at),
            "End": rfc3339(probe.ended_at),
            "ExitCode": probe.exit_code,
            "Output": probe.output,
        })
    };
    (*health != Health::Untested).then(|| {
        json!({
            "Status": name(*health),
            "FailingStreak": failures,
            "Log": probes.iter().map(probe).collect::<Vec<_>>(),
        })
    })
}
