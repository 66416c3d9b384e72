//! `/containers/{id}/top`: a container's processes in `ps` format.
//!
//! Nodes have no `ps`, so the common arguments are emulated: `-ef`, `aux` and `-o`.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
};
use bramble_cluster::Timestamp;
use bramble_containers::{Process, now};
use bramble_control::{Control, ControlError, containers::Subject};
use serde_json::{Value, json};

use crate::{error::ApiError, parameters::Parameters};

/// The default `ps_args`.
const DEFAULT_ARGUMENTS: &str = "-ef";
/// The columns of `ps -ef`.
const FULL: [&str; 8] = ["user", "pid", "ppid", "c", "stime", "tty", "time", "cmd"];
/// The columns of `ps aux`.
const BY_USER: [&str; 11] =
    ["user", "pid", "%cpu", "%mem", "vsz", "rss", "tty=TTY", "stat", "start", "time", "command"];

/// Node-wide values that columns need.
struct HostInfo {
    now: Timestamp,
    memory_bytes: u64,
}

/// A column's title and formatter.
struct Column {
    title: String,
    value: fn(&Process, &HostInfo) -> String,
}

/// `GET /containers/{id}/top`
pub(super) async fn top(
    State(control): State<Arc<Control>>,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Json<Value>, ApiError> {
    let columns = columns(parameters.get("ps_args").unwrap_or(DEFAULT_ARGUMENTS))?;
    let run = Subject::find(&control, &id)?.running()?;
    let host = HostInfo {
        now: now(),
        memory_bytes: control.node.facts().description.resources.memory_bytes,
    };
    let processes = control.containers.processes(run).await;
    let row = |process| columns.iter().map(|it| (it.value)(process, &host)).collect::<Vec<_>>();
    let titles: Vec<&str> = columns.iter().map(|column| column.title.as_str()).collect();
    let rows: Vec<_> = processes.iter().map(row).collect();
    Ok(Json(json!({"Titles": titles, "Processes": rows})))
}

/// Parses `ps` arguments into columns.
fn columns(arguments: &str) -> Result<Vec<Column>, ControlError> {
    let mut names: Vec<&str> = Vec::new();
    let mut tokens = arguments.split_whitespace();
    while let Some(argument) = tokens.next() {
        let options = argument.trim_start_matches('-');
        // Column names follow `o`, as in `-eo pid,cmd`, `-opid` and `-o pid -o cmd`.
        if let Some((_, list)) = options.split_once('o') {
            let list = if list.is_empty() { tokens.next().unwrap_or_default() } else { list };
            names.extend(list.trim_start_matches('=').split(',').filter(|name| !name.is_empty()));
        } else if !options.chars().all(|option| "eAafFlwuxww".contains(option)) {
            return Err(unsupported_option(argument));
        }
    }
    if names.is_empty() {
        let is_by_user = arguments.contains('u');
        let defaults: &[&str] = if is_by_user { &BY_USER } else { &FULL };
        return defaults.iter().map(|name| column(name, !is_by_user)).collect();
    }
    names.into_iter().map(|name| column(name, false)).collect()
}

fn unsupported_option(argument: &str) -> ControlError {
    let message = format!(
        "ps: unsupported option `{argument}`: expected -ef, aux or -o with pid, ppid, user, comm, \
         cmd, time, etime, stat, tty, vsz, rss, %cpu, %mem, ni, nlwp"
    );
    ControlError::BadRequest(message)
}

/// Looks up a column by name, with an optional custom title: `pid=NUMBER`.
fn column(name: &str, is_full: bool) -> Result<Column, ControlError> {
    let (name, custom) =
        name.split_once('=').map_or((name, None), |(name, custom)| (name, Some(custom)));
    let (title, value): (&str, fn(&Process, &HostInfo) -> String) = match name {
        "pid" => ("PID", |it, _| it.pid.to_string()),
        "ppid" => ("PPID", |it, _| it.parent.to_string()),
        "pgid" | "pgrp" => ("PGID", |it, _| it.group.to_string()),
        "uid" | "euid" => ("UID", |it, _| it.user.to_string()),
        "user" | "euser" | "uname" if is_full => ("UID", |it, _| user(it)),
        "user" | "euser" | "uname" => ("USER", |it, _| user(it)),
        "c" => ("C", |it, host| cpu_percent(it, host).trunc().to_string()),
        "%cpu" | "pcpu" => ("%CPU", |it, host| format!("{:.1}", cpu_percent(it, host))),
        "%mem" | "pmem" => ("%MEM", |it, host| format!("{:.1}", memory_percent(it, host))),
        "vsz" | "vsize" => ("VSZ", |it, _| (it.virtual_bytes / 1_024).to_string()),
        "rss" => ("RSS", |it, _| (it.resident_bytes / 1_024).to_string()),
        "tty" | "tt" | "tname" => (if is_full { "TTY" } else { "TT" }, |it, _| terminal(it)),
        "stat" | "s" | "state" => ("STAT", |it, _| it.state.to_string()),
        "stime" => ("STIME", |it, host| start_time(it, host)),
        "start" | "start_time" => ("START", |it, host| start_time(it, host)),
        "time" | "cputime" => ("TIME", |it, _| format_duration(it.cpu)),
        "etime" => ("ELAPSED", |it, host| format_duration(age(it, host))),
        "etimes" => ("ELAPSED", |it, host| age(it, host).as_secs().to_string()),
        "ni" | "nice" => ("NI", |it, _| it.nice.to_string()),
        "nlwp" | "thcount" => ("NLWP", |it, _| it.threads.to_string()),
        "comm" | "ucmd" | "ucomm" => ("COMMAND", |it, _| it.name.clone()),
        "cmd" => ("CMD", |it, _| it.command.clone()),
        "command" | "args" => ("COMMAND", |it, _| it.command.clone()),
        name => return Err(unsupported_option(name)),
    };
    Ok(Column { title: custom.unwrap_or(title).to_owned(), value })
}

/// A node has no user database, so only root has a name.
fn user(process: &Process) -> String {
    if process.user == 0 { "root".to_owned() } else { process.user.to_string() }
}

fn age(process: &Process, host: &HostInfo) -> Duration {
    host.now.since(process.started_at)
}

/// Lifetime CPU usage in percent.
fn cpu_percent(process: &Process, host: &HostInfo) -> f64 {
    let age = age(process, host).as_secs_f64();
    if age > 0.0 { process.cpu.as_secs_f64() * 100.0 / age } else { 0.0 }
}

fn memory_percent(process: &Process, host: &HostInfo) -> f64 {
    let permille = process.resident_bytes.saturating_mul(1_000) / host.memory_bytes.max(1);
    f64::from(u32::try_from(permille).unwrap_or(u32::MAX)) / 10.0
}

/// The controlling terminal, such as `pts/0`, or `?` if there is none.
fn terminal(process: &Process) -> String {
    let (major, minor) = ((process.terminal >> 8) & 0xfff, process.terminal & 0xff);
    match major {
        0 => "?".to_owned(),
        4 => format!("tty{minor}"),
        136..=143 => format!("pts/{}", (major - 136) * 256 + minor),
        _ => format!("{major}:{minor}"),
    }
}

/// The start time in UTC, or the date if the process is more than a day old.
fn start_time(process: &Process, host: &HostInfo) -> String {
    let at = i64::try_from(process.started_at.as_millis()).ok();
    let at = at.and_then(|at| jiff::Timestamp::from_millisecond(at).ok()).unwrap_or_default();
    let is_old = age(process, host) >= Duration::from_secs(24 * 60 * 60);
    at.strftime(if is_old { "%b%d" } else { "%H:%M" }).to_string()
}

fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process() -> Process {
        Process {
            pid: 70,
            parent: 1,
            user: 33,
            name: "nginx".to_owned(),
            command: "nginx -g daemon off;".to_owned(),
            state: 'S',
            terminal: 136 << 8 | 3,
            cpu: Duration::from_secs(90),
            started_at: Timestamp::from_millis(1_000_000),
            resident_bytes: 2_048,
            ..Process::default()
        }
    }

    fn render(arguments: &str) -> (String, String) {
        let host = HostInfo { now: Timestamp::from_millis(1_900_000), memory_bytes: 20_480 };
        let columns = columns(arguments).unwrap();
        let titles: Vec<_> = columns.iter().map(|column| column.title.clone()).collect();
        let values: Vec<_> = columns.iter().map(|it| (it.value)(&process(), &host)).collect();
        (titles.join(" "), values.join(" "))
    }

    #[test]
    fn columns_match_ps() {
        let full = "33 70 1 10 00:16 pts/3 00:01:30 nginx -g daemon off;";
        assert_eq!(
            render("-ef"),
            ("UID PID PPID C STIME TTY TIME CMD".to_owned(), full.to_owned())
        );
        let titles = "USER PID %CPU %MEM VSZ RSS TTY STAT START TIME COMMAND";
        let values = "33 70 10.0 10.0 0 2 pts/3 S 00:16 00:01:30 nginx -g daemon off;";
        assert_eq!(render("aux"), (titles.to_owned(), values.to_owned()));
        let custom = ("PID WHAT".to_owned(), "70 nginx".to_owned());
        assert_eq!(render("-o pid,comm=WHAT"), custom);
        assert_eq!(render("-eo pid -o comm=WHAT"), custom);
        assert_eq!(render("").0, render("-ef").0);
    }

    #[test]
    fn unsupported_ps_arguments_are_rejected() {
        for arguments in ["--forest", "-o pid,colour", "-Z"] {
            assert!(columns(arguments).is_err(), "{arguments}");
        }
    }
}
