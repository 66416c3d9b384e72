//! Validates changes of the ACME settings. Errors repeat no URL or token.

use std::net::SocketAddr;

use bramble_api_types::acme::{AcmeConfig, AcmeUpdate};
use bramble_cluster::acme::{AcmeDns, AcmeSettings, DnsProvider};
use bramble_http::Origin;
use hyper::Uri;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, DnsName, pem::PemObject},
};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
const TEXT_BYTES_MAX: usize = 512;
const CA_BYTES_MAX: usize = 32 * 1_024;
const LIST_MAX: usize = 16;

/// The certificates in a PEM text; `None` if it is malformed.
pub fn parse_certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::ok).collect()
}

pub(super) fn describe(settings: &AcmeSettings) -> AcmeConfig {
    let dns = settings.dns.as_ref();
    AcmeConfig {
        enabled: settings.is_enabled,
        directory: directory(&settings.directory).to_owned(),
        ca_certificates: settings.ca_certificates.clone(),
        email: settings.email.clone(),
        dns_provider: dns.map_or("", |dns| dns.provider.name()).to_owned(),
        dns_api: dns.map(|dns| dns.api.clone()).unwrap_or_default(),
        dns_resolvers: dns.iter().flat_map(|dns| &dns.resolvers).map(|it| it.to_string()).collect(),
        wildcards: settings.wildcards.iter().cloned().collect(),
    }
}

pub(super) fn merge(old: &AcmeSettings, update: AcmeUpdate) -> Result<AcmeSettings, String> {
    let mut lists = [&update.wildcards, &update.dns_resolvers].into_iter().flatten();
    if lists.any(|list| list.len() > LIST_MAX) {
        return Err(format!("too many wildcard domains or resolvers: the limit is {LIST_MAX}"));
    }
    let address = directory(update.directory.as_ref().unwrap_or(&old.directory).trim());
    let pem = update.ca_certificates.as_ref().unwrap_or(&old.ca_certificates);
    let settings = AcmeSettings {
        is_enabled: update.enabled.unwrap_or(old.is_enabled),
        directory: url("directory", address)?,
        ca_certificates: ca_certificates(pem)?,
        email: email(update.email.as_ref().unwrap_or(&old.email).trim())?,
        dns: dns(old.dns.as_ref(), &update)?,
        wildcards: match &update.wildcards {
            Some(domains) => domains.iter().map(|it| wildcard(it)).collect::<Result<_, _>>()?,
            None => old.wildcards.clone(),
        },
    };
    if settings.dns.is_none() && !settings.wildcards.is_empty() {
        return Err("wildcard certificates require a DNS provider".to_owned());
    }
    Ok(settings)
}

fn dns(old: Option<&AcmeDns>, update: &AcmeUpdate) -> Result<Option<AcmeDns>, String> {
    let token = update.dns_token.as_deref().unwrap_or("").trim();
    let provider = match update.dns_provider.as_deref() {
        Some("" | "none") => return Ok(None),
        Some(name) => (DnsProvider::ALL.into_iter())
            .find(|provider| provider.name().eq_ignore_ascii_case(name))
            .ok_or("invalid DNS provider: expected cloudflare, desec, duckdns or none")?,
        None => match (old, &update.dns_api, &update.dns_resolvers) {
            (Some(old), ..) => old.provider,
            (None, None, None) if token.is_empty() => return Ok(None),
            (None, ..) => return Err("DNS settings require a DNS provider".to_owned()),
        },
    };
    let same = old.filter(|old| old.provider == provider);
    let api = match update.dns_api.as_deref().map(str::trim) {
        Some("") => String::new(),
        Some(api) => url("DNS API", api)?,
        None => same.map(|old| old.api.clone()).unwrap_or_default(),
    };
    let is_plain = token.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.~=".contains(&it));
    // A stored token is never sent to another server.
    let token = match same.filter(|old| old.api == api) {
        Some(old) if token.is_empty() => old.token.clone(),
        None if token.is_empty() => {
            return Err("a DNS token is required when the provider or its URL changes".to_owned());
        }
        _ if is_plain && token.len() <= TEXT_BYTES_MAX => token.as_bytes().to_vec().into(),
        _ => return Err("invalid DNS token: expected the token alone, without quotes".to_owned()),
    };
    let resolvers = match &update.dns_resolvers {
        Some(all) => all.iter().map(|it| resolver(it.trim())).collect::<Result<_, _>>()?,
        None => old.map(|old| old.resolvers.clone()).unwrap_or_default(),
    };
    Ok(Some(AcmeDns { provider, token, api, resolvers }))
}

fn directory(text: &str) -> &str {
    match text {
        "" | "letsencrypt" => LETS_ENCRYPT,
        "letsencrypt-staging" => LETS_ENCRYPT_STAGING,
        url => url,
    }
}

