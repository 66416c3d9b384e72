//! The process section of a specification: arguments, environment, user and privileges.

use bramble_cluster::{ContainerSpec, Ulimit};
use nix::sys::resource::{Resource, getrlimit};
use oci_spec::runtime::{
    BoxBuilder, PosixRlimit, PosixRlimitBuilder, PosixRlimitType, Process, ProcessBuilder, User,
};
use rustix::thread::CapabilitySet;

use super::{
    SpecError, capabilities,
    user::{Identity, Tables},
};
use crate::{
    ContainerRequest, ExecRequest,
    runtime_spec::{ExecSpec, RuntimeSpec},
};

/// The default `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The default `nofile` limits. The kernel's (1024, 4096) are too low for many servers.
const DEFAULT_FILES: (u64, u64) = (65_536, 524_288);

pub(super) fn write(
    request: &ContainerRequest,
    hostname: &str,
    capabilities: CapabilitySet,
) -> Result<Process, SpecError> {
    let spec = &request.spec;
    let tables = Tables::read(&request.rootfs);
    let mut identity = tables.find("user", &spec.user)?;
    for (index, group) in spec.groups.iter().enumerate() {
        let group = tables.group(&format!("groups[{index}]"), group)?;
        identity.supplementary_groups.push(group);
    }
    if !(-1000..=1000).contains(&spec.oom_score_adjustment) {
        let reason =
            format!("{} is out of range: expected -1000 to 1000", spec.oom_score_adjustment);
        return Err(SpecError::new("oom_score_adjustment", reason));
    }
    let mut process = ProcessBuilder::default()
        .terminal(spec.has_terminal)
        .user(user(&identity))
        .args(arguments(spec)?)
        .env(environment(spec, hostname, &identity)?)
        .cwd(absolute("directory", &spec.directory)?)
        .capabilities(capabilities::bounded(capabilities))
        .rlimits(limits(&spec.ulimits)?)
        .no_new_privileges(request.privileges.has_no_new_privileges)
        .build()?;
    // A container must not inherit the supervisor's OOM protection. Otherwise an unset value is
    // left alone, because an unprivileged supervisor cannot lower it.
    if spec.oom_score_adjustment != 0 || own_oom_score_adjustment() < 0 {
        process.set_oom_score_adj(Some(spec.oom_score_adjustment));
    }
    Ok(process)
}

