//! Formats log lines for Docker's clients.

use bramble_api_types::frames::Channel;
use bramble_containers::{LogEntry, LogStream};
use bramble_control::{
    ControlError,
    logs::{
        Source,
        relay::{channel, text},
    },
};

use crate::{hijack::OutputFormat, parameters::Parameters};

/// Log format options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Style {
    /// Whether to include stdout.
    has_output: bool,
    /// Whether to include stderr.
    has_errors: bool,
    /// Whether to prefix timestamps.
    has_times: bool,
    /// Whether to prefix the source.
    has_details: bool,
    pub(crate) format: OutputFormat,
}

impl Style {
    /// Reads a request's parameters.
    pub(crate) fn parse(parameters: &Parameters, is_raw: bool) -> Result<Self, ControlError> {
        let style = Self {
            has_output: parameters.flag("stdout"),
            has_errors: parameters.flag("stderr"),
            has_times: parameters.flag("timestamps"),
            has_details: parameters.flag("details"),
            format: OutputFormat::of(is_raw),
        };
        if !style.has_output && !style.has_errors {
            let message = "Bad parameters: you must choose at least one stream (stdout, stderr)";
            return Err(ControlError::BadRequest(message.to_owned()));
        }
        Ok(style)
    }

    /// Formats a line; `None` if its stream was not requested. Only task logs have a source.
    pub(crate) fn write(&self, source: Option<&Source>, entry: &LogEntry) -> Option<Vec<u8>> {
        let is_wanted = match entry.stream {
            LogStream::Output => self.has_output,
            LogStream::Error => self.has_errors,
        };
        if !is_wanted {
            return None;
        }
        let mut content = String::new();
        if self.has_times {
            content.push_str(&format_timestamp(entry.at_nanoseconds));
            content.push(' ');
        }
        if self.has_details
            && let Some(Source { service, task, node }) = source
        {
            content.push_str(&format!(
                "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},\
                 com.docker.swarm.task.id={task} "
            ));
        }
        let mut content = content.into_bytes();
        content.extend_from_slice(&text(entry));
        Some(self.format.encode(channel(entry.stream), content))
    }

    /// Encodes a daemon error, at which clients stop reading.
    pub(crate) fn encode_error(&self, message: &str) -> Vec<u8> {
        self.format.encode(Channel::Engine, message.into())
    }
}

/// Formats a log timestamp as Docker does: RFC 3339 with nine fractional digits.
fn format_timestamp(at: u64) -> String {
    let instant = jiff::Timestamp::from_nanosecond(i128::from(at)).unwrap_or_default();
    format!("{instant:.9}")
}

#[cfg(test)]
mod tests {

    use bramble_api_types::frames::frame;
    use bramble_cluster::{NodeId, ServiceId, TaskId};

    use super::*;

    fn style(names: &[&str], is_raw: bool) -> Result<Style, ControlError> {
        Style::parse(&Parameters::parse(&(names.join("=1&") + "=1")), is_raw)
    }

    fn source() -> Source {
        Source {
            service: ServiceId::from_random(1),
            task: TaskId::from_random(2),
            node: NodeId::from_random(3),
        }
    }

    #[test]
    fn lines_use_the_docker_log_format() {
        let line = LogEntry {
            at_nanoseconds: 1_767_225_600_500_000_000,
            stream: LogStream::Error,
            line: b"hi".to_vec(),
            is_partial: false,
        };
        let all = style(&["stdout", "stderr", "timestamps", "details"], true).expect("valid input");
        let written = all.write(Some(&source()), &line).expect("the stream is selected");
        assert_eq!(
            String::from_utf8_lossy(&written),
            "2026-01-01T00:00:00.500000000Z com.docker.swarm.node.id=0000000000000000000000003,\
             com.docker.swarm.service.id=0000000000000000000000001,com.docker.swarm.task.id=\
             0000000000000000000000002 hi\n"
        );
        let output = style(&["stdout"], false).expect("valid input");
        assert_eq!(output.write(Some(&source()), &line), None);
        let errors = style(&["stderr"], false).expect("valid input");
        assert_eq!(errors.write(Some(&source()), &line), Some(frame(Channel::Stderr, b"hi\n")));
        assert!(style(&["timestamps"], false).is_err());
    }
}
