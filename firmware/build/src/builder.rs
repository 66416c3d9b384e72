//! The builder: unpacks a build context, executes its Dockerfile and registers the image.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use bramble_cluster::{ImageName, Platform, chain};
use bramble_containers::Owner;
use bramble_engine::Engine;
use bramble_images::{
    BuildWorkspace, DocumentError, Draft, ImageStore, StoredImage, native_platform,
};
use bramble_threads::blocking;
use bramble_units::Ignore;
use bramble_workload::BUILD_ROOTFS;
use rustix::fs::OFlags;
use tokio::io::AsyncRead;

use crate::{
    arguments::Arguments,
    dependencies::{position, required},
    dockerfile::{Dockerfile, Instruction, MAX_DOCKERFILE_BYTES, Stage, Step},
    download::{fetch, is_url},
    error::BuildError,
    output::Output,
    repository::{self, is_repository},
    request::BuildRequest,
    run_config::RunConfig,
    selection::SourceRoot,
    stage::StageBuild,
    state::{BuildState, FindImage, format_platform, platform_of, short_id},
    substitution::Substitution,
};

/// The empty base image.
const SCRATCH: &str = "scratch";
/// The OS and architecture names that are valid as a platform on their own.
const OPERATING_SYSTEMS: [&str; 4] = ["linux", "windows", "darwin", "freebsd"];
const ARCHITECTURES: [&str; 10] =
    ["amd64", "x86_64", "arm64", "aarch64", "arm", "386", "ppc64le", "riscv64", "s390x", "loong64"];

/// Builds images on this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Builder {
    images: ImageStore,
    engine: Engine,
}

/// A build that is ready to run.
#[derive(Debug)]
pub struct Build {
    builder: Builder,
    request: BuildRequest,
    bench: Arc<BuildWorkspace>,
    context: PathBuf,
    file: Dockerfile,
}

impl Builder {
    /// A builder that uses the engine's image store, supervisor and networks.
    pub fn new(engine: Engine) -> Self {
        Self { images: engine.runtime().images.clone(), engine }
    }

    /// Removes the leftovers of an earlier daemon's builds.
    pub async fn clean(&self) {
        let runtime = self.engine.runtime();
        for container in runtime.supervisor.list().iter().filter(|it| it.owner == Owner::Build) {
            runtime.remove(container.id).await;
        }
        runtime.remove_unstarted(|owner| owner == Owner::Build).await;
        let mut names = self.images.containers();
        names.retain(|name| name.starts_with(BUILD_ROOTFS));
        runtime.remove_rootfs(names).await;
    }

