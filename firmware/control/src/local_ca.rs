//! The local CA, which certifies `.local` routes and the dashboard. Except for [`fetch`], call
//! these on the leader.
//!
//! A change and the certificates that follow from it are one write, so the proxies reload once.

mod signing;

use std::{sync::Arc, time::Duration};

use bramble_api_types::{
    acme::{CertificateState, CertificateStatus, LocalCaStatus, LocalCaUpdate},
    json::rfc3339,
};
use bramble_cluster::{
    ClusterState, Command, Feature, Timestamp,
    acme::{AcmeChange, AcmeCommand, LocalCa},
    ingress::IngressCommand,
};
use bramble_planner::local_ca::{Clocks, DOMAIN, Plan, RANGES, plan, renew_at, subjects};
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, pem::PemObject};

use crate::{Control, ControlError, cluster::Cluster, leader, peer::Call};

/// The CA's route in the API.
pub const ROUTE: &str = "/bramble/ingress/ca";

/// The CA's public certificate and whether it is in use.
pub fn status(state: &ClusterState) -> LocalCaStatus {
    let Some(ca) = state.local_ca() else { return LocalCaStatus::default() };
    let root = CertificateDer::from_pem_slice(ca.root.as_bytes());
    let ranges = RANGES.map(|(first, prefix)| format!("{first}/{prefix}"));
    LocalCaStatus {
        enabled: ca.is_enabled,
        certificate: ca.root.clone(),
        fingerprint: root.map(|der| fingerprint(&der)).unwrap_or_default(),
        permitted: [format!(".{DOMAIN}")].into_iter().chain(ranges).collect(),
    }
}

/// [`status`] on any node. A manager that has the CA needs no quorum.
pub async fn fetch(control: &Control) -> Result<LocalCaStatus, ControlError> {
    let own = status(&control.cluster.state());
    if !own.certificate.is_empty() {
        return Ok(own);
    }
    leader::run(control, Call::get(ROUTE), async { Ok(own) }).await
}

/// A certificate's SHA-256, as browsers show it.
pub fn fingerprint(der: &[u8]) -> String {
    let digest = digest(&SHA256, der);
    digest.as_ref().iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

/// Enables or disables the CA. Any update but disabling creates a missing one.
pub async fn configure(cluster: &Cluster, update: LocalCaUpdate) -> Result<(), ControlError> {
    let state = cluster.state();
    if state.local_ca().is_none() {
        if update.enabled == Some(false) {
            return Ok(());
        }
        state.require(Feature::LocalCa)?;
        // Workers learn of new certificates from the ingress part of the network map.
        let enable = IngressCommand::Enable(Box::new(state.initial_ingress_settings()));
        cluster.change(Command::Ingress(enable)).await?;
    }
    change(cluster, Duration::ZERO, |ca| {
        let ca = ca.map_or_else(signing::generate, Ok).map_err(signing_error)?;
        Ok(Some(LocalCa { is_enabled: update.enabled.unwrap_or(ca.is_enabled), ..ca }))
    })
    .await
}

/// Deletes a disabled CA with its key.
pub async fn remove(cluster: &Cluster) -> Result<(), ControlError> {
    change(cluster, Duration::ZERO, |ca| match ca {
        Some(ca) if ca.is_enabled => Err(ControlError::Conflict(
            "the local CA is in use: first run `bramble ingress ca disable`".to_owned(),
        )),
        _ => Ok(None),
    })
    .await
}

/// Issues and discards the certificates that are due, if any.
pub async fn reconcile(cluster: &Cluster, leading_for: Duration) -> Result<(), ControlError> {
    let (state, clocks) = (cluster.state(), clocks(cluster, leading_for));
    if state.local_ca().is_none_or(|ca| plan(ca, subjects(&state), clocks) == Plan::default()) {
        return Ok(());
    }
    change(cluster, leading_for, Ok).await
}

/// Replaces one certificate now.
pub(crate) async fn renew(cluster: &Cluster, name: &str) -> Result<(), ControlError> {
    change(cluster, Duration::ZERO, |mut ca| {
        match ca.as_mut().and_then(|ca| ca.certificates.remove(name)) {
            Some(_) => Ok(ca),
            None => Err(ControlError::NotFound { kind: "certificate", name: name.to_owned() }),
        }
    })
    .await
}

/// The certificates that an enabled CA maintains.
pub(crate) fn list(state: &ClusterState, now: Timestamp) -> Vec<CertificateStatus> {
    subjects(state).keys().filter_map(|name| describe(state, name, now)).collect()
}

/// The certificate of a `.local` name; `None` unless the CA is enabled.
pub(crate) fn describe(
    state: &ClusterState,
    name: &str,
    now: Timestamp,
) -> Option<CertificateStatus> {
    let certificate = state.local_ca().filter(|ca| ca.is_enabled)?.certificate(name);
    let state = match certificate {
        Some(it) if it.not_after <= now => CertificateState::Expired,
        Some(it) if it.not_before <= now => CertificateState::Valid,
        _ => CertificateState::Pending,
    };
    let message = if state == CertificateState::Valid {
        ""
    } else {
        "if this lasts, check the nodes' clocks"
    };
    Some(CertificateStatus {
        name: name.to_owned(),
        state,
        expires: certificate.map(|it| rfc3339(it.not_after)),
        renews: certificate.map(|it| rfc3339(renew_at(it))),
        ordering: false,
        message: message.to_owned(),
    })
}

/// Commits an edit with the certificates that it needs. Starts again if another writer came first.
async fn change(
    cluster: &Cluster,
    leading_for: Duration,
    edit: impl Fn(Option<LocalCa>) -> Result<Option<LocalCa>, ControlError>,
) -> Result<(), ControlError> {
    loop {
        let state = cluster.state();
        let mut next = None;
        if let Some(ca) = edit(state.local_ca().cloned())? {
            let plan = plan(&ca, subjects(&state), clocks(cluster, leading_for));
            let signed = bramble_threads::blocking(move || carry_out(ca, plan)).await;
            next = Some(Arc::new(signed.map_err(signing_error)?));
        }
        if next.as_deref() == state.local_ca() {
            return Ok(());
        }
        let (generation, revision) = versions(&state);
        let command = AcmeCommand { generation, change: AcmeChange::SetLocalCa(revision, next) };
        let outcome = cluster.change(Command::Acme(Box::new(command))).await;
        if outcome.is_ok() || versions(&cluster.state()) == (generation, revision) {
            return outcome.map(drop);
        }
    }
}

fn carry_out(mut ca: LocalCa, plan: Plan) -> Result<LocalCa, rcgen::Error> {
    ca.certificates.retain(|name, _| !plan.forget.contains(name));
    for (name, names, validity) in plan.issue {
        let certificate = signing::issue(&ca.issuer, &name, &names, validity)?;
        ca.certificates.insert(name, (names, certificate));
    }
    Ok(ca)
}

fn versions(state: &ClusterState) -> (u64, u64) {
    (state.acme().map_or(0, |acme| acme.generation), state.local_ca().map_or(0, |ca| ca.revision))
}

fn clocks(cluster: &Cluster, leading_for: Duration) -> Clocks {
    Clocks { wall: bramble_containers::now(), cluster: (cluster.now)(), leading_for }
}

fn signing_error(error: rcgen::Error) -> ControlError {
    ControlError::Internal(format!("failed to sign a certificate: {error}"))
}
