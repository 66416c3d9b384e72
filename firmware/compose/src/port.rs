//! Short port syntax: `8080:80`, `127.0.0.1:3000-3005:3000-3005/udp`.

use std::net::IpAddr;

use serde_json::{Value, json};

/// Expands a port or range to long syntax.
pub(crate) fn ports(text: &str) -> Result<Vec<Value>, String> {
    let (rest, protocol) = match text.rsplit_once('/') {
        Some((rest, protocol)) => (rest, protocol.to_ascii_lowercase()),
        None => (text, "tcp".to_owned()),
    };
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(format!("invalid protocol `{protocol}`: expected tcp, udp or sctp"));
    }
    let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
    let (address, published) = rest.rsplit_once(':').unwrap_or(("", rest));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    if !address.is_empty() && address.parse::<IpAddr>().is_err() {
        return Err(format!("invalid IP address `{address}`"));
    }
    if target.is_empty() {
        return Err(format!("`{text}` has no container port"));
    }
    let (first, last) = range(target)?;
    let host = if published.is_empty() { None } else { Some(range(published)?) };
    let count = last - first;
    if let Some((first, last)) = host
        && last - first != count
        && count != 0
    {
        return Err(format!("`{text}` has two ranges of different lengths"));
    }
    let mut all: Vec<(String, Value)> = (0..=count)
        .map(|step| {
            let target = first + step;
            let mut port = json!({"mode": "ingress", "target": target, "protocol": protocol});
            if let Some((low, high)) = host {
                let is_choice = count == 0 && low != high;
                port["published"] = match is_choice {
                    true => format!("{low}-{high}").into(),
                    false => (low + step).to_string().into(),
                };
            }
            if !address.is_empty() {
                port["host_ip"] = address.into();
            }
            (format!("{target}/{protocol}"), port)
        })
        .collect();
    // Docker sorts them as strings.
    all.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(all.into_iter().map(|(_, port)| port).collect())
}

/// Counts the ports in a specification. An invalid one counts as one port.
pub(crate) fn count(text: &str) -> usize {
    let target = text.split('/').next().and_then(|text| text.rsplit(':').next());
    let (first, last) = target.and_then(|target| range(target).ok()).unwrap_or_default();
    usize::try_from(last - first).unwrap_or_default() + 1
}

fn range(text: &str) -> Result<(u32, u32), String> {
    let port = |text: &str| {
        text.parse::<u16>()
            .map(u32::from)
            .map_err(|_| format!("invalid port `{text}`: expected a number up to 65535"))
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (port(first)?, port(last)?);
    if last < first {
        Err(format!("invalid port range `{text}`: the end is lower than the start"))
    } else {
        Ok((first, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_counted_without_expansion() {
        for (text, number) in [("80", 1), ("1.2.3.4:1-9:11-19/udp", 9), ("1-9:80", 1), ("x", 1)] {
            assert_eq!(count(text), number, "{text}");
        }
    }

    #[test]
    fn short_port_syntax_is_expanded() {
        let all = |text| ports(text).expect("valid");
        assert_eq!(
            all("8080:80"),
            [json!({"mode": "ingress", "target": 80, "published": "8080", "protocol": "tcp"})]
        );
        assert_eq!(all("80"), [json!({"mode": "ingress", "target": 80, "protocol": "tcp"})]);
        let range = all("127.0.0.1:5000-5001:6000-6001/udp");
        assert_eq!((range.len(), &range[1]["published"]), (2, &json!("5001")));
        assert_eq!(range[0]["host_ip"], "127.0.0.1");
        assert_eq!(all("8000-9000:80")[0]["published"], "8000-9000");
        assert_eq!(all("[::1]:80:80")[0]["host_ip"], "::1");
        for text in ["", "x", "80:70000", "1-2:3-5", "9-8", "80/icmp", "nine.lives:80:80", "8080:"]
        {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
