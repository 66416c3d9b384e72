//! The query parameters of `/build`.

use std::collections::{BTreeMap, BTreeSet};

use bramble_api_types::json::InvalidField;
use bramble_build::{BuildRequest, RunNetwork, RunOptions, parse_platform};
use bramble_cluster::{ResourceLimits, Ulimit};
use bramble_control::ControlError;
use serde::{Deserialize, de::DeserializeOwned};

use crate::parameters::is_true;

/// Parameters that affect only the client or request fixed behaviour.
const IGNORED: [&str; 6] = ["version", "rm", "forcerm", "buildid", "session", "isolation"];
/// Repeatable parameters.
const REPEATABLE: [&str; 2] = ["t", "extrahosts"];
/// The `version` that selects the classic builder.
const CLASSIC: &str = "1";

/// A parsed build request.
#[derive(Debug)]
pub(super) struct BuildQuery {
    pub(super) request: BuildRequest,
    /// Whether to send only the image ID.
    pub(super) is_quiet: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RequestedUlimit {
    name: String,
    soft: i64,
    hard: i64,
}

/// Parses the parameters and rejects unknown ones that are set.
pub(super) fn read(query: &str) -> Result<BuildQuery, ControlError> {
    let mut parsed = BuildQuery { request: BuildRequest::default(), is_quiet: false };
    let (mut quota, mut period) = (0, 100_000);
    let mut seen = BTreeSet::new();
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        if value.is_empty() || (name != "version" && IGNORED.contains(&&*name)) {
            continue;
        }
        // The first duplicate wins, as in Docker, whose Python SDK sends the Dockerfile name twice.
        if !REPEATABLE.contains(&&*name) && !seen.insert(name.clone()) {
            continue;
        }
        match &*name {
            "version" if value == CLASSIC => {}
            "version" => {
                let message = "this client is too old for BuildKit on this node: install buildx, or set DOCKER_BUILDKIT=0";
                return Err(ControlError::Unsupported(message.to_owned()));
            }
            "q" => parsed.is_quiet = is_true(&value),
            "cpuquota" => quota = number(&name, &value)?,
            "cpuperiod" if value != "0" => period = number(&name, &value)?,
            "cpuperiod" => {}
            _ => read_one(&mut parsed.request, &name, &value)?,
        }
    }
    if quota > 0 {
        let nano_cpus = quota.saturating_mul(1_000_000_000) / period.max(1);
        parsed.request.run_options.resources.limit_nano_cpus = nano_cpus;
    }
    Ok(parsed)
}

fn read_one(request: &mut BuildRequest, name: &str, value: &str) -> Result<(), ControlError> {
    let RunOptions { resources, shared_memory_bytes, hosts, ulimits } = &mut request.run_options;
    let ResourceLimits { limit_memory_bytes, .. } = resources;
    match name {
        "dockerfile" => value.clone_into(&mut request.dockerfile),
        // The legacy name for an uploaded context.
        "remote" if value == "client-session" => {}
        "remote" => value.clone_into(&mut request.remote),
        "t" => {
            let name = value.parse().map_err(|error| ControlError::invalid(&error))?;
            request.names.insert(name);
        }
        "target" => value.clone_into(&mut request.target),
        "buildargs" => request.arguments = json(name, value)?,
        "labels" => {
            request.labels = json::<Option<BTreeMap<_, _>>>(name, value)?.unwrap_or_default()
        }
        "cachefrom" => {
            request.cache_from = json::<Option<Vec<_>>>(name, value)?.unwrap_or_default()
        }
        "nocache" => request.has_no_cache = is_true(value),
        "pull" => request.is_pulled = is_true(value),
        "memory" => *limit_memory_bytes = number(name, value)?,
        "shmsize" => *shared_memory_bytes = number(name, value)?,
        "extrahosts" => hosts.push(host(value)?),
        "ulimits" => {
            let parsed: Option<Vec<RequestedUlimit>> = json(name, value)?;
            let ulimit = |RequestedUlimit { name, soft, hard }| Ulimit { name, soft, hard };
            *ulimits = parsed.unwrap_or_default().into_iter().map(ulimit).collect();
        }
        "platform" => {
            let platform = parse_platform(value);
            let platform = platform.map_err(|error| ControlError::invalid(&error))?;
            request.platform = Some(platform);
            value.split('/').nth(2).unwrap_or_default().clone_into(&mut request.variant);
        }
        "networkmode" => {
            request.network = match value {
                "default" | "bridge" => RunNetwork::Default,
                "host" => RunNetwork::Host,
                "none" => RunNetwork::Nothing,
                _ => return Err(not_supported(name, value)),
            };
        }
        _ if matches!(value, "0" | "null" | "{}" | "[]") => {}
        _ => return Err(not_supported(name, value)),
    }
    Ok(())
}

fn not_supported(name: &str, value: &str) -> ControlError {
    ControlError::Unsupported(format!("a build with {name}={value} is not supported"))
}

fn number(name: &str, value: &str) -> Result<u64, ControlError> {
    let failed = |_| InvalidField::new(name, format!("`{value}` is not a number"));
    Ok(value.parse().map_err(failed)?)
}

fn json<T: DeserializeOwned>(name: &str, value: &str) -> Result<T, ControlError> {
    let failed = |error| InvalidField::new(name, format!("failed to parse the value: {error}"));
    Ok(serde_json::from_str(value).map_err(failed)?)
}

/// A line for `/etc/hosts`, from `name:address`.
fn host(value: &str) -> Result<String, ControlError> {
    let (name, address) = value.split_once([':', '=']).unwrap_or((value, ""));
    let address = address.trim_matches(['[', ']']);
    match address.parse::<std::net::IpAddr>() {
        Ok(address) if !name.is_empty() => Ok(format!("{address} {name}")),
        _ => {
            Err(InvalidField::new("extrahosts", format!("expected name:address, got `{value}`"))
                .into())
        }
    }
}
