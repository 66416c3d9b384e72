//! Instructions, each with its arguments.

use std::time::Duration;

use serde_json::Value;

use super::{
    Stage,
    lines::{Heredoc, heredoc_name},
    mount::{MountOptions, boolean},
    words::{options, quoted, split_keyword},
};
use crate::substitution::{Substitution, SubstitutionError};

/// A Dockerfile instruction, with variables unexpanded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Instruction {
    /// `ADD`
    Add(Copy),
    /// `ARG`: names and their defaults.
    Arg(Vec<(String, Option<String>)>),
    /// `CMD`
    Cmd(CommandLine),
    /// `COPY`
    Copy(Copy),
    /// `ENTRYPOINT`
    Entrypoint(CommandLine),
    /// `ENV`
    Env(Vec<(String, String)>),
    /// `EXPOSE`
    Expose(Vec<String>),
    /// `HEALTHCHECK`
    Healthcheck(Healthcheck),
    /// `LABEL`
    Label(Vec<(String, String)>),
    /// `MAINTAINER`
    Maintainer(String),
    /// `ONBUILD`: a trigger for builds that use this image as their base.
    Onbuild(String),
    /// `RUN`
    Run(Run),
    /// `SHELL`
    Shell(Vec<String>),
    /// `STOPSIGNAL`
    StopSignal(String),
    /// `USER`
    User(String),
    /// `VOLUME`
    Volume(Vec<String>),
    /// `WORKDIR`
    Workdir(String),
}

/// A command in exec or shell form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandLine {
    /// `["program", "argument"]`
    Exec(Vec<String>),
    /// Shell form: any text that is not a JSON array.
    Shell(String),
}

/// Files to copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Copy {
    /// Paths, patterns and URLs, in order.
    pub sources: Vec<String>,
    /// Files given inline as here-documents.
    pub heredocs: Vec<Heredoc>,
    /// The destination path.
    pub destination: String,
    /// `--from`: a stage or an image; empty is the context.
    pub from: String,
    /// `--chown`
    pub owner: String,
    /// `--chmod`
    pub mode: String,
    /// `--checksum`
    pub checksum: String,
    /// `--exclude`
    pub excludes: Vec<String>,
    /// `--parents`
    pub has_parents: bool,
}

/// A command to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    /// The command.
    pub command: CommandLine,
    /// The here-documents that follow it.
    pub heredocs: Vec<Heredoc>,
    /// `--mount`
    pub mounts: Vec<MountOptions>,
    /// `--network`
    pub network: RunNetwork,
}

/// The network of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RunNetwork {
    /// The build's network.
    #[default]
    Default,
    /// `none`
    Nothing,
    /// `host`
    Host,
}

/// The arguments of `HEALTHCHECK`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Healthcheck {
    /// The command; `None` disables the base image's health check.
    pub command: Option<CommandLine>,
    /// `--interval`, `--timeout`, `--start-period` and `--start-interval`.
    pub times: [Option<Duration>; 4],
    /// `--retries`
    pub retries: u32,
}

/// Reads `FROM`.
pub(super) fn stage(rest: &str, escape: char, text: String) -> Result<Stage, String> {
    let (options, rest) = options(rest, escape);
    let mut platform = String::new();
    for (name, value) in options {
        match name.as_str() {
            "platform" => platform = value,
            _ => return Err(format!("unknown flag: {name}")),
        }
    }
    let words: Vec<&str> = rest.split_whitespace().collect();
    let (base, name) = match words.as_slice() {
        [base] => (*base, ""),
        [base, keyword, name] if keyword.eq_ignore_ascii_case("as") => (*base, *name),
        _ => return Err("FROM requires either one or three arguments".to_owned()),
    };
    let name = name.to_ascii_lowercase();
    let is_allowed =
        |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "-_.".contains(it);
    let has_valid_start =
        name.is_empty() || name.starts_with(|first: char| first.is_ascii_lowercase());
    if !has_valid_start || !name.chars().all(is_allowed) {
        let reason = "name can't start with a number or contain symbols";
        return Err(format!("invalid name for build stage: {name:?}, {reason}"));
    }
    Ok(Stage { text, base: base.to_owned(), name, platform, steps: Vec::new() })
}

