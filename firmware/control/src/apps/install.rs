//! Installs an entry as a new stack.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bramble_api_types::{
    apps::{AppDetails, InstallRequest, Installation},
    protection::ProtectRequest,
    stack::{Base, StackSources},
};
use bramble_catalog::{
    self as catalog, Answers, Conversion, ConvertError, Facts, Questions, Setting,
};
use bramble_cluster::{ClusterState, Feature, STACK_LABEL, shared_folder::SharedPath};
use bramble_planner::shared_folders::NewSharedFolder;
use futures_util::FutureExt;
use tokio::time::timeout;

use super::{browse::Fetched, facts, icon, questions, retained};
use crate::{
    Control, ControlError, protection, shared_folders,
    stacks::{self, DeployOptions},
};

/// How long an installation waits for its icon.
const ICON_TIMEOUT: Duration = Duration::from_secs(5);

/// An entry and the stack that it would become.
struct Draft {
    fetched: Fetched,
    facts: Facts,
    stack: String,
    leftovers: Leftovers,
}

/// The data left by a removed stack of the same name.
enum Leftovers {
    Nothing,
    /// Data of the same application, which had these files.
    Known(Box<StackSources>),
    /// Volumes whose passwords are unknown.
    Unknown,
}

/// Describes an entry, and the choices of its installation as `stack`.
pub async fn show(
    control: &Control,
    (source, id): (&str, &str),
    stack: Option<&str>,
) -> Result<AppDetails, ControlError> {
    let draft = Draft::new(control, (source, id), stack).boxed().await?;
    let (draft, questions) = bramble_threads::blocking(move || {
        let questions = draft.questions();
        (draft, questions)
    })
    .await;
    let app = draft.fetched.app(&control.cluster.state());
    let Fetched { source, entry, details, .. } = draft.fetched;
    Ok(AppDetails {
        app,
        description: details.description,
        tips: details.tips,
        release_notes: details.release_notes,
        updated_at: details.updated_at,
        website: details.website,
        repository: details.repository,
        documentation: details.documentation,
        screenshots: details.screenshots.len(),
        images: entry.images(),
        digest: entry.digest().to_owned(),
        credit: source,
        stack: draft.stack,
        reuses_data: !matches!(draft.leftovers, Leftovers::Nothing),
        questions: questions::describe(questions?),
    })
}

/// Plans an installation and, unless `is_dry_run`, deploys it. It never changes an existing stack.
pub async fn install(
    control: Arc<Control>,
    (source, id): (&str, &str),
    request: InstallRequest,
    is_dry_run: bool,
) -> Result<Installation, ControlError> {
    let state = control.cluster.state();
    // The passwords exist only in the stored files.
    state.require(Feature::Stacks)?;
    if let Some(stack) = &request.stack
        && state.services_of(stack).next().is_some()
    {
        let message = format!("stack {stack} already exists: choose another name");
        return Err(ControlError::Conflict(message));
    }
    let draft = Draft::new(&control, (source, id), request.stack.as_deref()).boxed().await?;
    draft.fetched.require_reviewed(&request.answers)?;
    let answers = questions::answers(&request.answers);
    let place = request.shared_place;
    let converted = bramble_threads::blocking(move || {
        let mut draft = draft;
        let new = draft.plan_shared_folders(&state, &answers, place.as_deref())?;
        // A deployment refuses a shared folder that has no location, even in a dry run.
        let stand_in =
            (is_dry_run && !new.is_empty()).then(|| draft.convert(&answers)).transpose()?;
        draft.facts.shared_folders.extend(new.iter().map(|shared| shared.name.clone()));
        let mut conversion = draft.convert(&answers)?;
        if let Some(stand_in) = stand_in {
            conversion.sources = stand_in.sources;
        }
        Ok::<_, ControlError>((draft, conversion, new))
    });
    let (draft, mut conversion, new) = converted.await?;
    // A client that disconnects must not leave the stack without its protection.
    let task = bramble_threads::spawn(async move {
        for shared in new {
            conversion
                .notes
                .push(format!("the shared folder {} is stored in {}", shared.name, shared.path));
            if !is_dry_run {
                let created = shared_folders::create(&control, shared, None).boxed().await?;
                conversion.notes.extend(created.warnings);
            }
        }
        draft.deploy(&control, conversion, request.protect, is_dry_run).await
    });
    task.await.map_err(|error| ControlError::internal(&error))?
}