    /// Unpacks a build context archive and parses its Dockerfile.
    ///
    /// # Errors
    /// If the context or the Dockerfile is invalid.
    pub async fn prepare(
        &self,
        request: BuildRequest,
        archive: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<Build, BuildError> {
        let workspace = self.images.workspace();
        let mut request = request;
        let prepared = async {
            let context = if request.remote.is_empty() {
                let context = workspace.unpack(archive).await.map_err(BuildError::Context)?;
                // Any user may read a bind mount of the context. Its parent stays private.
                fs::set_permissions(&context, fs::Permissions::from_mode(0o755))
                    .map_err(BuildError::Copy)?;
                context
            } else {
                remote_context(&workspace, &mut request).await?
            };
            let (directory, path) = (context.clone(), request.dockerfile.clone());
            let file = blocking(move || read_dockerfile(&directory, &path)).await?;
            if file.stages_until(&request.target).is_none() {
                return Err(BuildError::NoTarget(request.target.clone()));
            }
            Ok((context, file))
        };
        match prepared.await {
            Ok((context, file)) => {
                Ok(Build { builder: self.clone(), request, bench: workspace, context, file })
            }
            Err(error) => {
                workspace.clean().await;
                Err(error)
            }
        }
    }
}

impl Build {
    /// Builds and tags the image, streaming progress to `output`. `find` fetches base images.
    ///
    /// # Errors
    /// If a step fails or the client disconnects.
    pub async fn run(self, find: FindImage, output: Output) -> Result<StoredImage, BuildError> {
        let Self { builder, request, bench: workspace, context, file } = self;
        let mut cache_images = Vec::new();
        for name in &request.cache_from {
            // A missing cache image is not an error: the first build has none.
            if let Ok(image) = builder.images.resolve(name)
                && let Ok(draft) = workspace.open(image.digest).await
            {
                cache_images.push(draft);
            }
        }
        let mut stages = file.stages_until(&request.target).unwrap_or_default().to_vec();
        if let (Some(last), false) = (stages.last_mut(), request.labels.is_empty()) {
            last.steps.push(labels(&request.labels, file.escape));
        }
        let state = BuildState {
            cache_images,
            bench: Arc::clone(&workspace),
            engine: builder.engine,
            find,
            output,
            context,
            stages,
            progress: Mutex::default(),
            finished_steps: Mutex::default(),
            request,
        };
        let built = state.build(&file).await;
        // Cache the finished steps, even if a later one failed.
        let finished_steps = std::mem::take(&mut *state.finished_steps());
        let cached = workspace.keep(finished_steps).await;
        let registered = match (built, cached) {
            (Ok(draft), Ok(())) => {
                list(&builder.images, &workspace, &draft, state.request.names).await
            }
            (Err(error), _) => Err(error),
            (_, Err(error)) => Err(error.into()),
        };
        workspace.clean().await;
        registered
    }
}

/// Registers the result, reusing an existing image with the same ID.
async fn list(
    images: &ImageStore,
    workspace: &Arc<BuildWorkspace>,
    draft: &Draft,
    names: BTreeSet<ImageName>,
) -> Result<StoredImage, BuildError> {
    let id = draft.id();
    let known = images.list().into_iter().find(|image| image.id == id);
    let Some(known) = known else { return Ok(workspace.finish(draft, names).await?) };
    for name in names {
        let tagged = images.tag(known.digest, name).await;
        tagged.map_err(|error| BuildError::NoImage(chain(&error)))?;
    }
    Ok(images.find(known.digest).unwrap_or(known))
}

impl BuildState {
    async fn build(&self, file: &Dockerfile) -> Result<Draft, BuildError> {
        let platform = self.request.platform.clone().unwrap_or_else(native_platform);
        let globals = self.global_arguments(file, &platform)?;
        let value = |name: &str| globals.global_value(name);
        let substitution = Substitution { escape: file.escape, value: &value };
        let mut pending =
            required(&self.stages, self.stages.len().saturating_sub(1), &substitution)?;
        let mut counter = Counter { step: 0, steps: file.arguments.len() + self.steps(&pending) };
        for step in &file.arguments {
            self.output.send_text(counter.next(&step.text)).await?;
        }
        let (mut arguments, mut last) = (globals.clone(), Draft::scratch(&platform));
        let mut scopes: BTreeMap<usize, Arguments> = BTreeMap::new();
        while let Some(index) = pending.pop_first() {
            let stage = &self.stages[index];
            self.progress().current = index;
            self.output.send_text(counter.next(&stage.text)).await?;
            let base = substitution.apply(&stage.base)?;
            let parent = position(&self.stages[..index], &base, false);
            arguments.begin_stage(parent.and_then(|parent| scopes.get(&parent)));
            let built =
                self.build_stage(stage, arguments.clone(), file.escape, &platform, &mut counter);
            match built.await {
                // An ONBUILD trigger or a variable named an earlier stage. Build that one first.
                Err(BuildError::SkippedStage(skipped)) => {
                    pending.insert(index);
                    pending.extend(required(&self.stages, skipped, &substitution)?);
                    pending.retain(|index| !self.progress().built.contains_key(index));
                    counter.steps = counter.step + self.steps(&pending);
                }
                result => {
                    (last, arguments) = result?;
                    scopes.insert(index, arguments.clone());
                    self.progress().built.insert(index, last.clone());
                }
            }
        }
        let unused = arguments.unused();
        if !unused.is_empty() {
            let names = unused.join(" ");
            let text = format!("[Warning] One or more build-args [{names}] were not consumed\n");
            self.output.send_text(text).await?;
        }
        Ok(last)
    }

