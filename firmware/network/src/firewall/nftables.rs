//! Parses the output of `nft --json list table`; see libnftables-json(5).

use std::{collections::BTreeMap, io, slice};

use serde_json::Value;

use super::{
    program,
    table::{Chain, Condition, Rule, Table, Tool, Verdict},
};

pub(super) async fn read(family: &'static str, name: &str) -> io::Result<Table> {
    let text = program::run("nft", &["--json", "--terse", "list", "table", family, name]).await?;
    let chains = parse(&serde_json::from_str(&text)?);
    Ok(Table { tool: Tool::Nft { family, name: name.to_owned() }, chains })
}

pub(super) fn parse(listing: &Value) -> BTreeMap<String, Chain> {
    let mut chains = BTreeMap::<String, Chain>::new();
    for object in elements(&listing["nftables"]) {
        if let Some(chain) = object.get("chain") {
            let entry = chains.entry(text(&chain["name"]).to_owned()).or_default();
            entry.hook = text(&chain["hook"]).to_owned();
            entry.drops_by_default = chain["policy"] == "drop";
        } else if let Some(rule) = object.get("rule") {
            let entry = chains.entry(text(&rule["chain"]).to_owned()).or_default();
            entry.rules.extend(rules(elements(&rule["expr"])));
        }
    }
    chains
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a list or an anonymous set, or a single value.
fn elements(value: &Value) -> &[Value] {
    match value.get("set").unwrap_or(value) {
        Value::Array(values) => values,
        value => slice::from_ref(value),
    }
}

/// A verdict map becomes one rule for each element.
fn rules(statements: &[Value]) -> Vec<Rule> {
    let mut conditions = Vec::new();
    for statement in statements {
        if let Some(verdict) = verdict(statement) {
            return vec![Rule { conditions, verdict }];
        } else if let Some(map) = statement.get("vmap") {
            let rule = |element: &Value| {
                // A named map is not listed, and may accept the packet.
                let (key, verdict) = match element.is_array() {
                    true => (compare(&map["key"], "==", &element[0]), verdict(&element[1])?),
                    false => (vec![Condition::Unknown], Verdict::Accept),
                };
                Some(Rule { conditions: [conditions.clone(), key].concat(), verdict })
            };
            return elements(&map["data"]).iter().filter_map(rule).collect();
        } else if let Some(test) = statement.get("match") {
            conditions.extend(compare(&test["left"], text(&test["op"]), &test["right"]));
        } else if statement.get("counter").or_else(|| statement.get("log")).is_none() {
            conditions.push(Condition::Unknown);
        }
    }
    Vec::new()
}

fn verdict(statement: &Value) -> Option<Verdict> {
    let (name, value) = statement.as_object()?.iter().next()?;
    Some(match name.as_str() {
        "accept" | "queue" => Verdict::Accept,
        "drop" | "reject" => Verdict::Drop,
        "return" => Verdict::Return,
        "jump" => Verdict::Jump(text(&value["target"]).to_owned()),
        "goto" => Verdict::Goto(text(&value["target"]).to_owned()),
        _ => return None,
    })
}

/// A comparison, and the protocol that it implies.
fn compare(remaining: &Value, operator: &str, right: &Value) -> Vec<Condition> {
    let header = text(&remaining["payload"]["protocol"]);
    let implied = match header {
        "" | "ip" | "th" | "ether" => Condition::Constant(true),
        _ => Condition::Protocol(vec![header.to_owned()]),
    };
    if !matches!(operator, "==" | "!=" | "in") || text(right).starts_with('@') {
        return vec![implied, Condition::Unknown];
    }
    let values = elements(right);
    let names =
        || values.iter().map(|it| it.as_str().map(str::to_owned)).collect::<Option<Vec<_>>>();
    let port = |value: &Value| u16::try_from(value.as_u64()?).ok();
    let range = |value: &Value| match value.get("range") {
        Some(ends) => Some(port(&ends[0])?..=port(&ends[1])?),
        None => Some(port(value)?..=port(value)?),
    };
    let key = (
        text(&remaining["meta"]["key"]),
        text(&remaining["ct"]["key"]),
        text(&remaining["payload"]["field"]),
    );
    let condition = match key {
        ("iif" | "iifname", ..) => names().map(Condition::From),
        ("oif" | "oifname", ..) => names().map(Condition::To),
        ("nfproto", ..) => Some(Condition::Constant(values.iter().any(|it| it == "ipv4"))),
        ("l4proto", ..) | (.., "protocol") => names().map(Condition::Protocol),
        (_, "state" | "status", _) => names().map(Condition::State),
        (.., "dport") => values.iter().map(range).collect::<Option<_>>().map(Condition::Port),
        (.., "saddr") => Some(match right.get("prefix") {
            Some(subnet) => Condition::source(
                text(&subnet["addr"]),
                subnet["len"].as_u64().and_then(|it| u8::try_from(it).ok()),
            ),
            None => Condition::source(text(right), Some(32)),
        }),
        (.., "daddr") => {
            Some(Condition::address(text(right.pointer("/prefix/addr").unwrap_or(right))))
        }
        _ => None,
    };
    vec![implied, condition.unwrap_or(Condition::Unknown).negated_if(operator == "!=")]
}
