//! The options and message formats of Docker's `syslog` log driver.

use std::{collections::BTreeMap, fmt, net::Ipv6Addr, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::{LogEntry, LogStream};

const DEFAULT_PORT: u16 = 514;
const OPTIONS: &str = "syslog-address syslog-facility syslog-format syslog-tls-ca-cert \
    syslog-tls-cert syslog-tls-key syslog-tls-skip-verify tag max-size max-file \
    labels labels-regex env env-regex mode max-buffer-size \
    cache-disabled cache-max-size cache-max-file cache-compress";
/// The facility names, in the order of their codes.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp \
    12 13 14 15 local0 local1 local2 local3 local4 local5 local6 local7";
const SEVERITY_ERROR: usize = 3;
const SEVERITY_INFO: usize = 6;
/// Keeps the longest message within one datagram.
const MAX_TAG_BYTES: usize = 1024;

/// The container that a tag template describes.
#[derive(Debug, Clone, Default)]
pub struct LogSource {
    /// The container's full ID.
    pub id: String,
    /// The container's name.
    pub name: String,
    /// The image ID.
    pub image_id: String,
    /// The image name.
    pub image_name: String,
}

/// The validated syslog options of one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Syslog {
    pub(crate) address: Address,
    pub(super) tls: TlsOptions,
    facility: usize,
    format: Format,
    tag: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Address {
    Udp(String, u16),
    Tcp(String, u16),
    Tls(String, u16),
    /// A datagram or stream socket.
    Unix(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TlsOptions {
    pub(super) ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub(super) identity: Option<(PathBuf, PathBuf)>,
    pub(super) skips_verification: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Format {
    Unix,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

impl Syslog {
    pub(crate) fn parse(
        options: &BTreeMap<String, String>,
        source: &LogSource,
    ) -> Result<Self, String> {
        if let Some(key) = options.keys().find(|key| !OPTIONS.split(' ').any(|it| it == *key)) {
            return Err(format!("unknown log opt '{key}' for syslog log driver"));
        }
        let get = |key: &str| options.get(key).map(String::as_str).filter(|it| !it.is_empty());
        let invalid = |key: &str, expected: &str| format!("invalid {key}: expected {expected}");
        let address = Address::parse(get("syslog-address").unwrap_or("unix:///dev/log"));
        let expected = "udp://HOST[:PORT], tcp://, tcp+tls://, unix:///PATH or unixgram:///PATH";
        let address = address.ok_or_else(|| invalid("syslog-address", expected))?;
        let name = get("syslog-facility").unwrap_or("daemon");
        let facility = FACILITIES
            .split(' ')
            .enumerate()
            .position(|(code, it)| it == name || name.parse() == Ok(code));
        let facility = facility
            .ok_or_else(|| invalid("syslog-facility", "a name such as local0, or 0 to 23"))?;
        let format = match get("syslog-format") {
            None => Format::Unix,
            Some("rfc3164") => Format::Rfc3164,
            Some("rfc5424") => Format::Rfc5424,
            Some("rfc5424micro") => Format::Rfc5424Micro,
            Some(_) => return Err(invalid("syslog-format", "rfc3164, rfc5424 or rfc5424micro")),
        };
        let identity = match (get("syslog-tls-cert"), get("syslog-tls-key")) {
            (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
            (None, None) => None,
            _ => return Err("syslog-tls-cert and syslog-tls-key must be set together".to_owned()),
        };
        let skips_verification = match get("syslog-tls-skip-verify") {
            None | Some("false" | "0") => false,
            Some("true" | "1") => true,
            Some(_) => return Err(invalid("syslog-tls-skip-verify", "true or false")),
        };
        let tls = TlsOptions {
            ca: get("syslog-tls-ca-cert").map(Into::into),
            identity,
            skips_verification,
        };
        let expected = "a short line with {{.ID}}, {{.FullID}}, {{.Name}}, {{.ImageID}}, \
                        {{.ImageFullID}}, {{.ImageName}} or {{.DaemonName}}";
        let tag = source
            .expand(get("tag").unwrap_or("{{.ID}}"))
            .ok_or_else(|| invalid("tag", expected))?;
        Ok(Self { address, tls, facility, format, tag })
    }

    /// An entry as it is sent, with its framing.
    pub(super) fn message(&self, entry: &LogEntry, hostname: &str, pid: u32) -> Vec<u8> {
        let severity =
            if entry.stream == LogStream::Error { SEVERITY_ERROR } else { SEVERITY_INFO };
        let (priority, tag) = (self.facility * 8 + severity, &self.tag);
        let at = jiff::Timestamp::from_nanosecond(entry.at_nanoseconds.into()).unwrap_or_default();
        let stamp = at.strftime("%b %e %H:%M:%S");
        let mut head = match self.format {
            Format::Unix => format!("<{priority}>{stamp} {tag}[{pid}]: "),
            Format::Rfc3164 => format!("<{priority}>{stamp} {hostname} {tag}[{pid}]: "),
            Format::Rfc5424 => format!("<{priority}>1 {at:.0} {hostname} {tag} {pid} {tag} - "),
            Format::Rfc5424Micro => {
                format!("<{priority}>1 {at:.6} {hostname} {tag} {pid} {tag} - ")
            }
        };
        // RFC 5425 prefixes the length.
        if let (Address::Tls(..), Format::Rfc5424 | Format::Rfc5424Micro) =
            (&self.address, self.format)
        {
            head = format!("{} {head}", head.len() + entry.line.len() + 1);
        }
        [head.as_bytes(), &entry.line, b"\n"].concat()
    }
}

impl LogSource {
    fn expand(&self, mut template: &str) -> Option<String> {
        fn short(id: &str) -> &str {
            id.trim_start_matches("sha256:").get(..12).unwrap_or(id)
        }
        let mut tag = String::new();
        while let Some((text, rest)) = template.split_once("{{") {
            let (field, rest) = rest.split_once("}}")?;
            tag.push_str(text);
            tag.push_str(match field.trim() {
                ".ID" => short(&self.id),
                ".FullID" | ".ContainerID" => &self.id,
                ".Name" => &self.name,
                ".ImageID" => short(&self.image_id),
                ".ImageFullID" | ".ContainerImageID" => &self.image_id,
                ".ImageName" | ".ContainerImageName" => &self.image_name,
                ".DaemonName" => "docker",
                _ => return None,
            });
            template = rest;
        }
        tag.push_str(template);
        (tag.len() <= MAX_TAG_BYTES && !tag.contains(char::is_control)).then_some(tag)
    }
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let address: fn(String, u16) -> Self = match scheme {
            "unix" | "unixgram" => return rest.starts_with('/').then(|| Self::Unix(rest.into())),
            "udp" => Self::Udp,
            "tcp" => Self::Tcp,
            "tcp+tls" => Self::Tls,
            _ => return None,
        };
        let rest = rest.trim_end_matches('/');
        let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (rest, DEFAULT_PORT),
        };
        let is_valid = match host.strip_prefix('[') {
            Some(ip) => ip.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
            None => host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it)),
        };
        (is_valid && !host.is_empty() && port > 0).then(|| address(host.to_owned(), port))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(host, port) => write!(formatter, "udp://{host}:{port}"),
            Self::Tcp(host, port) => write!(formatter, "tcp://{host}:{port}"),
            Self::Tls(host, port) => write!(formatter, "tcp+tls://{host}:{port}"),
            Self::Unix(path) => write!(formatter, "unix://{}", path.display()),
        }
    }
}