/// Reads any other instruction.
pub(super) fn parse(
    keyword: &str,
    rest: &str,
    escape: char,
    heredocs: Vec<Heredoc>,
) -> Result<Instruction, String> {
    let (options, arguments) = match keyword {
        "ADD" | "COPY" | "RUN" | "HEALTHCHECK" => options(rest, escape),
        _ => (Vec::new(), rest),
    };
    if arguments.is_empty() {
        return Err(match keyword {
            "ADD" | "COPY" => no_destination(keyword),
            _ => format!("{keyword} requires at least one argument"),
        });
    }
    let text = || arguments.to_owned();
    Ok(match keyword {
        "ADD" => Instruction::Add(copy(keyword, arguments, options, heredocs)?),
        "COPY" => Instruction::Copy(copy(keyword, arguments, options, heredocs)?),
        "ARG" => Instruction::Arg(names(arguments, escape)?),
        "CMD" => Instruction::Cmd(command_line(arguments)?),
        "ENTRYPOINT" => Instruction::Entrypoint(command_line(arguments)?),
        "ENV" => Instruction::Env(pairs(keyword, arguments, escape)?),
        "LABEL" => Instruction::Label(pairs(keyword, arguments, escape)?),
        "EXPOSE" => Instruction::Expose(list(arguments)),
        "VOLUME" => Instruction::Volume(json(arguments)?.unwrap_or_else(|| list(arguments))),
        "HEALTHCHECK" => Instruction::Healthcheck(healthcheck(arguments, options)?),
        "MAINTAINER" => Instruction::Maintainer(text()),
        "ONBUILD" => Instruction::Onbuild(onbuild(arguments, escape, &heredocs)?),
        "RUN" => Instruction::Run(run(arguments, options, heredocs)?),
        "SHELL" => match json(arguments)? {
            Some(words) if !words.is_empty() => Instruction::Shell(words),
            _ => return Err("SHELL requires the arguments to be in JSON form".to_owned()),
        },
        "STOPSIGNAL" => Instruction::StopSignal(text()),
        "USER" => Instruction::User(text()),
        "WORKDIR" => Instruction::Workdir(text()),
        "FROM" => return Err("FROM isn't allowed here".to_owned()),
        _ => return Err(format!("unknown instruction: {keyword}")),
    })
}

fn no_destination(keyword: &str) -> String {
    format!("{keyword} requires at least two arguments: a source and a destination")
}

/// Parses a JSON array of strings. `None` means that the arguments are in shell form.
fn json(arguments: &str) -> Result<Option<Vec<String>>, String> {
    if !arguments.starts_with('[') {
        return Ok(None);
    }
    let mut values = serde_json::Deserializer::from_str(arguments).into_iter::<Vec<Value>>();
    let Some(Ok(values)) = values.next() else { return Ok(None) };
    let text = |value| match value {
        Value::String(text) => Ok(text),
        _ => Err("when using JSON array syntax, arrays must be comprised of strings only".into()),
    };
    values.into_iter().map(text).collect::<Result<_, _>>().map(Some)
}

fn list(arguments: &str) -> Vec<String> {
    arguments.split_whitespace().map(str::to_owned).collect()
}

fn command_line(arguments: &str) -> Result<CommandLine, String> {
    let words = json(arguments)?;
    Ok(words.map_or_else(|| CommandLine::Shell(arguments.to_owned()), CommandLine::Exec))
}