impl Draft {
    async fn new(
        control: &Control,
        (source, id): (&str, &str),
        stack: Option<&str>,
    ) -> Result<Self, ControlError> {
        let fetched = Fetched::new(control, source, id).await?;
        let (stack, leftovers) = choose_stack(&control.cluster.state(), &fetched, stack);
        let facts = facts::gather(control, &fetched.entry, &stack).await?;
        Ok(Self { fetched, facts, stack, leftovers })
    }

    fn questions(&self) -> Result<Questions, ControlError> {
        let Self { fetched: Fetched { entry, .. }, facts, leftovers, .. } = self;
        if let Leftovers::Known(files) = leftovers {
            return Ok(catalog::update_questions(entry, files, facts)?);
        }
        let mut questions = entry.questions(facts);
        if matches!(leftovers, Leftovers::Unknown) {
            let generated = questions.passwords.extract_if(.., |password| password.is_generated);
            let required =
                generated.map(|it| Setting { id: it.id, is_required: true, is_secret: true });
            questions.settings.extend(required);
        }
        Ok(questions)
    }

    /// The shared folders that the unanswered locations need, and that have no location yet.
    fn plan_shared_folders(
        &self,
        state: &ClusterState,
        answers: &Answers,
        place: Option<&str>,
    ) -> Result<Vec<NewSharedFolder>, ControlError> {
        let Some(place) = place else { return Ok(Vec::new()) };
        let locations = self.questions()?.locations.into_iter();
        let open = locations.filter(|location| !answers.locations.contains_key(&location.id));
        let needed = BTreeSet::from_iter(
            open.flat_map(|location| location.shared.unwrap_or_default().names),
        );
        let missing = needed.difference(&self.facts.shared_folders);
        missing.map(|name| shared_folders::plan(state, name, place)).collect()
    }

    fn convert(&self, answers: &Answers) -> Result<Conversion, ControlError> {
        let Self { fetched, facts, stack, leftovers } = self;
        let (entry, origin) = (&fetched.entry, fetched.origin());
        let (mut conversion, reused) = match leftovers {
            Leftovers::Nothing => (catalog::install(entry, stack, origin, answers, facts)?, None),
            Leftovers::Known(files) => (
                catalog::reinstall(entry, stack, origin, files, answers, facts)
                    .or_else(|error| earlier_version(error, files))?,
                Some("data, passwords and settings"),
            ),
            Leftovers::Unknown => {
                self.require_passwords(answers)?;
                (catalog::install(entry, stack, origin, answers, facts)?, Some("volumes"))
            }
        };
        let notes = &mut conversion.notes;
        notes.extend(reused.map(|kind| format!("uses the {kind} of the earlier stack {stack}")));
        if (1..fetched.details.memory_bytes).contains(&facts.memory_bytes) {
            let needed = fetched.details.memory_bytes >> 20;
            notes.push(format!("the store recommends {needed} MiB of memory, which no node has"));
        }
        Ok(conversion)
    }

    fn require_passwords(&self, answers: &Answers) -> Result<(), ControlError> {
        let passwords = self.fetched.entry.questions(&self.facts).passwords.into_iter();
        let mut missing = Vec::from_iter(passwords.filter(|it| it.is_generated).map(|it| it.id));
        missing.retain(|id| answers.values.get(id).is_none_or(String::is_empty));
        if missing.is_empty() {
            return Ok(());
        }
        Err(ControlError::Conflict(format!(
            "an earlier stack {} has left volumes that new passwords would not open: set its \
             values of {}, choose another name, or remove the volumes",
            self.stack,
            missing.join(", ")
        )))
    }

