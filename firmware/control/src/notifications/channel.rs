//! Validates channels. Errors quote no input, because all of it is secret.

use bramble_api_types::notifications::ChannelRequest;
use bramble_cluster::notifications::{Channel, ChannelKind};
use bramble_http::Origin;
use hyper::Uri;
use rustls::pki_types::{CertificateDer, pem::PemObject};

use super::payload;

pub(super) fn parse(request: &ChannelRequest) -> Result<Channel, String> {
    let trim = |text: &String| text.trim_start_matches('\u{feff}').trim().to_owned();
    let mut channel = Channel {
        kind: request.kind.ok_or("invalid kind: expected ntfy, webhook, email or ping")?,
        url: trim(&request.url),
        username: trim(&request.username),
        password: request.password.clone(),
        from: trim(&request.from),
        to: request.to.iter().map(trim).collect(),
        template: trim(&request.template),
        ca: trim(&request.ca),
    };
    check_url(&channel)?;
    if [&channel.username, &channel.password].iter().any(|it| it.contains(char::is_control)) {
        return Err("invalid login: expected one line of text".into());
    }
    if !channel.ca.is_empty() && bramble_http::tls_config(authorities(&channel)).is_err() {
        return Err("invalid CA: expected certificates in PEM format".into());
    }
    match channel.kind {
        _ if channel.template.is_empty() => {}
        ChannelKind::Webhook => payload::check_template(&channel.template)?,
        _ => return Err("only a webhook has a template".into()),
    }
    if channel.kind == ChannelKind::Email {
        complete_email(&mut channel)?;
    } else if !channel.from.is_empty() || !channel.to.is_empty() {
        return Err("only email has a sender and recipients".into());
    }
    Ok(channel)
}

/// The server of a channel. A mail server is secure if it speaks TLS from the start.
pub(super) fn server(channel: &Channel) -> Option<Origin> {
    let uri: Uri = channel.url.parse().ok()?;
    let (is_secure, port) = match uri.scheme_str()? {
        _ if channel.kind != ChannelKind::Email => return Origin::of(&uri),
        "smtp" if uri.port_u16() != Some(465) => (false, 587),
        "smtp" | "smtps" => (true, 465),
        _ => return None,
    };
    let origin = Origin::parse(uri.authority()?.as_str(), is_secure)?;
    Some(Origin { port: uri.port_u16().unwrap_or(port), ..origin })
}

pub(super) fn authorities(channel: &Channel) -> Vec<CertificateDer<'static>> {
    let certificates = CertificateDer::pem_slice_iter(channel.ca.as_bytes());
    certificates.collect::<Result<_, _>>().unwrap_or_default()
}

fn check_url(channel: &Channel) -> Result<(), String> {
    let uri = channel.url.parse::<Uri>().unwrap_or_default();
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("invalid URL: enter the username and password separately".into());
    }
    let last = uri.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let (is_valid, expected) = match channel.kind {
        ChannelKind::Ntfy => (
            (1..=64).contains(&last.len())
                && last.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it)),
            "a server and a topic, such as https://ntfy.sh/TOPIC",
        ),
        ChannelKind::Email => {
            (last.is_empty() && uri.query().is_none(), "smtp://HOST[:PORT] or smtps://HOST[:PORT]")
        }
        ChannelKind::Webhook | ChannelKind::Ping => (true, "http://HOST/PATH or https://HOST/PATH"),
    };
    let is_valid = is_valid && server(channel).is_some() && !channel.url.contains('#');
    if is_valid { Ok(()) } else { Err(format!("invalid URL: expected {expected}")) }
}

fn complete_email(channel: &mut Channel) -> Result<(), &'static str> {
    let first = channel.to.first().ok_or("email needs a recipient")?;
    if channel.from.is_empty() {
        let sender = if is_address(&channel.username) { &channel.username } else { first };
        channel.from.clone_from(sender);
    }
    if !channel.to.iter().chain([&channel.from]).all(|it| is_address(it)) {
        return Err("invalid email address: expected only name@domain, in ASCII");
    }
    if channel.username.is_empty() != channel.password.is_empty() {
        return Err("a mail server's login needs both a username and a password");
    }
    Ok(())
}

fn is_address(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_graphic() && !"@<>(),;:\"\\".contains(letter);
    let is_valid = |part: &str| !part.is_empty() && part.chars().all(is_plain);
    text.split_once('@').is_some_and(|(name, domain)| is_valid(name) && is_valid(domain))
}
