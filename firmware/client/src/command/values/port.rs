//! Parses and formats published ports: `-p 8080:80/tcp`, `-p published=8080,target=80,mode=host`.

use anyhow::{Result, anyhow, bail};
use bramble_api_types::endpoint::Port;

/// Parses a `--publish` value. A range expands to several ports.
pub(in crate::command) fn ports(text: &str) -> Result<Vec<Port>> {
    if text.contains('=') { Ok(vec![parse_long(text)?]) } else { parse_short(text) }
}

/// Formats the ports of one mode, `ingress` (every node) or `host`, as `*:8080->80/tcp`.
pub(in crate::command) fn published(ports: &[Port], mode: &str) -> String {
    let ports = ports.iter().filter(|port| port.publish_mode == mode);
    let texts = ports
        .map(|port| format!("*:{}->{}/{}", port.published_port, port.target_port, port.protocol));
    texts.collect::<Vec<_>>().join(", ")
}

fn parse_long(text: &str) -> Result<Port> {
    let mut port =
        Port { protocol: "tcp".to_owned(), publish_mode: "ingress".to_owned(), ..Port::default() };
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("target", value)) => port.target_port = number(text, value)?,
            Some(("published", value)) => port.published_port = number(text, value)?,
            Some(("protocol", value)) => port.protocol = protocol(text, value)?,
            Some(("mode", value @ ("ingress" | "host"))) => {
                value.clone_into(&mut port.publish_mode)
            }
            Some(("name", value)) => value.clone_into(&mut port.name),
            _ => bail!("invalid port `{text}`: unrecognized option `{part}`"),
        }
    }
    if port.target_port == 0 {
        bail!("invalid port `{text}`: target=<port in the container> is missing");
    }
    Ok(port)
}

fn parse_short(text: &str) -> Result<Vec<Port>> {
    let (ports, name) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol(text, name)?;
    let (published, target) = ports.split_once(':').unwrap_or(("", ports));
    if target.contains(':') {
        bail!(
            "invalid port `{text}`: services are published on all addresses, so omit the IP \
             address"
        );
    }
    let targets = range(text, target)?;
    let published_range = if published.is_empty() { 0..=0 } else { range(text, published)? };
    let is_dynamic = published.is_empty();
    if !is_dynamic && published_range.clone().count() != targets.clone().count() {
        bail!("invalid port `{text}`: the two ranges differ in length");
    }
    let first = *published_range.start();
    Ok(targets
        .enumerate()
        .map(|(index, target_port)| Port {
            protocol: protocol.clone(),
            target_port,
            published_port: if is_dynamic { 0 } else { first + index as u64 },
            publish_mode: "ingress".to_owned(),
            ..Port::default()
        })
        .collect())
}

fn range(text: &str, part: &str) -> Result<std::ops::RangeInclusive<u64>> {
    let (first, last) = part.split_once('-').unwrap_or((part, part));
    let (first, last) = (number(text, first)?, number(text, last)?);
    if first > last {
        bail!("invalid port `{text}`: the end of the range is lower than its start");
    }
    Ok(first..=last)
}

fn number(text: &str, part: &str) -> Result<u64> {
    part.parse::<u16>()
        .ok()
        .filter(|port| *port != 0)
        .map(u64::from)
        .ok_or_else(|| anyhow!("invalid port `{text}`: `{part}` must be between 1 and 65535"))
}

fn protocol(text: &str, name: &str) -> Result<String> {
    match name {
        "tcp" | "udp" | "sctp" => Ok(name.to_owned()),
        _ => bail!("invalid port `{text}`: unknown protocol `{name}`, expected tcp, udp or sctp"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(u64, u64)> {
        let ports = ports(text).expect("valid");
        ports.iter().map(|port| (port.published_port, port.target_port)).collect()
    }

    #[test]
    fn ports_are_read() -> Result<()> {
        assert_eq!(pairs("8080:80"), [(8080, 80)]);
        assert_eq!(pairs("80"), [(0, 80)]);
        assert_eq!(pairs("8000-8001:80-81"), [(8000, 80), (8001, 81)]);
        assert_eq!(ports("53:53/udp")?[0].protocol, "udp");
        assert_eq!(ports("published=1,target=2,mode=host")?[0].publish_mode, "host");
        Ok(())
    }

    #[test]
    fn ports_are_shown_by_their_mode() -> Result<()> {
        let ports = [ports("8080:80")?, ports("published=90,target=91,mode=host")?].concat();
        assert_eq!(published(&ports, "ingress"), "*:8080->80/tcp");
        assert_eq!(published(&ports, "host"), "*:90->91/tcp");
        Ok(())
    }

    #[test]
    fn invalid_ports_are_rejected() {
        for text in [
            "",
            "0:80",
            "80:0",
            "70000:80",
            "a:80",
            "80:80/icmp",
            "1.2.3.4:80:80",
            "82-81:80-81",
            "80-81:80",
            "target=80,mode=everywhere",
            "published=80",
            "target=0",
        ] {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