    async fn deploy(
        self,
        control: &Arc<Control>,
        Conversion { sources, url, notes, .. }: Conversion,
        protects: bool,
        is_dry_run: bool,
    ) -> Result<Installation, ControlError> {
        let Self { fetched: Fetched { store, source, listing, entry, details }, stack, .. } = self;
        let passwords = catalog::passwords(&sources);
        let logins = catalog::logins(&sources);
        let options = DeployOptions { is_dry_run, base: Some(Base::New), ..Default::default() };
        let plan = stacks::deploy(control, stack.clone(), sources, options).boxed().await?;
        let tips = entry.correct_tips(&details.tips, &passwords, |id, _| format!("[{id}]"));
        let mut result = Installation { plan, url, notes, tips, ..Default::default() };
        if is_dry_run {
            return Ok(result);
        }
        if protects {
            let policy = ProtectRequest::default();
            let plan = protection::protect(control, stack.clone(), policy, false).boxed().await;
            match plan {
                Ok(plan) if plan.replication_unavailable.is_empty() => {}
                Ok(plan) => {
                    result.notes.push(format!("not replicated: {}", plan.replication_unavailable))
                }
                Err(error) => result.protection_error = Some(error.to_string()),
            }
        }
        if !matches!(self.leftovers, Leftovers::Unknown) {
            retained::discard_files(control, &stack).await;
        }
        if let Ok(Ok(icon)) = timeout(ICON_TIMEOUT, icon::download(&store, &listing)).await {
            retained::save_icon(control, &source.name, &listing.id, icon.bytes).await;
        }
        let tips_with_passwords =
            entry.correct_tips(&details.tips, &passwords, |_, password| password.to_owned());
        Ok(Installation { tips_with_passwords, logins, passwords, ..result })
    }
}

/// Returns to the removed version if the current one could not use its data.
fn earlier_version(error: ConvertError, files: &StackSources) -> Result<Conversion, ConvertError> {
    if !matches!(error, ConvertError::OrphanedData { .. } | ConvertError::DatabaseVersion { .. }) {
        return Err(error);
    }
    let note = format!("keeps the removed version, without your new choices, because {error}");
    Ok(Conversion { sources: files.clone(), notes: vec![note], ..Conversion::default() })
}

/// A default name returns to the data of the same application, and avoids any other.
fn choose_stack(
    state: &ClusterState,
    Fetched { source, listing, .. }: &Fetched,
    requested: Option<&str>,
) -> (String, Leftovers) {
    let volumes = || state.volumes().all().values();
    let owners = BTreeSet::from_iter(volumes().filter_map(|it| it.copy.labels.get(STACK_LABEL)));
    let files = |stack: &str| retained::files(state, stack, &source.name, &listing.id);
    let running = BTreeSet::from_iter(state.services().values().filter_map(|it| it.spec.stack()));
    let foreign = owners.iter().map(|stack| stack.as_str()).filter(|stack| files(stack).is_none());
    let stacks = running.iter().copied().chain(foreign).map(str::to_owned).collect();
    let taken = Facts { stacks, ..Facts::default() };
    let stack = requested.map_or_else(|| taken.free_stack_name(&listing.name()), str::to_owned);
    // A directory on a node has no labels, but the cluster remembers its services.
    let prefix = format!("{stack}_");
    let own = volumes().filter(|volume| SharedPath::parse(&volume.copy.name).is_none());
    let has_paths = own.flat_map(|it| &it.users).any(|it| it.service.starts_with(&prefix));
    let leftovers = match files(&stack) {
        _ if running.contains(stack.as_str()) => Leftovers::Nothing,
        Some(files) if has_paths || owners.contains(&stack) => Leftovers::Known(Box::new(files)),
        _ if owners.contains(&stack) => Leftovers::Unknown,
        _ => Leftovers::Nothing,
    };
    (stack, leftovers)
}