    /// The number of instructions in these stages.
    fn steps(&self, stages: &BTreeSet<usize>) -> usize {
        stages.iter().map(|index| self.stages[*index].steps.len() + 1).sum()
    }

    /// Evaluates the automatic arguments and those before the first `FROM`.
    fn global_arguments(
        &self,
        file: &Dockerfile,
        platform: &Platform,
    ) -> Result<Arguments, BuildError> {
        let (given, variant) = (self.request.arguments.clone(), &self.request.variant);
        let mut arguments = Arguments::new(given, &native_platform(), platform, variant);
        let target = self.stages.last().map(|stage| stage.name.as_str());
        let target = target.filter(|name| !name.is_empty()).unwrap_or("default");
        arguments.add_global("TARGETSTAGE".to_owned(), Some(target.to_owned()));
        for step in &file.arguments {
            let mut instruction = step.instruction.clone();
            let known = arguments.clone();
            let value = |name: &str| known.global_value(name);
            instruction.substitute(&Substitution { escape: file.escape, value: &value })?;
            if let Instruction::Arg(names) = instruction {
                names.into_iter().for_each(|(name, value)| arguments.add_global(name, value));
            }
        }
        Ok(arguments)
    }

    async fn build_stage(
        &self,
        stage: &Stage,
        arguments: Arguments,
        escape: char,
        platform: &Platform,
        counter: &mut Counter,
    ) -> Result<(Draft, Arguments), BuildError> {
        let value = |name: &str| arguments.global_value(name);
        let substitution = Substitution { escape, value: &value };
        let (base, requested) =
            (substitution.apply(&stage.base)?, substitution.apply(&stage.platform)?);
        let requested =
            if requested.is_empty() { platform.clone() } else { parse_platform(&requested)? };
        let draft = self.base(&base, &requested).await?;
        let mut run = RunConfig::of_image(draft.document()).map_err(DocumentError::Json)?;
        run.ensure_default_path();
        let triggers = std::mem::take(&mut run.on_build);
        self.output
            .send_text(format!(
                " ---> {}\n",
                if base == SCRATCH { String::new() } else { short_id(&draft) }
            ))
            .await?;
        let mut build = StageBuild {
            state: self,
            arguments,
            draft,
            run,
            has_command: false,
            author: String::new(),
            escape,
        };
        if !triggers.is_empty() {
            let plural = if triggers.len() > 1 { "s" } else { "" };
            let text = format!("# Executing {} build trigger{plural}\n", triggers.len());
            self.output.send_text(text).await?;
            for step in Step::parse_all(&triggers.join("\n"))? {
                build.step(&step).await?;
                self.output.send_text(format!(" ---> {}\n", short_id(&build.draft))).await?;
            }
        }
        for step in &stage.steps {
            self.output.send_text(counter.next(&step.text)).await?;
            build.step(step).await?;
            self.output.send_text(format!(" ---> {}\n", short_id(&build.draft))).await?;
        }
        Ok((build.draft, build.arguments))
    }

