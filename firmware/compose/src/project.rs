//! Finds the files, variables and profiles of a project as Docker Compose does.

use std::path::{Path, PathBuf};

use crate::{
    budget::Budget,
    dotenv,
    error::ComposeError,
    files::{Environment, Files, is_absent, text},
};

/// The default names of a Compose file, in order of precedence.
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The Compose files to use when none is named: those in `COMPOSE_FILE`, or else the default and
/// override files of `directory` or its nearest parent that has one.
pub fn find_files(
    directory: &Path,
    env_files: &[PathBuf],
    outer: &Environment,
    files: &dyn Files,
) -> Result<Vec<PathBuf>, ComposeError> {
    let environment =
        environment(directory, env_files, outer, files, &mut Budget::default(), &mut Vec::new())?;
    let set = |name: &str| environment.get(name).map(String::as_str).filter(|it| !it.is_empty());
    if let Some(list) = set("COMPOSE_FILE") {
        let separator =
            set("COMPOSE_PATH_SEPARATOR").unwrap_or(if cfg!(windows) { ";" } else { ":" });
        return Ok(list.split(separator).map(|file| directory.join(file)).collect());
    }
    let nearest = directory.ancestors().find_map(|it| default_files(it, files).ok());
    nearest.map_or_else(|| default_files(directory, files), Ok)
}

/// The Compose file of a directory, followed by its override file if there is one.
pub fn default_files(directory: &Path, files: &dyn Files) -> Result<Vec<PathBuf>, ComposeError> {
    let exists = |path: &PathBuf| !files.read(path).is_err_and(|error| is_absent(&error));
    let first = |names: [&str; 4]| names.into_iter().map(|name| directory.join(name)).find(exists);
    let main = first(NAMES).ok_or_else(|| {
        ComposeError::new(format!(
            "no {} found in {}: specify a file with -c",
            NAMES[0],
            directory.display()
        ))
    })?;
    Ok([main].into_iter().chain(first(OVERRIDES)).collect())
}

/// The variables of `env_files`, or of `.env` if there are none. `outer` takes precedence.
pub(crate) fn environment(
    directory: &Path,
    env_files: &[PathBuf],
    outer: &Environment,
    files: &dyn Files,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<Environment, ComposeError> {
    let (mut environment, default) = (outer.clone(), [PathBuf::from(".env")]);
    for file in if env_files.is_empty() { &default } else { env_files } {
        let found = match text(files, &directory.join(file)) {
            Ok(text) => {
                dotenv::read(&file.to_string_lossy(), &text, &environment, budget, warnings)
            }
            Err(error) if env_files.is_empty() && is_absent(&error) => continue,
            Err(error) => Err(ComposeError::unreadable(&directory.join(file), &error)),
        };
        let found = found.map_err(|it| it.in_file(&file.to_string_lossy()))?;
        environment.extend(found.into_iter().filter(|(name, _)| !outer.contains_key(name)));
    }
    Ok(environment)
}

/// The requested profiles, or else those in `COMPOSE_PROFILES`.
pub(crate) fn profiles(requested: &[String], environment: &Environment) -> Vec<String> {
    match environment.get("COMPOSE_PROFILES").filter(|_| requested.is_empty()) {
        Some(list) => list.split(',').map(|profile| profile.trim().to_owned()).collect(),
        None => requested.to_vec(),
    }
}
