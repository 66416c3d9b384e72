//! The web dashboard, and the page that issues client credentials for the admin password.
//!
//! It sets no cookies. A browser that signs in gets its own client credentials
//! and sends their token with each request. Forms without JavaScript send the password instead.
//! Apart from the API proxy that browsers use, it calls `bramble_control` directly.

#![forbid(unsafe_code)]

mod certificate;
mod downloads;
mod files;
mod html;
mod origin;
mod proxy;
mod server;
mod session;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{Extension, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    middleware::{self, Next},
    response::{Html, IntoResponse, Response},
    routing::{get, post},
};
use bramble_api::Client;
use bramble_api_types::credential::Bundle;
use bramble_control::{
    Control, ControlError,
    admin::{self, Attempt},
    filters::Filters,
    local_ca, nodes,
    password::attempts::AttemptCounter,
    services,
};
use tokio::sync::watch;

pub use self::{
    certificate::{DashboardCertificate, DashboardCertificateError},
    server::{AddressFilter, Listeners, serve},
};

const TAR: &str = "application/x-tar";
/// The size limit of a submitted form.
const FORM_BYTES: usize = 4 * 1_024;
/// The timeout for receiving a form.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
/// Allows only the dashboard's own scripts and requests to this node. The terminal is WebAssembly.
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; \
                      img-src 'self' data:; connect-src 'self'; form-action 'self'; \
                      frame-ancestors 'none'; base-uri 'none'";

#[derive(Clone)]
struct Dashboard {
    control: Arc<Control>,
    api: Router,
    fingerprint: watch::Receiver<String>,
    port: u16,
    may_claim: AddressFilter,
    /// Failed login attempts on this node. The leader counts those of the cluster.
    attempts: Arc<AttemptCounter>,
    downloads: downloads::Downloads,
}

/// The dashboard's routes. Requests below `/api` are proxied to `api`. The page shows `fingerprint`,
/// of its own certificate, and `port`, of the remote API.
pub fn router(
    control: Arc<Control>,
    api: Router,
    fingerprint: watch::Receiver<String>,
    port: u16,
    may_claim: AddressFilter,
) -> Router {
    let mut router = Router::new()
        .route("/", get(home))
        .route("/bramble-ca.crt", get(ca_certificate))
        .route("/password", post(set_first_password))
        .route("/access", post(download))
        .route("/look", post(status_page))
        .route("/sign-in", post(session::sign_in))
        .route("/api/dashboard/session", get(session::inspect))
        .route("/api/dashboard/password", post(session::change_password))
        .route("/downloads/{ticket}", get(downloads::collect))
        // Not a route, whose path parameters would be mistaken for the API's.
        .fallback(proxy::forward);
    for path in files::paths() {
        let file = move |headers: HeaderMap| async move { files::respond(path, &headers) };
        router = router.route(path, get(file));
    }
    let dashboard = Dashboard {
        control,
        api,
        fingerprint,
        port,
        may_claim,
        attempts: Arc::default(),
        downloads: downloads::Downloads::default(),
    };
    router
        .layer(middleware::from_fn(server::handoff::intercept))
        .layer(middleware::from_fn_with_state(Arc::clone(&dashboard.control), protect))
        .with_state(dashboard)
}