fn own_oom_score_adjustment() -> i32 {
    let text = std::fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

/// An exec's process: the container's, with the request's overrides.
pub(crate) fn write_exec(
    container: &RuntimeSpec,
    request: &ExecRequest,
) -> Result<ExecSpec, SpecError> {
    if request.command.is_empty() {
        return Err(SpecError::new("command", "must not be empty"));
    }
    let process = container.process().cloned();
    let mut process =
        process.ok_or_else(|| SpecError::new("process", "missing from the bundle"))?;
    process.set_terminal(Some(request.has_terminal));
    process.set_args(Some(checked("command", &request.command)?));
    let mut environment = process.env_mut().take().unwrap_or_default();
    for entry in checked("environment", &request.environment)? {
        set(&mut environment, entry);
    }
    if request.has_terminal && !environment.iter().any(|entry| entry.starts_with("TERM=")) {
        environment.push("TERM=xterm".to_owned());
    }
    if let Some(size) = request.terminal_size.filter(|_| request.has_terminal) {
        let size = BoxBuilder::default().height(size.rows).width(size.columns).build()?;
        process.set_console_size(Some(size));
    }
    if !request.directory.is_empty() {
        process.set_cwd(absolute("directory", &request.directory)?.into());
    }
    if !request.user.is_empty() {
        let tables = Tables::read(container.rootfs());
        let identity = tables.find("user", &request.user)?;
        update_home(&mut environment, process.user().uid(), &tables, &identity);
        process.set_user(user(&identity));
    }
    process.set_env(Some(environment));
    if request.is_privileged {
        process.set_capabilities(Some(capabilities::bounded(capabilities::permitted())));
    }
    Ok(ExecSpec { process, is_unconfined: request.is_privileged })
}

/// Updates `HOME` for a different user, unless it was set explicitly.
fn update_home(environment: &mut Vec<String>, owner: u32, tables: &Tables, identity: &Identity) {
    let owner = owner.to_string();
    let owner = tables.find("user", &owner).map(|owner| format!("HOME={}", owner.home));
    if owner.is_ok_and(|home| environment.contains(&home)) {
        set(environment, format!("HOME={}", identity.home));
    }
}

fn user(identity: &Identity) -> User {
    // Add the primary group to the supplementary groups, as a login does. Otherwise a setgid
    // program could leave the group and bypass file permissions that deny it access.
    let mut groups = vec![identity.group];
    groups.extend(identity.supplementary_groups.iter().filter(|group| **group != identity.group));
    let mut user = User::default();
    user.set_uid(identity.user).set_gid(identity.group).set_additional_gids(Some(groups));
    user
}

fn arguments(spec: &ContainerSpec) -> Result<Vec<String>, SpecError> {
    let mut all = checked("entrypoint", &spec.entrypoint)?;
    all.extend(checked("arguments", &spec.arguments)?);
    match all.first() {
        Some(program) if !program.is_empty() => Ok(all),
        _ => Err(SpecError::new("arguments", "no command specified in the service or the image")),
    }
}

/// The default variables, overridden by the requested ones.
fn environment(
    spec: &ContainerSpec,
    hostname: &str,
    identity: &Identity,
) -> Result<Vec<String>, SpecError> {
    let mut all = vec![format!("PATH={DEFAULT_PATH}"), format!("HOSTNAME={hostname}")];
    if spec.has_terminal {
        all.push("TERM=xterm".to_owned());
    }
    for entry in checked("environment", &spec.environment)? {
        set(&mut all, entry);
    }
    if !all.iter().any(|entry| entry.starts_with("HOME=")) {
        all.push(format!("HOME={}", identity.home));
    }
    Ok(all)
}

/// Sets `NAME=value`. A bare `NAME` unsets the variable.
fn set(all: &mut Vec<String>, entry: String) {
    let name = entry.split('=').next().unwrap_or_default().to_owned();
    let is_same = |other: &String| other.split('=').next() == Some(name.as_str());
    let position = all.iter().position(is_same);
    match (position, entry.contains('=')) {
        (Some(position), true) => all[position] = entry,
        (Some(position), false) => drop(all.remove(position)),
        (None, true) => all.push(entry),
        (None, false) => {}
    }
}

fn limits(ulimits: &[Ulimit]) -> Result<Vec<PosixRlimit>, SpecError> {
    // Stay within the supervisor's hard limit, since raising it requires privileges.
    let (soft, hard) = DEFAULT_FILES;
    let inherited = getrlimit(Resource::RLIMIT_NOFILE).map_or(hard, |(_, hard)| hard);
    let (soft, hard) = (soft.min(inherited), hard.min(inherited));
    let limit = |kind: PosixRlimitType, soft: u64, hard: u64| {
        PosixRlimitBuilder::default().typ(kind).soft(soft).hard(hard).build()
    };
    let mut all = vec![limit(PosixRlimitType::RlimitNofile, soft, hard)?];
    for (index, ulimit) in ulimits.iter().enumerate() {
        let field = || format!("ulimits[{index}]");
        let kind = format!("RLIMIT_{}", ulimit.name.to_ascii_uppercase()).parse();
        let kind =
            kind.map_err(|_| SpecError::new(field(), format!("unknown ulimit `{}`", ulimit.name)))?;
        // -1 is unlimited, which the kernel represents with all bits set.
        let bound = |value: i64| match value {
            -1 => Ok(u64::MAX),
            value => u64::try_from(value)
                .map_err(|_| SpecError::new(field(), format!("invalid limit {value}"))),
        };
        let (soft, hard) = (bound(ulimit.soft)?, bound(ulimit.hard)?);
        if soft > hard {
            return Err(SpecError::new(field(), "the soft limit exceeds the hard limit"));
        }
        // The kernel refuses more open files than the supervisor could obtain, and "unlimited" too.
        let ceiling = if kind == PosixRlimitType::RlimitNofile { inherited } else { u64::MAX };
        if hard > ceiling {
            tracing::warn!(
                requested = ulimit.hard,
                ceiling,
                "lowering nofile to this node's maximum"
            );
        }
        let (soft, hard) = (soft.min(ceiling), hard.min(ceiling));
        all.retain(|limit| limit.typ() != kind);
        all.push(limit(kind, soft, hard)?);
    }
    Ok(all)
}

/// Validates an absolute directory. Empty means `/`.
fn absolute(field: &str, directory: &str) -> Result<String, SpecError> {
    match directory {
        "" => Ok("/".to_owned()),
        directory if directory.starts_with('/') && !directory.contains('\0') => {
            Ok(directory.to_owned())
        }
        directory => Err(SpecError::new(field, format!("`{directory}` is not an absolute path"))),
    }
}

/// Rejects strings with NUL bytes, which cannot be passed to a program.
fn checked(field: &str, texts: &[String]) -> Result<Vec<String>, SpecError> {
    match texts.iter().position(|text| text.contains('\0')) {
        Some(index) => Err(SpecError::new(format!("{field}[{index}]"), "contains a NUL byte")),
        None => Ok(texts.to_vec()),
    }
}