/// Reads `name=value` pairs, or the older `name value`.
fn pairs(keyword: &str, rest: &str, escape: char) -> Result<Vec<(String, String)>, String> {
    let words = quoted(rest, escape);
    if !words.first().is_some_and(|first| first.contains('=')) {
        let (name, value) = rest
            .split_once(char::is_whitespace)
            .ok_or_else(|| format!("{keyword} must have two arguments"))?;
        return Ok(vec![(name.to_owned(), value.trim_start().to_owned())]);
    }
    let pair = |word: &String| match word.split_once('=') {
        Some(("", _)) => Err(format!("{keyword} names can not be blank")),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => {
            Err(format!("Syntax error - can't find = in {word:?}. Must be of the form: name=value"))
        }
    };
    words.iter().map(pair).collect()
}

/// Reads names that may have a value.
fn names(arguments: &str, escape: char) -> Result<Vec<(String, Option<String>)>, String> {
    let name = |word: String| match word.split_once('=') {
        Some(("", _)) => Err("ARG names can not be blank".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => Ok((word, None)),
    };
    quoted(arguments, escape).into_iter().map(name).collect()
}

fn copy(
    keyword: &str,
    arguments: &str,
    options: Vec<(String, String)>,
    heredocs: Vec<Heredoc>,
) -> Result<Copy, String> {
    let mut copy = Copy { heredocs, ..Copy::default() };
    for (name, value) in options {
        match (keyword, name.as_str()) {
            (_, "chown") => copy.owner = value,
            (_, "chmod") => copy.mode = value,
            (_, "exclude") => copy.excludes.push(value),
            (_, "parents") => {
                let invalid = || format!("--parents: expected true or false, got `{value}`");
                copy.has_parents = value.is_empty() || boolean(&value).ok_or_else(invalid)?;
            }
            ("COPY", "from") => copy.from = value,
            ("ADD", "checksum") => copy.checksum = value,
            // `--link` affects only layer caching, not the resulting files.
            (_, "link") => {}
            _ => return Err(format!("{keyword} --{name} is not supported")),
        }
    }
    let mut words = json(arguments)?.unwrap_or_else(|| list(arguments));
    copy.destination = words.pop().unwrap_or_default();
    words.retain(|word| heredoc_name(word).is_none());
    copy.sources = words;
    if copy.sources.is_empty() && copy.heredocs.is_empty() {
        return Err(no_destination(keyword));
    }
    Ok(copy)
}

fn onbuild(rest: &str, escape: char, heredocs: &[Heredoc]) -> Result<String, String> {
    let (keyword, arguments) = split_keyword(rest);
    match keyword.as_str() {
        "ONBUILD" => return Err("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed".into()),
        "FROM" | "MAINTAINER" => {
            return Err(format!("{keyword} isn't allowed as an ONBUILD trigger"));
        }
        _ => drop(parse(&keyword, arguments, escape, heredocs.to_vec())?),
    }
    let texts = heredocs.iter().map(|it| format!("\n{}{}", it.content, it.name));
    Ok(rest.to_owned() + &texts.collect::<String>())
}

fn run(
    arguments: &str,
    options: Vec<(String, String)>,
    heredocs: Vec<Heredoc>,
) -> Result<Run, String> {
    let (mut mounts, mut network) = (Vec::new(), RunNetwork::Default);
    for (name, value) in options {
        match (name.as_str(), value.as_str()) {
            ("mount", _) => mounts.push(MountOptions::parse(&value)?),
            ("network", "default") => network = RunNetwork::Default,
            ("network", "none") => network = RunNetwork::Nothing,
            ("network", "host") => network = RunNetwork::Host,
            ("security", "sandbox") => {}
            _ => return Err(format!("RUN --{name}={value} is not supported")),
        }
    }
    let command = command_line(arguments)?;
    if command == CommandLine::Exec(Vec::new()) {
        return Err("RUN requires at least one argument".to_owned());
    }
    Ok(Run { command, heredocs, mounts, network })
}

fn healthcheck(rest: &str, options: Vec<(String, String)>) -> Result<Healthcheck, String> {
    let (kind, arguments) = split_keyword(rest);
    let mut healthcheck = Healthcheck::default();
    match (kind.as_str(), arguments) {
        ("NONE", "") => return Ok(healthcheck),
        ("NONE", _) => return Err("HEALTHCHECK NONE takes no arguments".to_owned()),
        ("CMD", "") => return Err("Missing command after HEALTHCHECK CMD".to_owned()),
        ("CMD", _) => healthcheck.command = Some(command_line(arguments)?),
        _ => return Err(format!("Unknown type {kind:?} in HEALTHCHECK (try CMD)")),
    }
    for (name, value) in options {
        let flags = ["interval", "timeout", "start-period", "start-interval"];
        match flags.iter().position(|it| *it == name) {
            Some(index) => healthcheck.times[index] = Some(duration(&name, &value)?),
            None if name == "retries" => {
                let failed = |_| format!("--retries: invalid number `{value}`");
                healthcheck.retries = value.parse().map_err(failed)?;
            }
            None => return Err(format!("unknown flag: {name}")),
        }
    }
    Ok(healthcheck)
}

/// Reads `1m30s`.
fn duration(name: &str, text: &str) -> Result<Duration, String> {
    bramble_units::parse_duration(text, bramble_units::DurationSyntax::Lenient).ok_or_else(|| {
        format!("--{name}: invalid duration `{text}`: expected a value such as 30s or 1m30s")
    })
}

impl Instruction {
    /// Expands variables in the instructions that support them. Commands are left to the shell.
    pub(crate) fn substitute(
        &mut self,
        substitution: &Substitution<'_>,
    ) -> Result<(), SubstitutionError> {
        let expand = |text: &mut String| substitution.apply(text).map(|new| *text = new);
        match self {
            Self::Env(pairs) | Self::Label(pairs) => pairs
                .iter_mut()
                .try_for_each(|(name, value)| expand(name).and_then(|()| expand(value))),
            Self::Arg(names) => {
                names.iter_mut().filter_map(|(_, value)| value.as_mut()).try_for_each(expand)
            }
            Self::Expose(ports) => {
                ports.iter_mut().try_for_each(expand)?;
                // A variable may expand to several ports.
                *ports = ports
                    .iter()
                    .flat_map(|port| port.split_whitespace())
                    .map(str::to_owned)
                    .collect();
                Ok(())
            }
            Self::Volume(paths) => paths.iter_mut().try_for_each(expand),
            Self::StopSignal(text) | Self::User(text) | Self::Workdir(text) => expand(text),
            Self::Add(copy) | Self::Copy(copy) => copy.substitute(substitution),
            Self::Run(run) => {
                run.mounts.iter_mut().try_for_each(|mount| mount.substitute(substitution))
            }
            _ => Ok(()),
        }
    }
}

impl Copy {
    /// The flags that affect the result, each followed by a space, for the history and cache key.
    pub(crate) fn flags(&self) -> String {
        let mut flags = String::new();
        for (name, value) in [("chown", &self.owner), ("chmod", &self.mode)] {
            if !value.is_empty() {
                flags.push_str(&format!("--{name}={value} "));
            }
        }
        for pattern in &self.excludes {
            flags.push_str(&format!("--exclude={pattern:?} "));
        }
        if self.has_parents {
            flags.push_str("--parents ");
        }
        flags
    }

    fn substitute(&mut self, substitution: &Substitution<'_>) -> Result<(), SubstitutionError> {
        let texts = [&mut self.destination, &mut self.owner, &mut self.mode, &mut self.checksum];
        for text in texts.into_iter().chain(&mut self.sources).chain(&mut self.excludes) {
            *text = substitution.apply(text)?;
        }
        for heredoc in self.heredocs.iter_mut().filter(|heredoc| heredoc.is_expanded) {
            // Quotes are literal in a here-document.
            heredoc.content = substitution.apply_plain(&heredoc.content)?;
        }
        Ok(())
    }
}
