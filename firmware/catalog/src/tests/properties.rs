//! Seeded properties.

use std::collections::BTreeSet;

use bramble_compose::read_yaml;
use percent_encoding::percent_decode_str;
use proptest::{
    collection::{btree_map, btree_set, vec},
    prelude::{BoxedStrategy, ProptestConfig, Strategy, any},
    proptest,
    sample::select,
    test_runner::RngSeed,
};
use serde_json::json;

use super::*;
use crate::yaml;

const KEYS: &[&str] = &[
    "cap_add",
    "command",
    "configs",
    "depends_on",
    "deploy",
    "devices",
    "environment",
    "healthcheck",
    "labels",
    "links",
    "network_mode",
    "networks",
    "pid",
    "ports",
    "privileged",
    "volumes",
    "volumes_from",
];
const VALUES: &[&str] = &[
    "null",
    "true",
    "7",
    "host",
    "[]",
    "{}",
    "[{}]",
    "[[]]",
    "[null]",
    "[web]",
    "{web: 1}",
    "'${X}'",
    "'${X:-host}'",
    "['$$X']",
    "['65535:65535']",
    "['0:0']",
    "[A_PASS=é]",
    "['a://:@']",
    "{default: null}",
];

fn document() -> impl Strategy<Value = Value> {
    let text = "[-a1 \n\t:#'\"\\\\$é\u{85}\u{a0}{|.]{0,8}".prop_map(Value::from);
    let mapping =
        |inner: BoxedStrategy<Value>| btree_map("[a-c]", inner, 1..4).prop_map(Value::from_iter);
    let tree = text.prop_recursive(3, 12, 3, move |inner| {
        mapping(inner.clone()).boxed().prop_union(vec(inner, 0..3).prop_map(Value::from).boxed())
    });
    mapping(tree.boxed())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn written_and_patched_yaml_reads_back(old in document(), new in document()) {
        let text = yaml::write(&old);
        assert_eq!(read_yaml(&text).as_ref(), Ok(&old), "{text}");
        let patched = yaml::patch(&format!("# mine\n{text}"), &old, &new).expect(&text);
        assert!(patched.starts_with("# mine\n"));
    }

    #[test]
    fn any_password_reaches_server_and_client(password in "[ -~é]{1,20}") {
        let answers = setting("POSTGRES_PASSWORD", &password);
        let first = convert(PHOTOS, &answers, &Facts::default()).unwrap();
        let stack = upgrade(&first.sources, PHOTOS, &Answers::default()).unwrap();
        assert_eq!(stack.sources, first.sources);
        assert_eq!(service(&stack, "db")["environment"]["POSTGRES_PASSWORD"], password);
        let url = scalar(&service(&stack, "web")["environment"]["DATABASE_URL"]);
        let encoded = url.split([':', '@']).nth(2).unwrap();
        assert_eq!(percent_decode_str(encoded).decode_utf8_lossy(), password);
    }

    #[test]
    fn no_path_leaves_the_stack_without_consent(
        path in r"(/DATA/AppData|/DATA|\.|/etc|\$\{X:-/\})(/(\.\.|\.|a|etc|\$AppID|\$\$X|)){0,5}",
    ) {
        let text = single(&format!("volumes: [{{type: bind, source: '{path}', target: /v}}]"));
        if Entry::read(text.as_bytes()).is_ok() {
            match convert(&text, &Answers::default(), &Facts::default()) {
                Ok(stack) => {
                    let mount = &mounted(&stack)[0];
                    assert!(mount.starts_with("./") && !mount.starts_with("./."), "{mount}");
                }
                Err(error) => assert!(matches!(error, ConvertError::ConsentRequired(_)), "{error}"),
            }
        }
    }

    #[test]
    fn odd_values_are_refused_or_grant_nothing(
        pairs in vec((select(KEYS), select(VALUES)), 8),
    ) {
        for (key, value) in pairs {
            let text = single(&format!("{key}: {value}"));
            if Entry::read(text.as_bytes()).is_ok()
                && let Ok(stack) = convert(&text, &Answers::default(), &Facts::default())
            {
                let web = service(&stack, "web");
                let powers = ["cap_add", "devices", "network_mode", "pid", "privileged"];
                assert!(powers.iter().all(|it| web[it].is_null()), "{text}");
            }
        }
    }

    #[test]
    fn ports_never_clash(
        wanted in vec((8000..8020_u16, any::<bool>()), 1..5),
        taken in btree_set(8000..8030_u16, 0..15),
    ) {
        let list = wanted.iter().zip((100..).step_by(10)).map(|((first, is_range), target)| {
            let more = if *is_range { 5 } else { 0 };
            format!("{first}-{}:{target}-{}", first + more, target + more)
        });
        let text = single(&format!("ports: {}", json!(Vec::from_iter(list))));
        let facts = Facts { ports: taken.clone(), ..Facts::default() };
        let all = published(&convert(&text, &Answers::default(), &facts).unwrap());
        let numbers: BTreeSet<u16> = all.iter().map(|it| it[..4].parse().unwrap()).collect();
        assert_eq!(numbers.len(), wanted.iter().map(|it| if it.1 { 6 } else { 1 }).sum::<usize>());
        assert!(numbers.is_disjoint(&taken));
    }

    #[test]
    fn renames_change_no_directory_password_or_port(
        versions in vec(("[ab](/[ab])?", "[ab](/[ab])?", "[x-z]{4}", 8000..8003_u16), 2..4),
    ) {
        let mut texts = versions.iter().map(|(data, database, password, port)| {
            PHOTOS
                .replace("pb_data", data)
                .replace("/pg:", &format!("/{database}:"))
                .replace(":postgres@", &format!(":{password}@"))
                .replace("PASSWORD=postgres", &format!("PASSWORD={password}"))
                .replace("8080", &port.to_string())
        });
        let first = by_default(&texts.next().unwrap()).sources;
        let last = texts.fold(first.clone(), |current, text| {
            upgrade(&current, &text, &Answers::default()).unwrap().sources
        });
        assert_eq!((&last.compose, &last.files[".env"]), (&first.compose, &first.files[".env"]));
    }
}
