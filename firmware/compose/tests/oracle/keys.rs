//! The list of supported keys against the schema that Docker Compose embeds.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
};

use bramble_compose::support::{Support, rules};
use serde_json::Value;

fn schema() -> Value {
    let program = env::var("BRAMBLE_DOCKER_COMPOSE").expect("use tests/run");
    let bytes = fs::read(program).unwrap();
    let text = String::from_utf8_lossy(&bytes);
    let id = text.find(r#""$id": "compose_spec.json""#).expect("Docker Compose embeds its schema");
    let start = text[..id].rfind('{').unwrap();
    serde_json::Deserializer::from_str(&text[start..]).into_iter().next().unwrap().unwrap()
}

fn collect(schema: &Value, node: &Value, path: &str, keys: &mut BTreeSet<String>) {
    let target = node["$ref"].as_str().and_then(|it| schema.pointer(&it[1..]));
    let choices = ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|it| node[it].as_array());
    for other in choices.flatten().chain(target).chain(node.get("items")) {
        collect(schema, other, path, keys);
    }
    for (key, child) in node["properties"].as_object().into_iter().flatten() {
        keys.insert(format!("{path}{key}"));
        collect(schema, child, &format!("{path}{key}."), keys);
    }
    for (_, child) in node["patternProperties"].as_object().into_iter().flatten() {
        collect(schema, child, &format!("{path}*."), keys);
    }
}

#[test]
fn every_key_of_the_schema_works_or_is_refused_or_gets_a_warning() {
    let (schema, mut keys, mut listed) = (schema(), BTreeSet::new(), BTreeMap::new());
    collect(&schema, &schema, "", &mut keys);
    for rule in rules() {
        for key in rule.keys.split(' ') {
            let path = format!("{}.{key}", rule.parent).trim_start_matches('.').to_owned();
            assert!(keys.remove(&path), "{path} is listed twice or is not in the schema");
            listed.insert(path, rule.support);
        }
    }
    keys.retain(|key| {
        let mut parents = key.match_indices('.').filter_map(|(end, _)| listed.get(&key[..end]));
        parents.all(|support| *support == Support::Works)
    });
    assert!(keys.is_empty(), "add these to support/keys.txt: {keys:#?}");
}
