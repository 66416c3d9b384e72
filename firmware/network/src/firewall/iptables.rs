//! Parses the output of `iptables -S`.

use std::collections::BTreeMap;

use super::table::{Chain, Condition, Rule, Table, Tool, Verdict};

pub(super) fn parse(program: &'static str, text: &str) -> Table {
    let mut chains = BTreeMap::<String, Chain>::new();
    for line in text.lines() {
        let arguments = arguments(line);
        let [command @ ("-P" | "-N" | "-A"), name, rest @ ..] = arguments.as_slice() else {
            continue;
        };
        let chain = chains.entry((*name).to_owned()).or_default();
        match *command {
            "-P" => (chain.hook, chain.drops_by_default) = (name.to_lowercase(), rest == ["DROP"]),
            _ => chain.rules.extend(rule(rest)),
        }
    }
    Table { tool: Tool::Iptables(program), chains }
}

/// Splits at spaces outside quotes. Quotes are kept, so a comment never looks like an option.
fn arguments(line: &str) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter == ' ' && !is_quoted
    };
    line.split(is_separator).filter(|word| !word.is_empty()).collect()
}

/// `None` for a rule without a target.
fn rule(arguments: &[&str]) -> Option<Rule> {
    let mut arguments = arguments.iter().copied().peekable();
    let mut conditions = Vec::new();
    let verdict = loop {
        let is_negated = arguments.next_if_eq(&"!").is_some();
        let option = arguments.next()?;
        let value = arguments.next_if(|it| option == "--comment" || !it.starts_with(['-', '!']));
        match (option, value.unwrap_or_default()) {
            ("-j", "ACCEPT" | "NFQUEUE") => break Verdict::Accept,
            ("-j", "DROP" | "REJECT") => break Verdict::Drop,
            ("-j", "RETURN") => break Verdict::Return,
            ("-j", chain) => break Verdict::Jump(chain.to_owned()),
            ("-g", chain) => break Verdict::Goto(chain.to_owned()),
            (_, value) => conditions.push(condition(option, value).negated_if(is_negated)),
        }
    };
    Some(Rule { conditions, verdict })
}

fn condition(option: &str, value: &str) -> Condition {
    let list = || value.split(',').map(str::to_lowercase).collect();
    let range = |text: &str| {
        let (first, last) = text.split_once(':').unwrap_or((text, text));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    match (option, value) {
        ("-m", "socket" | "rpfilter") => Condition::Unknown,
        ("-m" | "--comment", _) => Condition::Constant(true),
        ("-i", _) => Condition::From(vec![value.to_owned()]),
        ("-o", _) => Condition::To(vec![value.to_owned()]),
        ("-p", _) => Condition::Protocol(list()),
        ("-s", _) => {
            let (address, prefix) = value.split_once('/').unwrap_or((value, "32"));
            Condition::source(address, prefix.parse().ok())
        }
        ("-d", _) => Condition::address(value),
        ("--ctstate" | "--state", _) => Condition::State(list()),
        ("--dport" | "--dports", _) => value
            .split(',')
            .map(range)
            .collect::<Option<_>>()
            .map_or(Condition::Unknown, Condition::Port),
        ("--dst-type", "LOCAL") => Condition::Local,
        ("--dst-type", "MULTICAST" | "BROADCAST") => Condition::Constant(false),
        _ => Condition::Unknown,
    }
}
