//! Parsers for command-line values in Docker's syntax.

pub(super) mod mount;
pub(super) mod port;
pub(super) mod secret_or_config;

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, anyhow, bail};
use bramble_api_types::{
    attachment::NetworkAttachment,
    container::Ulimit,
    task_spec::{Preference, Spread},
};
use bramble_units::{DurationSyntax, parse_decimal, parse_duration};

/// Parses a Go duration, such as `1m30s`, `1.5h` or `0`, into nanoseconds.
pub(super) fn duration(text: &str) -> Result<i64, String> {
    let duration = parse_duration(text, DurationSyntax::Go);
    duration.and_then(|duration| duration.as_nanos().try_into().ok()).ok_or_else(|| {
        format!("invalid duration `{text}`: expected a value such as 10s, 1m30s or 500ms")
    })
}

/// Parses a size, such as `64m`, `1.5g` or `512k`, into bytes. Units are powers of 1024.
pub(super) fn bytes(text: &str) -> Result<i64, String> {
    let bytes = bramble_units::parse_size(text).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| {
        format!("invalid size `{text}`: expected a value such as 64m, 1.5g or 1048576")
    })
}

/// Parses a number of cores, such as `0.5`, into nano-CPUs.
pub(super) fn cpus(text: &str) -> Result<i64, String> {
    parse_decimal(text, 1_000_000_000)
        .and_then(|billionths| billionths.try_into().ok())
        .ok_or_else(|| format!("invalid CPU count `{text}`: expected a number such as 0.5"))
}

/// Parses `name=value` and `name` arguments into a map.
pub(super) fn labels(texts: &[String]) -> BTreeMap<String, String> {
    let split = |text: &String| {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        (name.to_owned(), value.to_owned())
    };
    texts.iter().map(split).collect()
}

/// Keeps `NAME=value` unchanged. A bare `NAME` takes its value from this process's environment, if
/// it is set there.
pub(super) fn environment(texts: &[String]) -> Vec<String> {
    texts
        .iter()
        .filter_map(|text| {
            if text.contains('=') {
                return Some(text.clone());
            }
            std::env::var(text).ok().map(|value| format!("{text}={value}"))
        })
        .collect()
}

/// Reads an environment file, skipping blank lines and comments.
pub(super) fn environment_file(path: &Path) -> Result<Vec<String>> {
    let text = super::text_file::read(path)
        .with_context(|| format!("cannot read the environment file {}", path.display()))?;
    let lines = text.lines().map(str::trim_start);
    let lines: Vec<String> = lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect();
    if let Some(line) = lines.iter().find(|line| line.starts_with('=')) {
        bail!("{}: `{line}` has no name before the =", path.display());
    }
    Ok(environment(&lines))
}

/// Converts `name:address` or `name=address` to the `/etc/hosts` format, `address name`.
pub(super) fn host(text: &str) -> Result<String> {
    let (name, address) = text
        .split_once('=')
        .or_else(|| text.split_once(':'))
        .ok_or_else(|| anyhow!("invalid host `{text}`: expected name:address"))?;
    let address = address.trim_start_matches('[').trim_end_matches(']');
    address
        .parse::<std::net::IpAddr>()
        .with_context(|| format!("invalid host `{text}`: `{address}` is not an IP address"))?;
    Ok(format!("{address} {name}"))
}

/// Parses `nofile=1024:2048`. A single number sets both the soft and the hard limit.
pub(super) fn ulimit(text: &str) -> Result<Ulimit> {
    let invalid = || anyhow!("invalid ulimit `{text}`: expected name=soft[:hard]");
    let (name, limits) = text.split_once('=').ok_or_else(invalid)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let number = |text: &str| text.parse::<i64>().map_err(|_| invalid());
    Ok(Ulimit { name: name.to_owned(), soft: number(soft)?, hard: number(hard)? })
}

/// Parses a placement preference, such as `spread=node.labels.room`.
pub(super) fn preference(text: &str) -> Result<Preference> {
    let Some(descriptor) = text.strip_prefix("spread=") else {
        bail!("invalid placement preference `{text}`: expected spread=node.labels.<name>");
    };
    Ok(Preference { spread: Spread { spread_descriptor: descriptor.to_owned() } })
}

/// Parses a network attachment: `name` or `name=net,alias=web`.
pub(super) fn network(text: &str) -> Result<NetworkAttachment> {
    let mut attachment = NetworkAttachment::default();
    if !text.contains('=') {
        attachment.target = text.to_owned();
        return Ok(attachment);
    }
    for part in text.split(',') {
        match part.split_once('=') {
            Some(("name", name)) => attachment.target = name.to_owned(),
            Some(("alias", alias)) => attachment.aliases.push(alias.to_owned()),
            _ => bail!("invalid network `{text}`: unknown option `{part}`, expected name or alias"),
        }
    }
    Ok(attachment)
}

/// Splits a command line into words, following shell quoting rules.
pub(super) fn split_arguments(text: &str) -> Result<Vec<String>> {
    bramble_units::split_command(text).with_context(|| format!("unterminated quote in `{text}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("0s", 0),
            ("10s", 10_000_000_000),
            ("1m30s", 90_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("500ms", 500_000_000),
            ("3us", 3_000),
        ] {
            assert_eq!(duration(text), Ok(nanoseconds), "{text}");
        }
        for text in ["", "10", "s", "1d", "-1s", "1.s.s", "99999999999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_and_cores_are_exact() {
        assert_eq!(bytes("64m"), Ok(67_108_864));
        assert_eq!(bytes("1.5g"), Ok(1_610_612_736));
        assert_eq!(bytes("1048576"), Ok(1_048_576));
        assert_eq!(bytes("10 MiB"), Ok(10_485_760));
        assert_eq!(cpus("0.5"), Ok(500_000_000));
        assert_eq!(cpus("2"), Ok(2_000_000_000));
        assert_eq!(cpus(".25"), Ok(250_000_000));
        for text in ["", "m", "1x", "-1", "1.2.3", "9999999999t"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        assert!(cpus("half").is_err());
    }

    #[test]
    fn words_are_split_as_a_shell_does() -> Result<()> {
        assert_eq!(
            split_arguments("a  'b c' \"d \\\" e\"f \\ g ''")?,
            ["a", "b c", "d \" ef", " g", ""]
        );
        assert!(split_arguments("'open").is_err());
        Ok(())
    }

    #[test]
    fn short_option_values_are_parsed() -> Result<()> {
        assert_eq!(host("db:10.0.0.2")?, "10.0.0.2 db");
        assert_eq!(host("db:::1")?, "::1 db");
        assert!(host("db").is_err());
        let limit = ulimit("nofile=10:20")?;
        assert_eq!((limit.soft, limit.hard), (10, 20));
        assert_eq!(ulimit("core=0")?.hard, 0);
        assert!(ulimit("core").is_err());
        assert_eq!(network("name=web,alias=a,alias=b")?.aliases, ["a", "b"]);
        assert!(preference("binpack=x").is_err());
        Ok(())
    }
}
