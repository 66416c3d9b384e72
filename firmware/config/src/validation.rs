//! Validates individual values. Error messages never contain the value.

use std::net::SocketAddr;

use serde::{Deserialize, Deserializer, de::Error};

pub(crate) const BACKSLASH: &str = "a backslash in double quotes starts an escape sequence: put \
     the value in single quotes, 'like\\this'";

/// The longest key that a message quotes. A longer one may be a secret on the wrong side of the
/// equals sign.
const KEY_SHOWN_MAX: usize = 24;
/// The kernel's length limit for interface names.
const INTERFACE_MAX: usize = 15;

pub(super) fn hostname<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    text(
        deserializer,
        is_hostname,
        "invalid hostname: expected at most 63 letters, digits and hyphens",
    )
}

pub(super) fn interface<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    text(deserializer, is_interface, "invalid interface name: expected a name such as eth0")
}

pub(super) fn passphrase<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let rule = "invalid WPA2 password: expected 8 to 63 printable ASCII characters or 64 hexadecimal \
         digits";
    match String::deserialize(deserializer)? {
        text if is_passphrase(&text) => Ok(Some(text)),
        // The result of an unintended escape sequence such as `\n`.
        text if text.contains(char::is_control) => {
            Err(D::Error::custom(format!("{rule}; {BACKSLASH}")))
        }
        _ => Err(D::Error::custom(rule)),
    }
}

pub(super) fn admin_password<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let is_valid = |text: &str| text.chars().count() >= 8 && text.len() <= 256;
    text(deserializer, is_valid, "the admin password must have 8 to 256 characters")
}

pub(super) fn country<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let is_country =
        |text: &str| text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_alphabetic());
    let rule = "invalid country code: expected two letters, such as DE";
    Ok(text(deserializer, is_country, rule)?.map(|code| code.to_ascii_uppercase()))
}

pub(super) fn ssid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let is_ssid = |text: &str| (1..=32).contains(&text.len());
    Ok(text(deserializer, is_ssid, "invalid SSID: expected 1 to 32 bytes")?.unwrap_or_default())
}

pub(super) fn mqtt_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let rule = "invalid URL: expected mqtt://host[:port] or mqtts://host[:port]";
    Ok(text(deserializer, is_mqtt_url, rule)?.unwrap_or_default())
}

pub(super) fn registries<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    let rule = "invalid registry: expected a host and port, such as nas.home:5000";
    texts(deserializer, is_host_and_port, rule)
}

pub(super) fn mirrors<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let is_mirror = |url: &str| {
        let authority = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        authority.is_some_and(|authority| {
            is_host_and_port(authority.strip_suffix('/').unwrap_or(authority))
        })
    };
    texts(deserializer, is_mirror, "invalid mirror: expected https://host[:port]")
}

pub(super) fn proxy<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    let is_proxy = |url: &str| {
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let authority =
            rest.map(|rest| rest.rsplit_once('@').map_or(rest, |(_, authority)| authority));
        authority.is_some_and(|authority| {
            is_host_and_port(authority.strip_suffix('/').unwrap_or(authority))
        })
    };
    text(
        deserializer,
        is_proxy,
        "invalid proxy: expected http://host:port or http://user:password@host:port",
    )
}

/// An address with a port; `off` gives `None`.
pub(super) fn api_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text == "off" {
        return Ok(None);
    }
    let rule = "invalid listen address: expected an address and port, such as 0.0.0.0:2376, or off";
    text.parse().map(Some).map_err(|_| D::Error::custom(rule))
}

pub(super) fn vlan<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u16>, D::Error> {
    match u16::deserialize(deserializer) {
        Ok(number @ 1..=4094) => Ok(Some(number)),
        _ => Err(D::Error::custom("invalid VLAN ID: expected a number from 1 to 4094")),
    }
}

pub(super) fn servers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    texts(deserializer, is_server, "invalid time server: expected a hostname or IP address")
}

