//! New versions of an entry.

use serde_json::json;

use super::*;
use crate::{Questions, installed::store, reinstall, update_questions};

fn changed(text: &str, changes: &[(&str, &str)]) -> String {
    changes.iter().fold(text.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from} is not in {text}");
        text.replace(from, to)
    })
}

fn edited(changes: &[(&str, &str)]) -> StackSources {
    let sources = by_default(PHOTOS).sources;
    StackSources { compose: changed(&sources.compose, changes), ..sources }
}

fn next(current: &StackSources, changes: &[(&str, &str)]) -> Result<Conversion, ConvertError> {
    upgrade(current, &changed(PHOTOS, changes), &Answers::default())
}

#[test]
fn edits_to_every_file_survive() {
    let mut current = edited(&[
        ("THEME: light", "THEME: dark # at night"),
        ("./media:/media", "/mnt/films:/media # the disk"),
        ("8080:3000", "9000:3000"),
        ("photos.local", "pictures.local"),
    ]);
    store(&mut current, ".env", "STACK_POSTGRES_PASSWORD=mine");
    store(&mut current, "compose.override.yaml", "services: {web: {user: '7'}}");
    let stack = next(
        &current,
        &[
            ("photos:1.0", "photos:2.0"),
            ("THEME: light", "THEME: blue\n      ADMIN_PASSWORD: admin"),
            (":3000", ":4000"),
            (":/media", ":/media\n      - /DATA/Media:/all\n      - /DATA/Media/Music:/music"),
        ],
    )
    .unwrap();
    let web = service(&stack, "web");
    assert_eq!(
        [&web["image"], &web["user"], &web["environment"]["THEME"]],
        ["example/photos:2.0", "7", "dark"]
    );
    assert_eq!(web["environment"]["ADMIN_PASSWORD"], stack.passwords["ADMIN_PASSWORD"]);
    assert_eq!(service(&stack, "db")["environment"]["POSTGRES_PASSWORD"], "mine");
    assert_eq!(web["deploy"]["labels"]["bramble.ingress"], "pictures.local:4000");
    assert_eq!(published(&stack), ["9000:4000"]);
    assert_eq!(mounted(&stack)[2..], ["/mnt/films:/media", "/mnt/films:/all", "./music:/music"]);
    assert!(["# at night", "# the disk"].iter().all(|it| stack.sources.compose.contains(it)));
    assert_note(&stack, "THEME keeps your edit");
}

#[test]
fn a_renamed_service_keeps_its_name_and_data() {
    let stack = next(&edited(&[]), &[("db", "store"), ("/pg:", "/sql:")]).unwrap();
    assert_eq!(mounted(&stack), mounted(&by_default(PHOTOS)));
    assert_eq!(
        service(&stack, "db")["networks"]["default"]["aliases"],
        json!(["postgres", "store"])
    );
    assert!(stack.passwords.is_empty());
}

#[test]
fn a_new_inner_directory_does_not_hide_existing_files() {
    let stack =
        next(&edited(&[]), &[(":/media", ":/media\n      - ./uploads:/data/uploads")]).unwrap();
    assert_eq!(mounted(&stack)[3], "./pb_data/uploads:/data/uploads");
}

#[test]
fn orphaning_data_needs_acceptance() {
    for change in [
        ("pb_data:/data", "other:/other"),
        ("      - /DATA/AppData/$AppID/pb_data:/data\n", ""),
        ("/DATA/AppData/$AppID/pb_data:/data", "{type: tmpfs, target: /data}"),
        (":/media", ":/media\n      - /DATA/Gallery:/data/uploads"),
        ("postgresql/data", "postgresql"),
        ("POSTGRES_USER=postgres", "PGDATA=/var/lib/postgresql/data/new"),
    ] {
        let refused = next(&edited(&[]), &[change]);
        assert!(
            matches!(refused, Err(ConvertError::OrphanedData { .. })),
            "{change:?}: {refused:?}"
        );
        let answers = Answers { accepts_data_risk: true, ..Answers::default() };
        assert_note(
            &upgrade(&edited(&[]), &changed(PHOTOS, &[change]), &answers).unwrap(),
            "orphan",
        );
    }
}

