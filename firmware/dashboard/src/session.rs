//! Signing in, and the actions of the Settings page that the API has no route for.

use std::time::Duration;

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use bramble_api::{ApiError, Client, bearer_token};
use bramble_control::{
    ControlError,
    admin::{self, Attempt, PasswordChange},
    sessions,
};
use serde_json::json;

use crate::{Dashboard, Form, proxy::Scope};

/// How long signing in waits for the new credentials to reach this node.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `POST /sign-in`: issues revocable client credentials for this browser. With the field `again`, it
/// sets the first visitor's password before that.
pub(super) async fn sign_in(
    State(dashboard): State<Dashboard>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let form = Form::read(body).await?;
    if !form.field("again").is_empty() {
        dashboard.set_first_password(&client, &form).await?;
    }
    let attempt = form.attempt(&client);
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    let name = sessions::new_name(agent.unwrap_or_default(), attempt.client.parse().ok())?;
    let attempt = Attempt { name, days: Some(sessions::VALIDITY_DAYS), ..attempt };
    let token = dashboard.issue(&attempt).await?.token;
    // Otherwise the browser's first request could be refused, which would sign it out.
    let propagated = async {
        while dashboard.authenticate(&token).is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(PROPAGATION_TIMEOUT, propagated).await.is_err() {
        let message = "this node is not in sync with the cluster: try again, or use another node";
        return Err(ControlError::Unavailable(message.to_owned()).into());
    }
    Ok(Json(json!({"name": attempt.name, "token": token})).into_response())
}

/// `GET /api/dashboard/session`: the caller's credential ID, and how to reach this node.
pub(super) async fn inspect(
    State(dashboard): State<Dashboard>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (id, _) = dashboard.authenticate(&bearer_token(&headers).unwrap_or_default())?;
    let (fingerprint, port) = (dashboard.fingerprint.borrow().clone(), dashboard.port);
    let session = json!({"id": id.to_string(), "fingerprint": fingerprint, "api_port": port});
    Ok(Json(session).into_response())
}

/// `POST /api/dashboard/password`: changes the admin password. It is served here so that a wrong
/// password counts against the caller's real address.
pub(super) async fn change_password(
    State(dashboard): State<Dashboard>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, ApiError> {
    let (id, scope) = dashboard.authenticate(&bearer_token(&headers).unwrap_or_default())?;
    if scope != Scope::Full {
        return Err(ControlError::ReadOnly.into());
    }
    let form = Form::read(body).await?;
    let change = PasswordChange {
        current: form.attempt(&client),
        new_password: form.confirmed("new")?.to_owned(),
        sign_out_except: (form.field("sign-out-others") == "true").then(|| id.to_string()),
    };
    // An invalid new password is not a failed login attempt.
    change.validate()?;
    dashboard
        .rate_limited(&change.current, admin::change_password(&dashboard.control, &change))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
