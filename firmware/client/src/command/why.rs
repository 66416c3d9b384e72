//! `bramble why …`

use anyhow::Result;
use bramble_api_types::why::{Why as Explanation, WhyKind};
use clap::Args;
use jiff::Timestamp;

use super::{
    human::ago,
    node::resolve,
    output::{InspectFormat, print},
    problems,
};
use crate::api::{Client, Query};

/// Explain the state of a service, task or node: its placement, or why it is pending or has failed.
#[derive(Debug, Args)]
pub struct Why {
    /// Stack, service, task, node, volume or route, such as shop, web.2, pi-1, self or shop.local. Omit it to list all problems
    #[arg(value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    format: InspectFormat,
}

impl Why {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = match &self.name {
            Some(name) => Query::new().with("of", resolve(client, name).await?),
            None => Query::new(),
        };
        let why: Explanation =
            client.get("/bramble/why", &query.with_flag("backups", true)).await?;
        self.format.print(&why, || print(&describe(&why, Timestamp::now())))
    }
}

/// Formats the explanation, its supporting facts and the leader's decisions.
fn describe(why: &Explanation, now: Timestamp) -> String {
    let mut text = format!("{}\n", why.answer);
    let problems = problems::describe(&why.problems, now);
    if why.kind == WhyKind::Cluster && !problems.is_empty() {
        return text + &problems;
    }
    let width = why.facts.iter().map(|fact| fact.about.chars().count()).max().unwrap_or(0);
    for fact in &why.facts {
        text.push_str(&format!("  {:<width$}  {}\n", fact.about, fact.text));
    }
    if !why.decisions.is_empty() {
        text.push_str("Recent decisions:\n");
    }
    for decision in &why.decisions {
        text.push_str(&format!("  {}: {}\n", ago(&decision.at, now), decision.text));
    }
    text + &problems
}

#[cfg(test)]
mod tests {
    use bramble_api_types::why::{Decision, Fact};

    use super::*;

    #[test]
    fn the_explanation_precedes_its_supporting_facts() {
        let fact = |about: &str, text: &str| Fact { about: about.into(), text: text.into() };
        let at = "2026-01-01T00:00:00Z".to_owned();
        let mut why = Explanation {
            answer: "web.2 runs on pi-1 for 12 s.".to_owned(),
            facts: vec![fact("web.2", "came from pi-2"), fact("pi-10", "is drained")],
            decisions: vec![Decision { at, text: "web.2 moves to pi-1".to_owned() }],
            ..Explanation::default()
        };
        let now = "2026-01-01T00:00:12Z".parse().expect("valid timestamp");
        let answer = "web.2 runs on pi-1 for 12 s.\n";
        assert_eq!(
            describe(&why, now),
            format!(
                "{answer}  web.2  came from pi-2\n  pi-10  is drained\nRecent decisions:\n  12 \
                 seconds ago: web.2 moves to pi-1\n"
            )
        );
        why.facts.clear();
        why.decisions.clear();
        assert_eq!(describe(&why, now), answer);
    }
}
