//! Certificates of ingress routes: settings, status and manual renewal. Call these on the leader.

mod settings;

use std::time::SystemTime;

use bramble_api_types::{
    acme::{AcmeStatus, AcmeUpdate, CertificateState, CertificateStatus},
    ingress::RouteCertificate,
    json::rfc3339,
};
use bramble_cluster::{
    ClusterState, Command, Feature, Metric, Timestamp,
    acme::{Acme, AcmeChange, AcmeCommand, AcmeEntry},
    ingress::Route,
    to_f64,
};
use bramble_planner::{
    certificates::{self, Condition, WEEKLY_BUDGET},
    problems::{About, Warning},
};

pub use self::settings::parse_certificates;
use crate::{ControlError, cluster::Cluster, local_ca};

const PRIVATE_NAME: &str = "Let's Encrypt does not sign private names; use a domain that you own";
const DISABLED: &str = "certificates are disabled; enable them in the dashboard's settings or \
                        with `bramble ingress cert config --enable`";

/// The time for checking certificate validity. The cluster clock ignores corrections.
pub fn wall_clock() -> Timestamp {
    Timestamp::default() + SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The settings and the certificates that the routes need.
pub fn list(state: &ClusterState) -> AcmeStatus {
    let (unconfigured, now) = (Acme::default(), wall_clock());
    let acme = state.acme().unwrap_or(&unconfigured);
    let names = certificates::names(acme, &state.certificate_hosts());
    AcmeStatus {
        settings: settings::describe(&acme.settings),
        certificates: names
            .iter()
            .map(|name| describe(acme, name, now))
            .chain(local_ca::list(state, now))
            .collect(),
    }
}

/// The certificate of one route; `None` for a `.local` name without the local CA.
pub fn status(state: &ClusterState, route: &Route, now: Timestamp) -> Option<RouteCertificate> {
    let unconfigured = Acme::default();
    let CertificateStatus { state, expires, message, .. } = match route.is_local() {
        true => local_ca::describe(state, &route.host, now)?,
        false => describe(state.acme().unwrap_or(&unconfigured), &route.host, now),
    };
    Some(RouteCertificate { state, expires, message })
}

/// Failed orders and certificates near expiry, most urgent first.
pub fn problems(state: &ClusterState, now: Timestamp) -> Vec<Warning> {
    let Some(acme) = state.acme() else { return Vec::new() };
    let mut problems = Vec::new();
    for name in certificates::names(acme, &state.certificate_hosts()) {
        let message = describe(acme, &name, now).message;
        let (rank, description) = match certificates::condition(acme, &name, now) {
            Condition::Expired => (0, "has expired"),
            Condition::Expiring => (1, "expires soon"),
            Condition::Failed => (2, "was not issued"),
            Condition::Valid if !message.is_empty() => (3, "was not renewed"),
            Condition::Valid | Condition::Pending | Condition::Off => continue,
        };
        // Health warnings are truncated, so the command comes first.
        let text =
            format!("certificate {name} {description} (see `bramble ingress cert ls`): {message}");
        let about = if rank == 0 { About::ExpiredCertificate } else { About::Certificate };
        problems.push((rank, about(name).warning(text)));
    }
    problems.sort_by_key(|(rank, _)| *rank);
    problems.into_iter().map(|(_, warning)| warning).collect()
}

/// Changes the settings. Failed orders are retried at once.
pub async fn configure(cluster: &Cluster, update: AcmeUpdate) -> Result<(), ControlError> {
    let state = cluster.state();
    let acme = state.acme().cloned().unwrap_or_default();
    let settings = settings::merge(&acme.settings, update).map_err(ControlError::BadRequest)?;
    state.require(Feature::Ingress)?;
    submit(cluster, &acme, AcmeChange::Configure(settings)).await
}

/// Orders a certificate now, unless that risks the CA's rate limits.
pub async fn renew(cluster: &Cluster, host: &str) -> Result<(), ControlError> {
    let host = host.trim_end_matches('.').to_lowercase();
    if host.ends_with(".local") {
        return local_ca::renew(cluster, &host).await;
    }
    let (state, now) = (cluster.state(), wall_clock());
    let acme = state.acme().filter(|acme| acme.settings.is_enabled);
    let acme = acme.ok_or_else(|| ControlError::Conflict(DISABLED.to_owned()))?;
    let hosts = state.certificate_hosts();
    if !hosts.contains(&host) && !certificates::names(acme, &hosts).contains(&host) {
        return Err(ControlError::NotFound { kind: "certificate", name: host });
    }
    if !certificates::is_eligible(acme, &host) {
        return Err(ControlError::Conflict(PRIVATE_NAME.to_owned()));
    }
    let name = acme.settings.certificate_name(&host);
    let refusal = match certificates::failure(acme, &name, now) {
        Some(failure) => {
            failure.retry_after.map(|at| (at, "the server asked for a delay".to_owned()))
        }
        None => (acme.entries.get(&name))
            .and_then(|entry| certificates::budget_spent_until(entry, now))
            .map(|at| (at, format!("it was issued {WEEKLY_BUDGET} times within a week"))),
    };
    if let Some((at, reason)) = refusal.filter(|(at, _)| *at > now) {
        let message = format!("cannot renew {name} before {:.19}Z: {reason}", rfc3339(at));
        return Err(ControlError::Conflict(message));
    }
    submit(cluster, acme, AcmeChange::Renew(name)).await
}

/// Discards the certificates that cover a name, which returns their routes to HTTP.
pub async fn remove(cluster: &Cluster, host: &str) -> Result<(), ControlError> {
    let acme = cluster.state().acme().cloned().unwrap_or_default();
    let host = host.trim_end_matches('.').to_lowercase();
    if acme.local_ca.as_ref().is_some_and(|ca| ca.certificate(&host).is_some()) {
        let message = "the local CA would issue it again; run `bramble ingress ca disable`";
        return Err(ControlError::Conflict(message.to_owned()));
    }
    if acme.certificate_for(&host).is_none() {
        return Err(ControlError::NotFound { kind: "certificate", name: host });
    }
    if acme.settings.is_enabled {
        let message = "the certificate would be ordered again; first run `bramble ingress cert \
                       config --disable`";
        return Err(ControlError::Conflict(message.to_owned()));
    }
    let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
    for (name, entry) in &acme.entries {
        if *name == host || *name == wildcard {
            let entry = Box::new(AcmeEntry { certificate: None, ..AcmeEntry::clone(entry) });
            submit(cluster, &acme, AcmeChange::Put { name: name.clone(), entry }).await?;
        }
    }
    Ok(())
}

/// The expiry and the failures of each certificate in use.
pub(crate) fn metrics(state: &ClusterState) -> Vec<Metric> {
    let Some(acme) = state.acme() else { return Vec::new() };
    let mut expiry = Metric::gauge(
        "bramble_ingress_certificate_expiry_timestamp_seconds",
        "When the certificate of a route expires.",
    );
    let mut failures = Metric::gauge(
        "bramble_ingress_certificate_failures",
        "Consecutive failed attempts to obtain a certificate.",
    );
    for name in certificates::names(acme, &state.certificate_hosts()) {
        let labels = [("name", name.as_str())];
        if let Some(certificate) = acme.certificate_for(&name) {
            expiry.add(&labels, to_f64(certificate.not_after.as_millis() / 1_000));
        }
        let failure = certificates::failure(acme, &name, wall_clock());
        failures.add(&labels, f64::from(failure.map_or(0, |it| it.count.max(1))));
    }
    for (name, (_, certificate)) in acme.local_ca.iter().flat_map(|ca| &ca.certificates) {
        expiry.add(&[("name", name.as_str())], to_f64(certificate.not_after.as_millis() / 1_000));
    }
    vec![expiry, failures]
}

async fn submit(cluster: &Cluster, acme: &Acme, change: AcmeChange) -> Result<(), ControlError> {
    let command = AcmeCommand { generation: acme.generation, change };
    cluster.change(Command::Acme(Box::new(command))).await.map(drop)
}

fn describe(acme: &Acme, host: &str, now: Timestamp) -> CertificateStatus {
    let (name, is_enabled) = (acme.settings.certificate_name(host), acme.settings.is_enabled);
    let condition = certificates::condition(acme, host, now);
    let order_at = acme.entries.get(&name).map_or(now, |it| certificates::order_at(acme, it, now));
    let message = match (certificates::failure(acme, &name, now), condition) {
        (Some(failure), _) => failure.message.as_str(),
        (None, Condition::Valid | Condition::Pending) => "",
        (None, _) if !certificates::is_eligible(acme, host) => PRIVATE_NAME,
        (None, _) if is_enabled => "wait for the renewal that is in progress",
        (None, _) => DISABLED,
    };
    let state = match condition {
        Condition::Off => CertificateState::Off,
        Condition::Pending => CertificateState::Pending,
        Condition::Failed => CertificateState::Failed,
        Condition::Valid | Condition::Expiring => CertificateState::Valid,
        Condition::Expired => CertificateState::Expired,
    };
    CertificateStatus {
        name,
        state,
        expires: acme.certificate_for(host).map(|it| rfc3339(it.not_after)),
        renews: (is_enabled && order_at > now).then(|| rfc3339(order_at)),
        ordering: is_enabled && order_at <= now,
        message: message.to_owned(),
    }
}
