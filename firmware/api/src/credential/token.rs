//! Bearer tokens, for browsers and clients without a certificate.

use axum::http::{HeaderMap, header};
use base64::{Engine, engine::general_purpose::STANDARD};

/// Extracts a `Bearer` token, or a `Basic` password with any user name.
pub fn bearer_token(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(value.trim().to_owned());
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(_, password)| password.to_owned())
}

#[cfg(test)]
mod tests {
    use bramble_cluster::{ClientCredential, ClientCredentials, Timestamp};
    use bramble_control::credentials::find;

    use super::*;
    use crate::fixture::credential;

    fn headers(authorization: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, authorization.parse().expect("a valid header"));
        headers
    }

    #[test]
    fn a_token_is_accepted_as_basic_or_bearer_auth() {
        // laptop:secret
        let by_password = headers("Basic bGFwdG9wOnNlY3JldA==");
        assert_eq!(bearer_token(&by_password).as_deref(), Some("secret"));
        assert_eq!(bearer_token(&headers("bearer secret")).as_deref(), Some("secret"));
        for invalid in ["Basic", "Basic !", "Basic c2VjcmV0", "Digest secret", "secret"] {
            assert_eq!(bearer_token(&headers(invalid)), None, "{invalid}");
        }
        assert_eq!(bearer_token(&HeaderMap::new()), None);
    }

    #[test]
    fn a_token_is_valid_until_its_credentials_expire() {
        let mut old = credential(2, "old", false);
        old.expires_at = Timestamp::from_millis(5);
        let none = ClientCredential { token: None, ..credential(3, "", false) };
        let credentials: ClientCredentials = [credential(1, "new", true), old, none]
            .into_iter()
            .map(|credential| (credential.id, credential))
            .collect();
        let find = |token, at| {
            find(&credentials, token, Timestamp::from_millis(at)).map(|it| it.is_read_only)
        };
        assert_eq!((find("new", 9), find("old", 4)), (Some(true), Some(false)));
        assert_eq!((find("old", 5), find("", 4), find("other", 4)), (None, None, None));
    }
}