#[test]
fn a_database_keeps_its_major_version() {
    for (image, is_safe) in [
        ("postgres:16.4-alpine", true),
        ("pgvector/pgvector:0.8.0-pg16", true),
        ("postgres:17", false),
        ("postgres", false),
        ("mariadb:16", false),
    ] {
        match next(&edited(&[]), &[("postgres:16.1", image)]) {
            Err(ConvertError::DatabaseVersion { .. }) => assert!(!is_safe, "{image}"),
            other => assert!(is_safe && other.is_ok(), "{image}: {other:?}"),
        }
    }
    let migration = [("postgres:16.1", "postgres:17")];
    next(&edited(&migration), &migration).unwrap();
}

#[test]
fn only_new_privileges_are_asked_for() {
    let text = changed(PHOTOS, &[("depends_on: [db]", "privileged: true")]);
    let refused = upgrade(&edited(&[]), &text, &Answers::default());
    assert!(matches!(refused, Err(ConvertError::ConsentRequired(_))));
    let stack = upgrade(&edited(&[]), &text, &allowing(&["privileged"])).unwrap();
    let ask =
        |text: &str| update_questions(&entry(text), &stack.sources, &Facts::default()).unwrap();
    assert_eq!(ask(&text), Questions::default());
    assert_eq!(
        ask(&changed(&text, &[("container_name: postgres", "privileged: true")])).consents.len(),
        1
    );
}

#[test]
fn a_new_service_does_not_replace_a_user_defined_one() {
    let current =
        edited(&[("services:\n", "services:\n  tool: {image: mine, privileged: true}\n")]);
    let stack =
        next(&current, &[("services:\n", "services:\n  tool: {image: theirs, command: run}\n")])
            .unwrap();
    assert!(service(&stack, "tool")["command"].is_null());
    assert_eq!(service(&stack, "tool-2")["image"], "theirs");
}

#[test]
fn passwords_stay_when_the_entry_joins_or_splits_them() {
    let [joined, split] =
        ["one", "two"].map(|it| single(&format!("environment: {{A_PASS: one, B_PASS: {it}}}")));
    for (old, new) in [(&joined, &split), (&split, &joined)] {
        let old = by_default(old);
        let new = upgrade(&old.sources, new, &Answers::default()).unwrap();
        assert_eq!(service(&new, "web"), service(&old, "web"));
    }
}

#[test]
fn a_reinstallation_keeps_passwords_and_avoids_what_was_taken() {
    let old = by_default(PHOTOS);
    let facts = Facts {
        ports: [8080].into(),
        hosts: ["photos.local".into()].into(),
        seed: [1; 32],
        ..Facts::default()
    };
    let answers = Answers {
        locations: [("/DATA/Media".into(), "/mnt/m".into())].into(),
        ..Answers::default()
    };
    let new =
        reinstall(&entry(PHOTOS), "photos", Origin::default(), &old.sources, &answers, &facts)
            .unwrap();
    assert_eq!(service(&new, "db"), service(&old, "db"));
    assert_eq!(
        [&published(&new)[0], &new.origin.host, &mounted(&new)[2]],
        ["8081:3000", "photos-2.local", "/mnt/m:/media"]
    );
}

#[test]
fn a_tag_that_was_taken_early_does_not_pin_the_image() {
    for (tag, expected) in [("1.1", "2.0"), ("0.9", "0.9"), ("3.0", "3.0"), ("1.1-gpu", "1.1-gpu")]
    {
        let current = edited(&[("photos:1.0", &format!("photos:{tag}"))]);
        let stack = next(&current, &[("photos:1.0", "photos:2.0")]).unwrap();
        assert_eq!(service(&stack, "web")["image"], format!("example/photos:{expected}"));
    }
}

