//! Client credentials: certificates and tokens for computers outside the cluster.

use std::time::Duration;

use bramble_api_types::{
    InvalidField,
    credential::{Bundle, NewCredential, NewMetricsCredential},
};
use bramble_cluster::{
    ClientCredential, ClientCredentials, Command, CredentialId, Digest, MetricsDigests, Timestamp,
    Version,
};
use bramble_peering::{
    authority::Authority,
    credential::{Credentials, pem},
};

use crate::{Control, ControlError, random::random};

/// The longest validity: ten years.
const DAYS_MAX: u32 = 3_653;

/// Issues credentials. Only the leader has the CA's key.
pub async fn issue(control: &Control, request: NewCredential) -> Result<Bundle, ControlError> {
    create(control, request, false).await
}

/// Issues credentials that can read only metrics.
pub async fn issue_for_metrics(
    control: &Control,
    NewMetricsCredential { name, days }: NewMetricsCredential,
) -> Result<Bundle, ControlError> {
    create(control, NewCredential { name, is_read_only: true, days }, true).await
}

async fn create(
    control: &Control,
    request: NewCredential,
    is_metrics_only: bool,
) -> Result<Bundle, ControlError> {
    let NewCredential { name, is_read_only, days } = request;
    if !(1..=DAYS_MAX).contains(&days) {
        let reason = format!("a client credential must be valid for 1 to {DAYS_MAX} days");
        return Err(InvalidField::new("days", reason).into());
    }
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let now = (control.cluster.now)();
    let mut credential = ClientCredential {
        id: CredentialId::from_random(u128::from_le_bytes(random()?)),
        version: Version::default(),
        name,
        created_at: now,
        expires_at: now + Duration::from_secs(u64::from(days) * 86_400),
        is_read_only,
        key: Digest::default(),
        token: None,
        metrics_only: None,
    };
    bramble_cluster::validate::name("name", &credential.name)?;
    let credentials = Authority::load(&cluster.authority)
        .and_then(|authority| authority.issue(cluster.id, &credential, now));
    let Credentials { certificate, private_key, key } =
        credentials.map_err(|error| ControlError::internal(&error))?;
    let token = hex::encode(random::<32>()?);
    if is_metrics_only {
        credential.metrics_only = Some(MetricsDigests { key, token: token_digest(&token) });
    } else {
        (credential.key, credential.token) = (key, Some(token_digest(&token)));
    }
    control.cluster.change(Command::AddCredential(Box::new(credential))).await?;
    Ok(Bundle { ca: pem(&cluster.authority.certificate), certificate, key: private_key, token })
}

/// Revokes the credentials with this name or ID.
pub async fn revoke(control: &Control, name: String) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let credential = state.credential_by_name(&name).map(|credential| credential.id);
    let by_id = || name.parse().ok().filter(|id| state.credentials().contains_key(id));
    let Some(id) = credential.or_else(by_id) else {
        return Err(ControlError::NotFound { kind: "client credential", name });
    };
    control.cluster.change(Command::RemoveCredential { id }).await?;
    Ok(())
}

/// The unexpired credentials that a bearer token belongs to, except metrics-only ones.
pub fn find<'a>(
    credentials: &'a ClientCredentials,
    token: &str,
    now: Timestamp,
) -> Option<&'a ClientCredential> {
    let token = token_digest(token);
    credentials
        .values()
        .find(|credential| credential.token == Some(token) && !credential.has_expired(now))
}

/// The unexpired metrics-only credentials that a bearer token belongs to.
pub fn find_for_metrics<'a>(
    credentials: &'a ClientCredentials,
    token: &str,
    now: Timestamp,
) -> Option<&'a ClientCredential> {
    let token = token_digest(token);
    let mut valid = credentials.values().filter(|credential| !credential.has_expired(now));
    valid.find(|credential| credential.metrics_only.is_some_and(|digests| digests.token == token))
}

/// Only the digest of a token is stored.
pub fn token_digest(token: &str) -> Digest {
    let hash = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    let mut bytes = [0; 32];
    bytes.copy_from_slice(hash.as_ref());
    Digest::from_bytes(bytes)
}
