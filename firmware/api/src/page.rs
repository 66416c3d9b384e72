//! The page for browsers: the dashboard, and an access to the cluster for people's computers.
//!
//! It asks the API of its board on behalf of the visitor, and holds nothing itself: no session, no
//! cookie. A browser that signs in gets an access of its own, and shows its token with each request. Every
//! download needs the password anew.

pub(crate) mod certificate;
mod files;
mod html;
mod origin;
mod passage;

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
use bramble_api_types::access::Bundle;
use bramble_control::{
    Control, ControlError,
    admin::{self, Attempt, attempts::AttemptCounter},
    filters::Filters,
    nodes, services,
};

use crate::connections::Client;

/// Bytes of a form that is filled in.
const FORM_BYTES: usize = 4 * 1_024;
/// How long a visitor's computer may take to send one.
const FORM_WITHIN: Duration = Duration::from_secs(10);
/// What a browser may do with the page: run our own scripts, ask this board, and nothing else. The terminal is
/// WebAssembly.
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; \
                      connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// What the page needs.
#[derive(Debug, Clone)]
struct Page {
    board: Arc<Control>,
    api: Router,
    fingerprint: String,
    port: u16,
    /// What its visitors got wrong; the leader counts all boards'.
    guesses: Arc<AttemptCounter>,
}

/// The page of a board, which answers by what answers the board's API. The fingerprint is that of the
/// certificate that the page is served with, the port that at which computers with an access find the API.
pub fn page(board: Arc<Control>, api: Router, fingerprint: String, port: u16) -> Router {
    let mut router = Router::new()
        .route("/", get(home))
        .route("/password", post(choose))
        .route("/access", post(download))
        .route("/look", post(look))
        .route("/sign-in", post(passage::sign_in))
        // No route: its parameters would be taken for those of the API's own.
        .fallback(passage::pass);
    for path in files::paths() {
        let file = move |headers: HeaderMap| async move { files::answer(path, &headers) };
        router = router.route(path, get(file));
    }
    let page = Page { board, api, fingerprint, port, guesses: Arc::default() };
    router.layer(middleware::from_fn(protect)).with_state(page)
}

/// Refuses what other web sites make a browser send, and has browsers keep to the policy.
async fn protect(request: Request, next: Next) -> Response {
    let mut response = match origin::check(request.method(), request.headers()) {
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
async fn home(State(page): State<Page>, headers: HeaderMap) -> Response {
    page.show(&headers, None).await
}

/// `POST /password`: the first visitor chooses the owner's password.
async fn choose(
    State(page): State<Page>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match page.choose(&client, body).await {
        Ok(()) => (StatusCode::SEE_OTHER, [(header::LOCATION, "/")]).into_response(),
        Err(error) => page.show(&headers, Some(error)).await,
    }
}

/// `POST /access`: the bundle, for whoever knows the password.
async fn download(
    State(page): State<Page>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match page.download(&client, body).await {
        Ok(archive) => {
            let headers = [
                (header::CONTENT_TYPE, "application/x-tar"),
                (header::CONTENT_DISPOSITION, "attachment; filename=\"bramble-access.tar\""),
            ];
            (headers, archive).into_response()
        }
        Err(error) => page.show(&headers, Some(error)).await,
    }
}

/// `POST /look`: boards and services as they are now, for a browser that runs no scripts.
async fn look(
    State(page): State<Page>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match page.look(&client, body).await {
        Ok(html) => Html(html).into_response(),
        Err(error) => page.show(&headers, Some(error)).await,
    }
}

impl Page {
    /// The page, as things stand, below what went wrong.
    async fn show(&self, headers: &HeaderMap, error: Option<ControlError>) -> Response {
        let situation = admin::status(&self.board).await;
        let status = match (&error, &situation) {
            (Some(error), _) | (None, Err(error)) => error.status(),
            (None, Ok(_)) => StatusCode::OK,
        };
        let html = html::page(&html::View {
            host: origin::host(headers),
            port: self.port,
            fingerprint: &self.fingerprint,
            error: error.as_ref().map(ToString::to_string),
            situation: situation.map_err(|error| error.to_string()),
        });
        (status, Html(html)).into_response()
    }

    async fn choose(&self, client: &Client, body: Body) -> Result<(), ControlError> {
        let form = Form::read(body).await?;
        if form.field("password") != form.field("again") {
            return Err(ControlError::BadRequest("the passwords do not match".to_owned()));
        }
        admin::choose_password(&self.board, form.attempt(client)).await
    }

    async fn download(&self, client: &Client, body: Body) -> Result<Vec<u8>, ControlError> {
        let bundle = self.give(&Form::read(body).await?.attempt(client)).await?;
        archive(&bundle).map_err(|error| ControlError::internal(&error))
    }

    /// An access for a visitor who knows the password.
    async fn give(&self, attempt: &Attempt) -> Result<Bundle, ControlError> {
        self.limited(attempt, admin::issue_credentials(&self.board, attempt)).await
    }

    async fn look(&self, client: &Client, body: Body) -> Result<String, ControlError> {
        let attempt = Form::read(body).await?.attempt(client);
        self.limited(&attempt, admin::check_password(&self.board, &attempt)).await?;
        let nodes = nodes::list_all(&self.board).await?;
        Ok(html::tables(&nodes, &services::list(&self.board, &Filters::default()).await?))
    }

    /// Runs an operation that checks the password, unless the visitor has failed too often.
    async fn limited<T>(
        &self,
        attempt: &Attempt,
        operation: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        self.guesses.begin(&attempt.client)?;
        let result = operation.await?;
        self.guesses.forget(&attempt.client);
        Ok(result)
    }
}

/// A form that was filled in.
struct Form(Vec<(String, String)>);

impl Form {
    async fn read(body: Body) -> Result<Self, ControlError> {
        let bytes = tokio::time::timeout(FORM_WITHIN, axum::body::to_bytes(body, FORM_BYTES)).await;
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

/// The files of the access's folder.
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
