//! `bramble network trace …`

use std::time::Duration;

use anyhow::{Result, bail};
use bramble_api_types::trace::{Finding, Step, Trace as Traced};
use clap::Args;

use super::super::{
    node,
    output::{InspectFormat, print},
};
use crate::api::{Client, Query};

/// Trace a request to a service and report where it fails.
#[derive(Debug, Args)]
pub struct Trace {
    /// Service or published port, such as web, 8080 or 53/udp
    #[arg(value_name = "SERVICE|PORT")]
    target: String,
    /// Node to trace from (default: the connected node)
    #[arg(long, value_name = "NODE", default_value = "self", hide_default_value = true)]
    from: String,
    #[command(flatten)]
    format: InspectFormat,
}

impl Trace {
    /// Fails if requests do not reach the service.
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let mut query = Query::new().with("to", &self.target);
        if self.from != "self" {
            query = query.with("node", node::fetch(client, &self.from).await?.id);
        }
        let trace: Traced = client.get("/bramble/network/trace", &query).await?;
        self.format.print(&trace, || print(&describe(&trace)))?;
        if !trace.is_working {
            bail!("{}", trace.verdict);
        }
        Ok(())
    }
}

/// Formats one line per finding. A failed verdict is printed separately, as an error.
fn describe(trace: &Traced) -> String {
    let mut text = format!("From node {}:\n", trace.board);
    for step in &trace.steps {
        text.push_str(&line(step));
    }
    if trace.is_working {
        text.push_str(&format!("{}\n", trace.verdict));
    }
    text
}

fn line(step: &Step) -> String {
    let finding = match step.finding {
        Finding::Fine => "ok",
        Finding::Noted => "note",
        Finding::Broken => "STOP",
    };
    let took = step.microseconds.map(Duration::from_micros);
    let took = took.map(|took| format!(" ({:.1} ms)", took.as_secs_f64() * 1_000.0));
    format!("  {finding:<5} {:<8} {}{}\n", step.part, step.text, took.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{Finding, Step, Traced, describe};

    #[test]
    fn each_step_is_a_line_and_the_verdict_comes_last() {
        let step = |part: &str, finding, microseconds| Step {
            part: part.into(),
            finding,
            text: "web".to_owned(),
            microseconds,
        };
        let steps =
            vec![step("task", Finding::Fine, Some(412)), step("port", Finding::Broken, None)];
        let (board, verdict) = ("pi-1".to_owned(), "It works.".to_owned());
        let mut trace = Traced { board, steps, is_working: true, verdict };
        let lines = "From node pi-1:\n  ok    task     web (0.4 ms)\n  STOP  port     web\n";
        assert_eq!(describe(&trace), format!("{lines}It works.\n"));
        trace.is_working = false;
        assert_eq!(describe(&trace), lines, "the error has the verdict");
    }
}