fn texts<'de, D: Deserializer<'de>>(
    deserializer: D,
    is_valid: impl Fn(&str) -> bool,
    rule: &str,
) -> Result<Vec<String>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    match texts.iter().all(|text| is_valid(text)) {
        true => Ok(texts),
        false => Err(D::Error::custom(rule)),
    }
}

fn text<'de, D: Deserializer<'de>>(
    deserializer: D,
    is_valid: impl Fn(&str) -> bool,
    rule: &str,
) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if is_valid(&text) { Ok(Some(text)) } else { Err(D::Error::custom(rule)) }
}

/// Whether this is a single-label hostname according to RFC 1123.
fn is_hostname(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=63).contains(&name.len())
        && name.bytes().all(is_valid)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

fn is_interface(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_graphic() && byte != b'/' && byte != b':';
    (1..=INTERFACE_MAX).contains(&name.len())
        && name.bytes().all(is_valid)
        && name != "."
        && name != ".."
}

fn is_passphrase(text: &str) -> bool {
    let is_printable = |byte: u8| (b' '..=b'~').contains(&byte);
    match text.len() {
        8..=63 => text.bytes().all(is_printable),
        64 => text.bytes().all(|byte| byte.is_ascii_hexdigit()),
        _ => false,
    }
}

fn is_mqtt_url(url: &str) -> bool {
    let rest = url.strip_prefix("mqtts://").or_else(|| url.strip_prefix("mqtt://"));
    let Some(rest) = rest else { return false };
    is_host_and_port(rest.strip_suffix('/').unwrap_or(rest))
}

/// Whether this is a host with an optional port.
fn is_host_and_port(rest: &str) -> bool {
    let (host, port) = match rest.rsplit_once(':') {
        // The colons of an IPv6 address are inside brackets.
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (rest, None),
    };
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_domain(host),
    };
    host && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port != 0))
}

fn is_server(name: &str) -> bool {
    is_domain(name) || name.parse::<std::net::IpAddr>().is_ok()
}

/// Whether this is a domain name or an IPv4 address.
fn is_domain(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    (1..=253).contains(&name.len()) && name.bytes().all(is_valid) && !name.starts_with(['-', '.'])
}

/// Formats a parse error with its line number. `toml`'s own display would quote secrets.
pub(super) fn locate(text: &str, error: &toml::de::Error) -> String {
    let message = redact(error.message());
    match error.span() {
        Some(span) => format!("line {}: {message}", line_at(text, span.start)),
        None => message,
    }
}

/// The number of the line that the byte at `offset` is in.
pub(super) fn line_at(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().get(..offset).unwrap_or(text.as_bytes());
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

/// Redacts the value from a parser message such as `invalid type: string "hunter2", expected a
/// boolean`.
pub(super) fn redact(message: &str) -> String {
    let message = message.trim();
    for prefix in ["invalid type: ", "invalid value: "] {
        if let Some(rest) = message.strip_prefix(prefix) {
            let kind = rest.split([' ', ',']).next().unwrap_or("value");
            let expected =
                rest.rsplit_once(", expected ").map_or("a different value", |(_, end)| end);
            return format!("unexpected {kind}: expected {expected}");
        }
    }
    match unknown_key(message) {
        Some((key, rest)) => format!("unknown key {}{rest}", display_key(key)),
        None if message.starts_with("unknown variant `") => {
            let expected =
                message.rsplit_once(", expected ").map_or("a different value", |(_, end)| end);
            format!("expected {expected}")
        }
        None => message.lines().next().unwrap_or_default().to_owned(),
    }
}

/// Decodes serde's message for an unknown key into the key and the rest of the message.
pub(super) fn unknown_key(message: &str) -> Option<(&str, &str)> {
    message.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'))
}

/// Formats a key for an error message.
pub(super) fn display_key(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    match key.len() <= KEY_SHOWN_MAX && key.bytes().all(is_plain) {
        true => format!("`{key}`"),
        false => "(name not shown)".to_owned(),
    }
}