    /// Resolves a stage's base: an earlier stage, `scratch` or an image.
    async fn base(&self, name: &str, platform: &Platform) -> Result<Draft, BuildError> {
        if name == SCRATCH {
            return Ok(Draft::scratch(platform));
        }
        if name.is_empty() {
            return Err(BuildError::NoImage("base name (${…}) should not be blank".to_owned()));
        }
        if let Some(draft) = self.stage(name, false)? {
            return Ok(draft);
        }
        let draft = self.image(name).await?;
        let found = platform_of(&draft)?;
        if found != *platform {
            let (image, host) = (format_platform(&found), format_platform(platform));
            return Err(BuildError::Platform { subject: format!("image {name}"), image, host });
        }
        Ok(draft)
    }
}

/// Fetches a context: a repository, an archive, or a Dockerfile alone.
async fn remote_context(
    workspace: &Arc<BuildWorkspace>,
    request: &mut BuildRequest,
) -> Result<PathBuf, BuildError> {
    let remote = &request.remote;
    // A remote context cannot be a local directory named `github.com`.
    if is_repository(remote) || remote.starts_with("github.com/") {
        let (directory, name) = repository::fetch(workspace, remote).await?;
        return Ok(directory.join(name));
    }
    if !is_url(remote) {
        return Err(BuildError::Remote(remote.clone()));
    }
    let (directory, name) = fetch(workspace, remote, "").await?;
    let (file, workbench) = (directory.join(&name), Arc::clone(workspace));
    match blocking(move || workbench.unpack_file(&file)).await.map_err(BuildError::Context)? {
        Some(context) => Ok(context),
        None => {
            request.dockerfile = name;
            Ok(directory)
        }
    }
}

/// Reads a context's Dockerfile. Removes it and `.dockerignore` from the context if they are
/// ignored: they are the only ignored files that the client has to send. Blocks.
fn read_dockerfile(context: &std::path::Path, path: &str) -> Result<Dockerfile, BuildError> {
    let path = if path.is_empty() { "Dockerfile" } else { path };
    let origin = SourceRoot::open(context, true).map_err(BuildError::Copy)?;
    let read = |path: &str| {
        let file = origin.file(path, OFlags::RDONLY | OFlags::NONBLOCK)?;
        let mut text = Vec::new();
        fs::File::from(file).take(MAX_DOCKERFILE_BYTES as u64 + 1).read_to_end(&mut text)?;
        io::Result::Ok(String::from_utf8_lossy(&text).into_owned())
    };
    let text = read(path).map_err(|_| BuildError::NoDockerfile(path.to_owned()))?;
    let file = Dockerfile::parse(&text)?;
    let ignore = Ignore::parse(&read(".dockerignore").unwrap_or_default());
    let names = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect::<Vec<_>>();
    for path in [".dockerignore", &names.join("/")] {
        if ignore.is_ignored(path) && !path.contains("..") {
            let _ = fs::remove_file(context.join(path));
        }
    }
    Ok(file)
}

/// A `LABEL` step for the client's labels, quoted to prevent variable expansion.
fn labels(labels: &BTreeMap<String, String>, escape: char) -> Step {
    let literal = |text: &String| format!("'{}'", text.replace('\'', &format!("'{escape}''")));
    let pairs = labels.iter().map(|(name, value)| (literal(name), literal(value)));
    let instruction = Instruction::Label(pairs.collect());
    let text = labels.iter().map(|(name, value)| format!(" {name}={value}")).collect::<String>();
    Step { text: format!("LABEL{text}"), instruction }
}

/// Parses `linux/arm64`, `linux/arm64/v8`, or an OS or architecture alone.
///
/// # Errors
/// If the platform is invalid.
pub fn parse_platform(text: &str) -> Result<Platform, BuildError> {
    let native = native_platform();
    let mut parts = text.split('/');
    let (os, architecture) = match (parts.next().unwrap_or_default(), parts.next()) {
        (os, Some(architecture)) if !os.is_empty() && !architecture.is_empty() => {
            (os, architecture)
        }
        (os, None) if OPERATING_SYSTEMS.contains(&os) => (os, native.architecture.as_str()),
        (architecture, None) if ARCHITECTURES.contains(&architecture) => ("linux", architecture),
        _ => {
            // Docker's message, followed by an example.
            let reason = "unknown operating system or architecture: invalid argument";
            return Err(BuildError::NoImage(format!(
                "\"{text}\": {reason}: expected a platform such as linux/arm64"
            )));
        }
    };
    let architecture = match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    Ok(Platform { os: os.to_owned(), architecture: architecture.to_owned() })
}

/// Counts the steps.
struct Counter {
    step: usize,
    steps: usize,
}

impl Counter {
    fn next(&mut self, text: &str) -> String {
        self.step += 1;
        format!("Step {}/{} : {text}\n", self.step, self.steps)
    }
}
