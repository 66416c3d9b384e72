//! The admin password, and client credentials in exchange for it.
//!
//! The leader checks the password, so failed login attempts are counted in one place. Each operation
//! works from any node, and its `_on_leader` half serves the route that it is forwarded to.

use bramble_api_types::credential::{Bundle, NewCredential};
use bramble_cluster::{Command, Feature, PasswordHash};
use bramble_planner::claim::{self, ClaimWindow};
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::{
    Control, ControlError, credentials, leader,
    password::{crypt, hash},
    peer::Call,
    sessions,
};

/// The default validity of credentials that are issued for the password, in days.
const VALIDITY_DAYS: u32 = 365;

/// Whether the password is set, or can be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordStatus {
    /// Whether a password is set.
    pub has_password: bool,
    /// Whether a visitor may still choose one.
    pub is_first_visit: bool,
    /// Whether the password is from Raspberry Pi Imager and has not been used yet.
    #[serde(default)]
    pub is_imported: bool,
}

/// A login attempt.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "holds a password")]
pub struct Attempt {
    /// The password.
    pub password: String,
    /// The visitor's address.
    pub client: String,
    /// The name of the credentials to issue.
    #[serde(default)]
    pub name: String,
    /// Their validity.
    #[serde(default)]
    pub days: Option<u32>,
}

/// A request to replace the password.
#[derive(Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "holds passwords")]
pub struct PasswordChange {
    /// The current password, which is checked like a login attempt.
    pub current: Attempt,
    /// Its replacement.
    pub new_password: String,
    /// If set, revokes every dashboard session except the one with this credential ID.
    pub sign_out_except: Option<String>,
}

impl PasswordChange {
    /// Checks the length of the new password.
    pub fn validate(&self) -> Result<(), ControlError> {
        Ok(hash::check(&self.new_password)?)
    }
}

/// Whether the password is set, or can be set.
pub async fn status(control: &Control) -> Result<PasswordStatus, ControlError> {
    let local = async { status_on_leader(control) };
    leader::run_unlocked(control, Call::get("/bramble/owner"), local).await
}

pub fn status_on_leader(control: &Control) -> Result<PasswordStatus, ControlError> {
    let state = control.cluster.state();
    state.cluster().ok_or(ControlError::Discovering)?;
    let (has_password, window) =
        (state.admin_password().is_some(), *control.passwords.window.borrow());
    if !has_password && window == ClaimWindow::Pending {
        let message = "the admin password is being set up, which may need every node to be updated";
        let message = if state.supports(Feature::FirstPassword) {
            "the cluster is starting"
        } else {
            message
        };
        return Err(ControlError::Unavailable(message.to_owned()));
    }
    Ok(PasswordStatus {
        has_password,
        is_first_visit: claim::is_open(
            &state,
            control.cluster.node,
            window,
            (control.cluster.now)(),
        ),
        is_imported: has_password && !state.has_administrator(),
    })
}

/// Sets the password that the first visitor chose.
pub async fn choose_password(control: &Control, attempt: Attempt) -> Result<(), ControlError> {
    let call = Call::post("/bramble/owner/password", &attempt);
    leader::run_unlocked(control, call, choose_on_leader(control, attempt)).await
}

pub async fn choose_on_leader(control: &Control, attempt: Attempt) -> Result<(), ControlError> {
    hash::check(&attempt.password)?;
    require_claimable(control)?;
    let password = control.passwords.hash(attempt.password).await?;
    require_claimable(control)?;
    // The log decides between concurrent visitors. Earlier releases know only the first command.
    let command = if control.cluster.state().is_first_visit((control.cluster.now)()) {
        Command::SetAdminPassword { password, is_unauthenticated: true }
    } else {
        Command::SwapAdminPassword(None, Box::new(password))
    };
    control.cluster.change(command).await?;
    tracing::warn!(client = %attempt.client, "the admin password was set from the dashboard");
    Ok(())
}

fn require_claimable(control: &Control) -> Result<(), ControlError> {
    if status_on_leader(control)?.is_first_visit {
        return Ok(());
    }
    Err(ControlError::Conflict("the password can no longer be set on this page".to_owned()))
}

/// Makes a hash from Raspberry Pi Imager the password, unless the cluster has one.
pub async fn import_password(control: &Control, hash: &str) -> Result<(), ControlError> {
    let call = Call::post("/bramble/owner/password/import", &hash);
    leader::run_unlocked(control, call, import_on_leader(control, hash)).await
}

pub async fn import_on_leader(control: &Control, hash: &str) -> Result<(), ControlError> {
    crypt::check(hash).map_err(|error| ControlError::BadRequest(error.to_string()))?;
    let state = control.cluster.state();
    if state.admin_password().is_none() {
        state.require(Feature::FirstPassword)?;
        let password = PasswordHash { crypt: Some(hash.to_owned()), ..PasswordHash::default() };
        control.cluster.change(Command::SwapAdminPassword(None, Box::new(password))).await?;
        tracing::info!("the admin password was set from Raspberry Pi Imager");
    }
    Ok(())
}