/// Refuses cross-site requests and adds the security headers.
async fn protect(State(control): State<Arc<Control>>, request: Request, next: Next) -> Response {
    let is_route =
        !request.uri().path().starts_with("/api/") && origin::is_route(&control, request.headers());
    let mut response = match origin::check(request.method(), request.headers()) {
        Ok(()) if is_route => {
            let text =
                "This name belongs to an application, which is not available at this address.\n";
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
        Ok(()) => next.run(request).await,
        Err(refusal) => (StatusCode::FORBIDDEN, refusal).into_response(),
    };
    let headers = response.headers_mut();
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        // Not `no-referrer`: with it, browsers hide the origin of our own forms, too.
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// `GET /`
async fn home(State(dashboard): State<Dashboard>, headers: HeaderMap) -> Response {
    dashboard.start_page(&headers, None).await
}

/// `GET /bramble-ca.crt`: the local CA's public certificate, for devices that never sign in.
async fn ca_certificate(State(dashboard): State<Dashboard>) -> Response {
    match local_ca::fetch(&dashboard.control).await {
        Ok(ca) if ca.certificate.is_empty() => {
            let text = "There is no local CA. Create it in Settings > Local HTTPS.\n";
            (StatusCode::NOT_FOUND, text).into_response()
        }
        // Not an attachment, which iOS would save instead of offering to install it.
        Ok(ca) => {
            ([(header::CONTENT_TYPE, "application/x-x509-ca-cert")], ca.certificate).into_response()
        }
        Err(error) => (error.status(), format!("{error}\n")).into_response(),
    }
}

/// `POST /password`: the first visitor chooses the admin password.
async fn set_first_password(
    State(dashboard): State<Dashboard>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let chosen = async { dashboard.set_first_password(&client, &Form::read(body).await?).await };
    match chosen.await {
        Ok(()) => (StatusCode::SEE_OTHER, [(header::LOCATION, "/")]).into_response(),
        Err(error) => dashboard.start_page(&headers, Some(error)).await,
    }
}

/// `POST /access`: client credentials in exchange for the password.
async fn download(
    State(dashboard): State<Dashboard>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match dashboard.download(&client, body).await {
        Ok(archive) => {
            let headers = [
                (header::CONTENT_TYPE, TAR),
                (header::CONTENT_DISPOSITION, "attachment; filename=\"bramble-access.tar\""),
            ];
            (headers, archive).into_response()
        }
        Err(error) => dashboard.start_page(&headers, Some(error)).await,
    }
}

/// `POST /look`: nodes and services, for a browser without JavaScript.
async fn status_page(
    State(dashboard): State<Dashboard>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match dashboard.status_page(&client, body).await {
        Ok(html) => Html(html).into_response(),
        Err(error) => dashboard.start_page(&headers, Some(error)).await,
    }
}

impl Dashboard {
    /// The start page, with an optional error.
    async fn start_page(&self, headers: &HeaderMap, error: Option<ControlError>) -> Response {
        let password = admin::status(&self.control).await;
        let status = match (&error, &password) {
            (Some(error), _) | (None, Err(error)) => error.status(),
            (None, Ok(_)) => StatusCode::OK,
        };
        let html = html::page(&html::View {
            host: origin::host(headers),
            port: self.port,
            fingerprint: &self.fingerprint.borrow(),
            error: error.as_ref().map(ToString::to_string),
            password: password.map_err(|error| error.to_string()),
        });
        (status, Html(html)).into_response()
    }

    async fn set_first_password(&self, client: &Client, form: &Form) -> Result<(), ControlError> {
        if !matches!(client, Client::Address(address) if (self.may_claim)(*address)) {
            let message = "the first password can be chosen only from the cluster's local network: \
                           connect to it, or set [owner] password in bramble.toml";
            return Err(ControlError::Refused {
                status: StatusCode::FORBIDDEN,
                message: message.to_owned(),
            });
        }
        form.confirmed("password")?;
        admin::choose_password(&self.control, form.attempt(client)).await
    }

    async fn download(&self, client: &Client, body: Body) -> Result<Vec<u8>, ControlError> {
        let bundle = self.issue(&Form::read(body).await?.attempt(client)).await?;
        archive(&bundle).map_err(|error| ControlError::internal(&error))
    }

    /// Issues client credentials if the password is correct.
    async fn issue(&self, attempt: &Attempt) -> Result<Bundle, ControlError> {
        self.rate_limited(attempt, admin::issue_credentials(&self.control, attempt)).await
    }

    async fn status_page(&self, client: &Client, body: Body) -> Result<String, ControlError> {
        let attempt = Form::read(body).await?.attempt(client);
        self.rate_limited(&attempt, admin::check_password(&self.control, &attempt)).await?;
        let nodes = nodes::list_all(&self.control).await?;
        Ok(html::tables(&nodes, &services::list(&self.control, &Filters::default()).await?))
    }

    /// Runs an operation that checks the password, unless the visitor has failed too often.
    async fn rate_limited<T>(
        &self,
        attempt: &Attempt,
        operation: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        self.attempts.begin(&attempt.client)?;
        let result = operation.await;
        match &result {
            Ok(_) => self.attempts.forget(&attempt.client),
            // Retrying during an outage must not lock the administrator out.
            Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
                self.attempts.cancel(&attempt.client);
            }
            Err(_) => {}
        }
        result
    }
}

/// A submitted form.
struct Form(Vec<(String, String)>);

impl Form {
    async fn read(body: Body) -> Result<Self, ControlError> {
        let bytes =
            tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, FORM_BYTES)).await;
        let Ok(Ok(bytes)) = bytes else {
            return Err(ControlError::BadRequest(
                "the form data is incomplete: submit it again".to_owned(),
            ));
        };
        Ok(Self(form_urlencoded::parse(&bytes).into_owned().collect()))
    }

    fn field(&self, name: &str) -> &str {
        let field = self.0.iter().find(|(field, _)| field == name);
        field.map_or("", |(_, value)| value)
    }

    /// A new password, which the field `again` must repeat.
    fn confirmed(&self, name: &str) -> Result<&str, ControlError> {
        if self.field(name) != self.field("again") {
            return Err(ControlError::BadRequest("the passwords do not match".to_owned()));
        }
        Ok(self.field(name))
    }

    fn attempt(&self, client: &Client) -> Attempt {
        Attempt {
            password: self.field("password").to_owned(),
            name: self.field("name").trim().to_owned(),
            days: None,
            client: match client {
                Client::Address(address) => address.to_string(),
                _ => String::new(),
            },
        }
    }
}

/// The credential files as a tar archive.
fn archive(bundle: &Bundle) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in bundle.files() {
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o600);
        header.set_size(content.len() as u64);
        header.set_mtime(u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or(0));
        archive.append_data(&mut header, name, content.as_bytes())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests;