#[test]
fn a_new_secret_beside_an_old_one_is_asked_for() {
    let old = by_default(&single("command: 'run ${DB_PASSWORD}'"));
    let text = single("command: 'run ${DB_PASSWORD} ${SMTP_PASSWORD:?}'");
    let refused = upgrade(&old.sources, &text, &Answers::default());
    assert_eq!(refused, Err(ConvertError::MissingAnswer { id: "SMTP_PASSWORD".into() }));
}

#[test]
fn a_read_only_location_stays_read_only() {
    let text = single("volumes: ['/DATA/Media:/media:ro']");
    let locations = [("/DATA/Media".into(), "/mnt/photos".into())].into();
    let old =
        convert(&text, &Answers { locations, ..Answers::default() }, &Facts::default()).unwrap();
    let new = upgrade(&old.sources, &text.replace(":ro", ""), &Answers::default()).unwrap();
    assert_eq!(service(&new, "web")["volumes"][0]["read_only"], true);
}

fn in_zone(zone: &str) -> Facts {
    Facts { time_zone: zone.to_owned(), ..Facts::default() }
}

fn move_to(stack: &Conversion, text: &str, zone: &str) -> Conversion {
    let answers = Answers::default();
    update(&entry(text), "photos", Origin::default(), &stack.sources, &answers, &in_zone(zone))
        .unwrap()
}

#[test]
fn services_follow_the_clusters_time_zone() {
    for keys in ["tty: true", "environment: {TZ: Etc/UTC}", "environment: {TZ: $ZONE}"] {
        let text = single(keys);
        let old = convert(&text, &Answers::default(), &in_zone("Europe/Warsaw")).unwrap();
        assert_eq!(service(&old, "web")["environment"]["TZ"], "Europe/Warsaw");
        let new = move_to(&old, &text, "Asia/Tokyo");
        assert_eq!(service(&new, "web")["environment"]["TZ"], "Asia/Tokyo");
    }
}

#[test]
fn the_administrators_time_zone_stays() {
    let text = single("environment: {TZ: Etc/UTC}");
    let answered = convert(&text, &setting("TZ", "Asia/Tokyo"), &in_zone("UTC")).unwrap();
    let mut by_hand = by_default(&text);
    by_hand.sources.compose = changed(&by_hand.sources.compose, &[("Etc/UTC", "Asia/Tokyo")]);
    for old in [answered, by_hand] {
        let new = move_to(&move_to(&old, &text, "Asia/Tokyo"), &text, "Europe/Warsaw");
        assert_eq!(service(&new, "web")["environment"]["TZ"], "Asia/Tokyo");
        let facts = in_zone("Europe/Rome");
        assert!(!crate::changes_services(&entry(&text), "photos", &new.sources, &facts).unwrap());
    }
    convert(&text, &setting("TZ", "a b"), &Facts::default()).unwrap_err();
}

#[test]
fn a_reinstallation_keeps_every_replaced_password() {
    let facts = Facts::default();
    let mut stack = by_default(PHOTOS);
    let first = stack.passwords["POSTGRES_PASSWORD"].clone();
    for value in ["second", "second", "third"] {
        let answers = setting("POSTGRES_PASSWORD", value);
        stack = reinstall(
            &entry(PHOTOS),
            "photos",
            Origin::default(),
            &stack.sources,
            &answers,
            &facts,
        )
        .unwrap();
        assert!(!stack.notes.concat().contains(&first));
    }
    assert_note(&stack, "`bramble app passwords photos POSTGRES_PASSWORD_PREVIOUS_2`");
    let passwords = crate::passwords(&next(&stack.sources, &[]).unwrap().sources);
    assert_eq!(Vec::from_iter(passwords.into_values()), ["third", first.as_str(), "second"]);
}
