//! Parses a registry's `WWW-Authenticate` headers.

use hyper::{HeaderMap, header};

/// Maximum header length.
const HEADER_CHARACTERS: usize = 8_192;

/// An authentication challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    /// HTTP basic authentication.
    Basic,
    /// A bearer token from a token service.
    Bearer {
        /// The token service's URL.
        realm: String,
        /// The `service` parameter for the token request.
        service: Option<String>,
    },
}

/// The best supported challenge in a response. Bearer is preferred.
pub(super) fn parse(headers: &HeaderMap) -> Option<Challenge> {
    let values = headers.get_all(header::WWW_AUTHENTICATE).iter();
    let mut challenges: Vec<_> =
        values.filter_map(|value| parse_one(value.to_str().ok()?)).collect();
    challenges.sort_by_key(|challenge| *challenge == Challenge::Basic);
    challenges.into_iter().next()
}

fn parse_one(text: &str) -> Option<Challenge> {
    if text.len() > HEADER_CHARACTERS {
        return None;
    }
    let (scheme, rest) = text.trim().split_once(' ').unwrap_or_else(|| (text.trim(), ""));
    if scheme.eq_ignore_ascii_case("basic") {
        return Some(Challenge::Basic);
    }
    if !scheme.eq_ignore_ascii_case("bearer") {
        return None;
    }
    let (mut realm, mut service) = (None, None);
    for (name, value) in parameters(rest) {
        match name.to_ascii_lowercase().as_str() {
            "realm" => realm = Some(value),
            "service" => service = Some(value),
            _ => {}
        }
    }
    Some(Challenge::Bearer { realm: realm?, service })
}

/// `name="value"` or `name=value`, separated by commas; quoted values may hold commas.
fn parameters(mut text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    while let Some((name, rest)) = text.split_once('=') {
        let name = name.trim_matches([' ', ',']).to_owned();
        let mut value = String::new();
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut characters = quoted.char_indices();
            let mut end = quoted.len();
            while let Some((index, character)) = characters.next() {
                match character {
                    '"' => {
                        end = index + 1;
                        break;
                    }
                    '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
                    _ => value.push(character),
                }
            }
            text = &quoted[end..];
        } else {
            let (plain, after) = rest.split_once(',').unwrap_or((rest, ""));
            value.push_str(plain.trim());
            text = after;
        }
        found.push((name, value));
    }
    found
}

#[cfg(test)]
mod tests {
    use hyper::{HeaderMap, header::WWW_AUTHENTICATE};
    use proptest::prelude::proptest;

    use super::{Challenge, parse, parse_one};

    #[test]
    fn tokens_are_preferred_to_passwords() {
        let mut headers = HeaderMap::new();
        assert_eq!(parse(&headers), None);
        headers.append(WWW_AUTHENTICATE, "Basic realm=\"x\"".parse().unwrap());
        assert_eq!(parse(&headers), Some(Challenge::Basic));
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:a/b:pull,push""#;
        headers.append(WWW_AUTHENTICATE, hub.parse().unwrap());
        let realm = "https://auth.docker.io/token".to_owned();
        let service = Some("registry.docker.io".to_owned());
        assert_eq!(parse(&headers), Some(Challenge::Bearer { realm, service }));
    }

    #[test]
    fn invalid_challenges_are_ignored() {
        for text in ["", "Negotiate", "Bearer", "Bearer service=\"a\"", "Bearer realm"] {
            assert_eq!(parse_one(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_without_a_panic(text in "(Bearer )?[ a-c=,\"\\\\é]{0,40}") {
            let _ = parse_one(&text);
        }
    }
}