fn url(field: &str, text: &str) -> Result<String, String> {
    let origin = text.parse::<Uri>().ok().as_ref().and_then(Origin::of);
    let is_protected = origin.is_some_and(|origin| origin.is_secure || origin.is_loopback());
    match is_protected && text.len() <= TEXT_BYTES_MAX && !text.contains(['?', '#']) {
        true => Ok(text.to_owned()),
        false => Err(format!("invalid {field} URL: expected https://HOST/PATH")),
    }
}

fn ca_certificates(pem: &str) -> Result<String, String> {
    let pem = pem.trim_start_matches('\u{feff}').trim();
    let is_valid = |all: Vec<CertificateDer<'static>>| {
        matches!(RootCertStore::empty().add_parsable_certificates(all), (1.., 0))
    };
    let reason = if pem.len() > CA_BYTES_MAX {
        "the limit is 32 KiB"
    } else if pem.contains("PRIVATE KEY") {
        "remove the private key"
    } else if pem.is_empty() || parse_certificates(pem).is_some_and(is_valid) {
        return Ok(pem.to_owned());
    } else {
        "expected PEM, starting with -----BEGIN CERTIFICATE-----"
    };
    Err(format!("invalid CA certificates: {reason}"))
}

fn email(text: &str) -> Result<String, String> {
    let is_valid = text.split_once('@').is_some_and(|(user, domain)| {
        let is_plain = user.bytes().all(|it| it.is_ascii_graphic() && !b",:<>?".contains(&it));
        is_plain && (1..=64).contains(&user.len()) && is_domain(domain)
    });
    match is_valid || text.is_empty() {
        true => Ok(text.to_owned()),
        false => Err("invalid email address: expected NAME@DOMAIN".to_owned()),
    }
}

fn wildcard(text: &str) -> Result<String, String> {
    let text = text.trim();
    let domain = text.strip_prefix("*.").unwrap_or(text).trim_end_matches('.').to_lowercase();
    match is_domain(&domain) && !domain.ends_with(".local") {
        true => Ok(domain),
        false => Err(format!("invalid wildcard `{text:.80}`: expected a domain like example.org")),
    }
}

fn is_domain(text: &str) -> bool {
    text.contains('.') && DnsName::try_from(text).is_ok()
}

fn resolver(text: &str) -> Result<SocketAddr, String> {
    (text.parse::<SocketAddr>().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 53))))
        .map_err(|_| format!("invalid DNS resolver `{text:.80}`: expected IP or IP:PORT"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{AcmeSettings, describe, merge};

    fn changed(old: &AcmeSettings, update: Value) -> Result<AcmeSettings, String> {
        merge(old, serde_json::from_value(update).unwrap())
    }

    fn configured() -> AcmeSettings {
        let update = json!({
            "DnsProvider": "deSEC", "DnsToken": "hunter2\r\n",
            "DnsResolvers": ["::1"], "Wildcards": ["*.Example.org."],
        });
        changed(&AcmeSettings::default(), update).unwrap()
    }

    #[test]
    fn displayed_settings_hide_the_token_and_can_be_saved_unchanged() {
        let settings = configured();
        let displayed = json!(describe(&settings));
        assert!(!format!("{displayed} {settings:?}").contains("hunter2"));
        assert_eq!(displayed["Wildcards"], json!(["example.org"]));
        assert!(!settings.is_enabled);
        assert_eq!(changed(&settings, displayed).unwrap(), settings);
        assert_eq!(changed(&settings, json!({})).unwrap(), settings);
    }

    #[test]
    fn invalid_settings_are_refused_without_repeating_secrets() {
        for (update, expected) in [
            (json!({"Directory": "http://ca.invalid/dir"}), "expected https"),
            (json!({"Directory": "https://me:hunter2@ca.invalid"}), "expected https"),
            (json!({"DnsApi": "https://dns.invalid/?token=hunter2"}), "expected https"),
            (json!({"DnsApi": "https://dns.invalid"}), "token is required"),
            (json!({"DnsProvider": "duckdns"}), "token is required"),
            (json!({"DnsProvider": "hunter2"}), "expected cloudflare"),
            (json!({"DnsProvider": "none"}), "wildcard certificates require"),
            (json!({"DnsToken": "hunter2&clear=true"}), "invalid DNS token"),
            (json!({"DnsResolvers": ["router"]}), "expected IP"),
            (json!({"Wildcards": ["*.*.example.org"]}), "invalid wildcard"),
            (json!({"Wildcards": vec!["example.org"; 17]}), "the limit is 16"),
            (json!({"Email": "a@b.org,c@d.org"}), "invalid email"),
            (json!({"CaCertificates": "hunter2"}), "expected PEM"),
            (json!({"CaCertificates": "PRIVATE KEY hunter2"}), "remove the private key"),
        ] {
            let error = changed(&configured(), update).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
