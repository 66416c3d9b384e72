//! Registry authentication: basic credentials and bearer tokens.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use form_urlencoded::Serializer;
use hyper::{
    Method, Request,
    header::{self, HeaderValue},
};
use serde::Deserialize;

use super::Credentials;

/// Maximum size of a token response.
pub(super) const RESPONSE_BYTES: usize = 256 << 10;
/// The OAuth client ID.
const CLIENT: &str = "bramble";

/// The `Authorization` header for basic authentication.
pub(super) fn basic(credentials: &Credentials) -> HeaderValue {
    let Credentials { username, password, .. } = credentials;
    let text = format!("Basic {}", STANDARD.encode(format!("{username}:{password}")));
    secret(&text)
}

/// Builds a token request. Returns `None` if `realm` is not a valid URL.
pub(super) fn request(
    realm: &str,
    service: Option<&str>,
    scopes: &[String],
    credentials: Option<&Credentials>,
) -> Option<(Request<()>, Bytes)> {
    let mut form = Serializer::new(String::new());
    form.extend_pairs(service.map(|service| ("service", service)));
    let identity = credentials.map(|it| it.identity_token.as_str()).filter(|it| !it.is_empty());
    if let Some(identity) = identity {
        form.append_pair("client_id", CLIENT).append_pair("grant_type", "refresh_token");
        form.append_pair("refresh_token", identity).append_pair("scope", &scopes.join(" "));
        let request = Request::builder()
            .method(Method::POST)
            .uri(realm)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        return Some((request.body(()).ok()?, Bytes::from(form.finish())));
    }
    form.extend_pairs(scopes.iter().map(|scope| ("scope", scope)));
    let separator = if realm.contains('?') { '&' } else { '?' };
    let mut request = Request::builder().uri(format!("{realm}{separator}{}", form.finish()));
    if let Some(credentials) = credentials {
        request = request.header(header::AUTHORIZATION, basic(credentials));
    }
    Some((request.body(()).ok()?, Bytes::new()))
}

#[derive(Deserialize)]
struct RawToken {
    token: Option<String>,
    access_token: Option<String>,
}

/// Converts a token response to an `Authorization` header.
pub(super) fn read(response: &[u8]) -> Option<HeaderValue> {
    let RawToken { token, access_token } = serde_json::from_slice(response).ok()?;
    let token = token.or(access_token).filter(|token| !token.is_empty())?;
    let is_plain = token.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| secret(&format!("Bearer {token}")))
}

/// A header that is never printed.
fn secret(text: &str) -> HeaderValue {
    let value = HeaderValue::from_str(text);
    let mut value = value.unwrap_or_else(|_| HeaderValue::from_static(""));
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::{Credentials, basic, read, request};

    #[test]
    fn token_requests_use_the_available_credentials() {
        let realm = "https://auth.docker.io/token";
        let scopes = ["repository:library/nginx:pull".to_owned()];
        let (anonymous, _) = request(realm, Some("registry"), &scopes, None).unwrap();
        assert_eq!(
            anonymous.uri(),
            "https://auth.docker.io/token?service=registry&scope=repository%3Alibrary%2Fnginx%3Apull"
        );
        assert!(anonymous.headers().is_empty());
        let user = Credentials { username: "a".into(), password: "b".into(), ..Default::default() };
        let (named, _) = request(realm, None, &scopes, Some(&user)).unwrap();
        assert_eq!(named.headers()["authorization"], "Basic YTpi");
        assert!(!format!("{:?}", (basic(&user), &user)).contains("YTpi"));
        let known = Credentials { identity_token: "x y".into(), ..user };
        let (post, form) = request(realm, None, &scopes, Some(&known)).unwrap();
        assert!(post.headers().get("authorization").is_none());
        assert!(String::from_utf8_lossy(&form).contains("refresh_token=x+y"));
        assert!(request("no address", None, &scopes, None).is_none());
    }

    #[test]
    fn both_token_field_names_are_accepted() {
        assert_eq!(read(br#"{"token":"abc"}"#).unwrap(), "Bearer abc");
        assert_eq!(read(br#"{"access_token":"abc","expires_in":300}"#).unwrap(), "Bearer abc");
        for bad in ["", "{}", r#"{"token":""}"#, r#"{"token":"a\nb"}"#] {
            assert!(read(bad.as_bytes()).is_none(), "{bad}");
        }
    }
}
