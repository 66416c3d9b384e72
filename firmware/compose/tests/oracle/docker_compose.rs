//! Differential tests against Docker Compose.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use bramble_compose::{Environment, Files, Request, load};
use serde_json::Value;

use crate::generated;

struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }
}

/// Docker Compose's model of the files; `None` if it rejects them.
fn docker_output(files: &[PathBuf]) -> Option<Value> {
    let program = env::var_os("BRAMBLE_DOCKER_COMPOSE")
        .expect("BRAMBLE_DOCKER_COMPOSE names the program: use `tests/run unit`");
    let output = Command::new(program)
        .args(files.iter().flat_map(|file| ["-f".as_ref(), file.as_os_str()]))
        .args(["config", "--format", "json", "--no-path-resolution"])
        .env_clear()
        .output()
        .expect("run Compose");
    output.status.success().then(|| {
        // Compose escapes `$` so that its output is valid input.
        let text = String::from_utf8_lossy(&output.stdout).replace("$$", "$");
        serde_json::from_str(&text).expect("valid JSON")
    })
}

fn bramble_output(files: &[PathBuf]) -> Result<Value, String> {
    let names =
        files.iter().map(|file| PathBuf::from(file.file_name().expect("the path has a file name")));
    let request = Request {
        files: names.collect(),
        directory: files[0].parent().expect("the path has a parent").to_owned(),
        environment: Environment::new(),
        keeps_paths: true,
        ..Request::default()
    };
    load(&request, &Disk).map(|model| model.json).map_err(|error| error.to_string())
}

/// Collects the key paths at which two values differ.
pub(crate) fn differences(key_path: &str, ours: &Value, theirs: &Value, found: &mut Vec<String>) {
    match (ours, theirs) {
        (Value::Object(one), Value::Object(other)) => {
            let keys: std::collections::BTreeSet<_> = one.keys().chain(other.keys()).collect();
            for key in keys {
                let part = |side: &serde_json::Map<String, Value>| side.get(key).cloned();
                match (part(one), part(other)) {
                    (Some(one), Some(other)) => {
                        differences(&format!("{key_path}.{key}"), &one, &other, found);
                    }
                    (one, other) => {
                        found.push(format!("{key_path}.{key}: {one:?} is not {other:?}"))
                    }
                }
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            for (number, (one, other)) in one.iter().zip(other).enumerate() {
                differences(&format!("{key_path}[{number}]"), one, other, found);
            }
        }
        (Value::Number(one), Value::Number(other)) if one.as_f64() == other.as_f64() => {}
        (one, other) if one == other => {}
        (one, other) => found.push(format!("{key_path}: {one} is not {other}")),
    }
}

/// Returns the differences; `None` if Docker Compose rejects the files.
fn compare(files: &[PathBuf]) -> Option<Vec<String>> {
    let name = files[0].file_name().unwrap_or_default().to_string_lossy().into_owned();
    match (bramble_output(files), docker_output(files)) {
        (Ok(ours), Some(theirs)) => {
            let mut found = Vec::new();
            differences(&name, &ours, &theirs, &mut found);
            Some(found)
        }
        // Bramble is more lenient: for example, it accepts a number for `user`.
        (_, None) => None,
        (Err(error), Some(_)) => Some(vec![format!("{name}: {error}")]),
    }
}

/// Services per batch.
const BATCH_SIZE: usize = 8;

/// Compares the services generated from `seeds`. They share a file because the oracle's startup
/// time dominates. A rejected batch is bisected.
fn compare_batch(directory: &Path, seeds: &[u64], found: &mut Vec<String>) {
    let write = |name: String, seeds: &[u64]| {
        let path = directory.join(name);
        fs::write(&path, generated::file(seeds)).expect("write the file");
        path
    };
    let first = seeds[0];
    let mut files = vec![write(format!("seed-{first}.yaml"), seeds)];
    // Every second batch has an override file.
    if first / BATCH_SIZE as u64 % 2 == 1 {
        let others: Vec<u64> = seeds.iter().map(|seed| seed + 500_000).collect();
        files.push(write(format!("more-{first}.yaml"), &others));
    }
    match compare(&files) {
        None if seeds.len() > 1 => {
            let (one, other) = seeds.split_at(seeds.len() / 2);
            compare_batch(directory, one, found);
            compare_batch(directory, other, found);
        }
        None => {}
        Some(differences) if differences.is_empty() => {}
        Some(differences) => {
            let texts =
                files.iter().map(|file| fs::read_to_string(file).expect("the lookup succeeds"));
            let texts = texts.collect::<Vec<_>>().join("---\n");
            found.push(format!("{}\n{texts}", differences.join("\n")));
        }
    }
}

/// `BRAMBLE_COMPOSE_FILES` sets the number of cases and `BRAMBLE_COMPOSE_SEED` the first seed.
#[test]
fn generated_files_match_docker_compose() {
    let number = |name: &str, default: u64| {
        env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
    };
    let (count, first) = (number("BRAMBLE_COMPOSE_FILES", 40), number("BRAMBLE_COMPOSE_SEED", 0));
    let directory = tempfile::tempdir().expect("create the directory");
    let seeds: Vec<u64> = (first..first + count).collect();
    let mut found = Vec::new();
    for seeds in seeds.chunks(BATCH_SIZE) {
        compare_batch(directory.path(), seeds, &mut found);
    }
    assert!(found.is_empty(), "{} of {count}:\n{}", found.len(), found.join("\n"));
}

/// The Compose files of [docker/awesome-compose](https://github.com/docker/awesome-compose).
pub(crate) fn real_world_files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/files");
    let files = fs::read_dir(directory).expect("the directory exists");
    let files = files.map(|entry| entry.expect("read the entry").path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "yaml")).collect()
}

#[test]
fn real_world_files_match_docker_compose() {
    let files = real_world_files();
    assert!(files.len() >= 39, "{}", files.len());
    let found = files.into_iter().filter_map(|file| compare(&[file]));
    let found: Vec<String> = found.flatten().collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}