/// Sets the password from `bramble.toml`, which holds it as text or as a hash. Returns the hash to
/// store there.
pub async fn set_password(control: &Control, text: &str) -> Result<String, ControlError> {
    let call = Call { method: Method::PUT, ..Call::post("/bramble/owner/password", &text) };
    leader::run_unlocked(control, call, set_on_leader(control, text.to_owned())).await
}

pub async fn set_on_leader(control: &Control, text: String) -> Result<String, ControlError> {
    let state = control.cluster.state();
    let known = state.admin_password();
    let password = match (hash::from_text(&text), known) {
        // A hash in the file is older than the cluster's password.
        (Some(_), Some(_)) => return Ok(text),
        (Some(password), None) => password,
        (None, _) => {
            hash::check(&text)?;
            if let Some(known) = known
                && known.crypt.is_none()
                && control.passwords.is_correct(known, text.clone()).await?
            {
                return Ok(hash::to_text(known));
            }
            control.passwords.hash(text).await?
        }
    };
    let text = hash::to_text(&password);
    control
        .cluster
        .change(Command::SetAdminPassword { password, is_unauthenticated: false })
        .await?;
    tracing::info!("the admin password was set from bramble.toml");
    Ok(text)
}

/// Replaces the password if the current one is correct.
pub async fn change_password(
    control: &Control,
    change: &PasswordChange,
) -> Result<(), ControlError> {
    let call = Call::post("/bramble/owner/password/change", change);
    let result = leader::run_unlocked(control, call, change_on_leader(control, change)).await;
    result.map_err(|error| match error.status() {
        StatusCode::NOT_FOUND => ControlError::Conflict(
            "the leader's version cannot change the password: update every node first".to_owned(),
        ),
        _ => error,
    })
}

pub async fn change_on_leader(
    control: &Control,
    change: &PasswordChange,
) -> Result<(), ControlError> {
    change.validate()?;
    check_on_leader(control, &change.current).await?;
    let password = control.passwords.hash(change.new_password.clone()).await?;
    // One log entry, so that a leader change cannot leave the other sessions signed in.
    let mut commands = vec![Command::SetAdminPassword { password, is_unauthenticated: false }];
    if let Some(kept) = &change.sign_out_except {
        let state = control.cluster.state();
        let others = state.credentials().values().filter(|credential| {
            sessions::describe(&credential.name).is_some() && credential.id.to_string() != *kept
        });
        commands.extend(others.map(|credential| Command::RemoveCredential { id: credential.id }));
    }
    // A removal fails only if that session has already ended.
    let outcomes = (control.cluster.propose)(commands).await?;
    if let Some(Err(rejection)) = outcomes.into_iter().next() {
        return Err(rejection.into());
    }
    let client = &change.current.client;
    tracing::warn!(%client, "the admin password was changed from the dashboard");
    Ok(())
}

/// Checks the password.
pub async fn check_password(control: &Control, attempt: &Attempt) -> Result<(), ControlError> {
    let call = Call::post("/bramble/owner/check", attempt);
    leader::run_unlocked(control, call, check_on_leader(control, attempt)).await
}

pub async fn check_on_leader(control: &Control, attempt: &Attempt) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let expected = state
        .admin_password()
        .ok_or_else(|| ControlError::Conflict("no admin password is set yet".to_owned()))?;
    control.passwords.verify(expected, attempt.password.clone(), &attempt.client).await?;
    if expected.crypt.is_some() {
        let own = Box::new(control.passwords.hash(attempt.password.clone()).await?);
        let swap = Command::SwapAdminPassword(Some(Box::new(expected.clone())), own.clone());
        // A rejection means that another sign-in or a change came first.
        (control.cluster.propose)(vec![swap]).await?;
        return require_current(control, &own, attempt).await;
    }
    require_current(control, expected, attempt).await
}

/// Hashing is slow, and the previous password must not open a session after a change.
async fn require_current(
    control: &Control,
    verified: &PasswordHash,
    attempt: &Attempt,
) -> Result<(), ControlError> {
    let state = control.cluster.state();
    if let Some(current) = state.admin_password()
        && (current == verified
            || control.passwords.is_correct(current, attempt.password.clone()).await?)
        && control.cluster.state().admin_password() == Some(current)
    {
        return Ok(());
    }
    Err(ControlError::Conflict("the admin password was just changed".to_owned()))
}

/// Issues client credentials if the password is correct.
pub async fn issue_credentials(
    control: &Control,
    attempt: &Attempt,
) -> Result<Bundle, ControlError> {
    let call = Call::post("/bramble/owner/access", attempt);
    leader::run_unlocked(control, call, issue_on_leader(control, attempt)).await
}

pub async fn issue_on_leader(control: &Control, attempt: &Attempt) -> Result<Bundle, ControlError> {
    check_on_leader(control, attempt).await?;
    let Attempt { client, name, days, .. } = attempt;
    if control.cluster.state().credential_by_name(name).is_some() {
        let message =
            format!("a client credential named {name} already exists: choose another name");
        return Err(ControlError::Conflict(message));
    }
    let days = days.unwrap_or(VALIDITY_DAYS);
    let request = NewCredential { name: name.clone(), is_read_only: false, days };
    let bundle = credentials::issue(control, request).await?;
    tracing::info!(%client, %name, "issued a client credential from the dashboard");
    Ok(bundle)
}
