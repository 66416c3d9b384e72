//! Loads Compose files into a model.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::{
    budget::Budget,
    canonical,
    error::ComposeError,
    extends,
    files::{Environment, Files},
    include,
    key_path::KeyPath,
    lines::Origins,
    loader::Loader,
    merge, normalize, project, references, shape, unique,
    yaml::Document,
};

/// Options for loading a project.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The Compose files; later ones add to earlier ones.
    pub files: Vec<PathBuf>,
    /// The base directory for relative paths.
    pub directory: PathBuf,
    /// The stack name. If empty, defaults to the name in the files, then to the directory name.
    pub name: String,
    /// The variables for interpolation.
    pub environment: Environment,
    /// The environment files to read instead of `.env`; later ones take precedence.
    pub env_files: Vec<PathBuf>,
    /// The enabled profiles; `*` enables all.
    pub profiles: Vec<String>,
    /// Whether relative paths stay as they are written.
    pub keeps_paths: bool,
}

/// The merged and normalized Compose files.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Model {
    /// The stack's name.
    pub name: String,
    /// The model in the format of `docker compose config --format json`.
    pub json: Value,
    /// Warnings, such as unknown keys and unset variables.
    pub warnings: Vec<String>,
    /// See [`crate::stack::Stack::relative_paths`].
    pub relative_paths: BTreeMap<String, String>,
    /// The variables in Compose files that were replaced with an empty string.
    pub unset_variables: Vec<String>,
    /// Source locations.
    pub(crate) origins: Origins,
    /// The variables, including those from files.
    pub(crate) environment: Environment,
}

impl Model {
    /// The variables, including those from files.
    pub const fn variables(&self) -> &Environment {
        &self.environment
    }
}

/// Loads Compose files.
pub fn load(request: &Request, files: &dyn Files) -> Result<Model, ComposeError> {
    let mut budget = Budget::default();
    let mut warnings = Vec::new();
    let mut environment = project::environment(
        &request.directory,
        &request.env_files,
        &request.environment,
        files,
        &mut budget,
        &mut warnings,
    )?;
    if !request.name.is_empty() {
        environment
            .entry("COMPOSE_PROJECT_NAME".to_owned())
            .or_insert_with(|| request.name.clone());
    }
    let mut loader = Loader::new(files, environment, budget);
    loader.warnings = warnings;
    let mut model = Value::Null;
    for file in &request.files {
        model = read(&mut loader, &request.directory, file, model)?;
    }
    let origins = std::mem::take(&mut loader.origins);
    match resolve(request, loader, model, files) {
        Ok(model) => Ok(Model { origins, ..model }),
        Err(error) => Err(origins.locate(error)),
    }
}

/// Normalizes the merged files into a model.
fn resolve(
    request: &Request,
    mut loader: Loader<'_>,
    mut model: Value,
    files: &dyn Files,
) -> Result<Model, ComposeError> {
    let name = name(request, &model, &loader.environment)?;
    loader.environment.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    normalize::check_mappings(&model)?;
    canonical::fill_defaults(&mut model);
    normalize::apply_profiles(
        &mut model,
        &project::profiles(&request.profiles, &loader.environment),
    )?;
    let directory = (!request.keeps_paths).then_some(request.directory.as_path());
    normalize::read_files(
        &mut model,
        &request.directory,
        &loader.environment,
        files,
        &mut loader.budget,
        &mut loader.warnings,
    )?;
    let relative_paths = normalize::relative_paths(&model, &request.directory);
    normalize::resolve(&mut model, &name, &loader.environment, directory, &mut loader.budget)?;
    references::remove_unused(&mut model)?;
    let mut warnings = loader.warnings;
    warnings.extend(
        loader
            .missing
            .iter()
            .map(|name| format!("variable {name} is not set: using an empty string")),
    );
    let mut json = shape::shape(model, &mut warnings)?;
    json["name"] = name.clone().into();
    Ok(Model {
        name,
        json,
        warnings,
        relative_paths,
        unset_variables: loader.missing.into_iter().collect(),
        environment: loader.environment,
        ..Model::default()
    })
}

/// Takes the stack name from the request, the files or the directory, in that order.
fn name(
    request: &Request,
    model: &Value,
    environment: &Environment,
) -> Result<String, ComposeError> {
    let requested =
        [&request.name, environment.get("COMPOSE_PROJECT_NAME").unwrap_or(&request.name)];
    let declared = model["name"].as_str().unwrap_or_default();
    let directory =
        request.directory.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let name = requested
        .into_iter()
        .map(String::as_str)
        .chain([declared, directory])
        .find(|it| !it.is_empty());
    let mut sanitized = name.unwrap_or_default().to_lowercase();
    sanitized.retain(|character| character.is_ascii_alphanumeric() || "-_".contains(character));
    let sanitized = sanitized.trim_start_matches(['-', '_']);
    if sanitized.is_empty() {
        return Err(ComposeError::new("the stack needs a name that contains letters or digits"));
    }
    Ok(sanitized.to_owned())
}

/// Reads one file and merges it into `model`.
fn read(
    loader: &mut Loader<'_>,
    directory: &Path,
    file: &Path,
    mut model: Value,
) -> Result<Value, ComposeError> {
    let path = directory.join(file);
    let name = file.display().to_string();
    if loader.open.contains(&path) {
        return Err(
            ComposeError::new("circular reference: the file refers to itself").in_file(&name)
        );
    }
    loader.open.push(path);
    for mut document in loader.documents(directory, file)? {
        let line = |error: ComposeError, document: &Document| {
            let is_own = error.file.is_empty() && error.line == 0;
            let line = if is_own { document.line(&error.key_path) } else { error.line };
            ComposeError { line, ..error }.in_file(&name)
        };
        let root = std::mem::take(&mut document.root);
        let added = add(loader, directory, &name, root, &document, model);
        model = added.map_err(|error| line(error, &document))?;
        loader.origins.add(&name, document.lines);
    }
    loader.open.pop();
    Ok(model)
}

fn add(
    loader: &mut Loader<'_>,
    directory: &Path,
    name: &str,
    mut root: Value,
    document: &Document,
    mut model: Value,
) -> Result<Value, ComposeError> {
    include::apply(loader, directory, &mut root, read)?;
    merge::apply_resets(&mut model, &document.resets, &KeyPath::new());
    extends::apply(loader, directory, name, &mut root)?;
    let mut model = match model {
        Value::Null => root,
        known => merge::merge(known, root, &KeyPath::new())?,
    };
    canonical::check_ports(&model)?;
    unique::deduplicate(&mut model, &KeyPath::new());
    canonical::expand_short_syntax(&mut model, &KeyPath::new())?;
    // Expansion can reveal more duplicates.
    unique::deduplicate(&mut model, &KeyPath::new());
    Ok(model)
}
