//! The tests check each conversion by loading its files with the Compose loader.

mod installation;
mod properties;
mod shared_folders;
mod sign_in;
mod untrusted;
mod updates;

use bramble_api_types::stack::StackSources;
use serde_json::Value;

use crate::{
    Answers, Conversion, ConvertError, Entry, Facts, Origin, install,
    installed::{load, mounts_of},
    text::{items, scalar},
    update,
};

const PHOTOS: &str = r#"name: photos
services:
  web:
    image: example/photos:1.0
    ports: ["8080:3000"]
    environment:
      DATABASE_URL: postgres://postgres:postgres@postgres/postgres
      THEME: light
      TZ: $TZ
    volumes:
      - /DATA/AppData/$AppID/pb_data:/data
      - /DATA/Media:/media
    depends_on: [db]
  db:
    image: postgres:16.1
    container_name: postgres
    environment: [POSTGRES_USER=postgres, POSTGRES_PASSWORD=postgres]
    healthcheck: {test: pg_isready -U postgres}
    volumes: ["/DATA/AppData/$AppID/pg:/var/lib/postgresql/data"]
x-casaos: {main: web, port_map: "8080"}
"#;

fn entry(text: &str) -> Entry {
    Entry::read(text.as_bytes()).expect(text)
}

/// An entry with one service that has these keys.
fn single(keys: &str) -> String {
    format!("services:\n  web: {{image: app, {keys}}}\n")
}

fn convert(text: &str, answers: &Answers, facts: &Facts) -> Result<Conversion, ConvertError> {
    install(&entry(text), "photos", Origin::default(), answers, facts)
}

fn by_default(text: &str) -> Conversion {
    convert(text, &Answers::default(), &Facts::default()).expect(text)
}

fn upgrade(
    current: &StackSources,
    text: &str,
    answers: &Answers,
) -> Result<Conversion, ConvertError> {
    let facts = Facts { seed: [7; 32], ..Facts::default() };
    update(&entry(text), "photos", Origin::default(), current, answers, &facts)
}

fn allowing(consents: &[&str]) -> Answers {
    Answers { consents: consents.iter().map(|it| (*it).to_owned()).collect(), ..Answers::default() }
}

fn setting(id: &str, value: &str) -> Answers {
    Answers { values: [(id.to_owned(), value.to_owned())].into(), ..Answers::default() }
}

fn service(stack: &Conversion, name: &str) -> Value {
    let model = load(&stack.sources).expect("valid files");
    assert!(model.warnings.is_empty(), "{:?}", model.warnings);
    model.json["services"][name].clone()
}

/// Each as `SOURCE:TARGET`.
fn mounted(stack: &Conversion) -> Vec<String> {
    let all = mounts_of(&load(&stack.sources).expect("valid files").json);
    all.iter().map(|it| format!("{}:{}", it.source, it.target)).collect()
}

/// Each as `PUBLISHED:TARGET`.
fn published(stack: &Conversion) -> Vec<String> {
    let web = service(stack, "web");
    items(&web["ports"])
        .map(|it| format!("{}:{}", scalar(&it["published"]), it["target"]))
        .collect()
}

#[track_caller]
fn assert_note(stack: &Conversion, text: &str) {
    assert!(stack.notes.iter().any(|note| note.contains(text)), "{:?}", stack.notes);
}
