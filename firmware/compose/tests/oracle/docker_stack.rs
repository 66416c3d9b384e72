//! Differential tests against `docker stack`, whose separate parser accepts fewer files.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use bramble_compose::{ComposeError, Environment, Files, Request, load, stack::stack};
use serde_json::{Map, Value, json};

use crate::{
    docker_compose::{differences, real_world_files},
    generated,
};

const HOME: &str = "/home/who";

/// The output of `docker stack config`; `None` if it rejects the file.
fn docker_output(file: &Path) -> Option<String> {
    let output = Command::new("docker")
        .args(["stack", "config", "--compose-file"])
        .arg(file)
        .env_clear()
        .env("PATH", env::var_os("PATH").unwrap_or_default())
        .env("HOME", HOME)
        .output()
        .expect("docker is installed: use `tests/run tools`");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Substitutes a placeholder for missing secret and config files.
struct PlaceholderFiles;

impl Files for PlaceholderFiles {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path).or_else(|_| Ok(b"# not there\n".to_vec()))
    }
}

/// The cluster objects that a file translates to.
fn bramble_output(file: &Path) -> Result<Value, String> {
    let request = Request {
        files: vec![file.to_owned()],
        directory: file.parent().expect("the path has a parent").to_owned(),
        name: "shop".to_owned(),
        environment: Environment::from([("HOME".to_owned(), HOME.to_owned())]),
        ..Request::default()
    };
    let message = |error: ComposeError| format!("{}: {}", error.key_path, error.reason);
    let mut model = load(&request, &PlaceholderFiles).map_err(message)?;
    for service in model.json["services"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        // The Docker CLI accepts this key but omits it from its output.
        service.as_object_mut().map(|service| service.remove("oom_score_adj"));
        // It also ignores a port's address, which Bramble honors as Compose does.
        for port in service.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
            port.as_object_mut().map(|port| port.remove("host_ip"));
        }
        // Built images have a name by deployment time.
        if service["image"].is_null() {
            service["image"] = "built".into();
        }
    }
    let stack = stack(&model, &request.directory, &request.environment, &PlaceholderFiles);
    let stack = stack.map_err(message)?;
    Ok(json!({
        "networks": stack.networks, "services": stack.services, "configs": stack.configs,
        "secrets": stack.secrets,
    }))
}

/// Checks that a file and Docker's normalized form of it yield the same objects.
fn compare(file: &Path, directory: &Path) -> Option<Vec<String>> {
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let written = directory.join(format!("docker-{name}"));
    fs::write(&written, docker_output(file)?).expect("write the file");
    let mut found = Vec::new();
    match (bramble_output(file), bramble_output(&written)) {
        (Ok(ours), Ok(theirs)) => differences(&name, &ours, &theirs, &mut found),
        (Err(ours), Err(theirs)) if ours == theirs => {}
        (ours, theirs) => found.push(format!("{name}: {:?} is not {:?}", ours.err(), theirs.err())),
    }
    Some(found)
}

#[test]
fn accepted_files_match_docker_stack() {
    let directory = tempfile::tempdir().expect("create the directory");
    let count = env::var("BRAMBLE_COMPOSE_FILES").ok().and_then(|text| text.parse().ok());
    let mut files: Vec<PathBuf> = real_world_files();
    for seed in 0..count.unwrap_or(40) {
        let path = directory.path().join(format!("seed-{seed}.yaml"));
        fs::write(&path, generated::file(&[seed])).expect("write the file");
        files.push(path);
    }
    let compared: Vec<_> =
        files.iter().filter_map(|file| compare(file, directory.path())).collect();
    assert!(compared.len() > 30, "only {} files were accepted", compared.len());
    let found = compared.concat();
    assert!(found.is_empty(), "{}", found.join("\n"));
}
