//! `bramble app install`

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
};

use anyhow::{Context, Result, bail, ensure};
use bramble_api_types::apps::{Answers, AppDetails, InstallRequest, Installation, Questions};
use clap::Args;
use hyper::Method;

use super::entry;
use crate::{
    api::{Client, Query, json_body},
    command::{
        app_choices::AppChoices,
        output::{pretty, print},
        printable::{printable, printable_lines},
        prompt::{is_confirmed, typed},
        shared_folders,
        stack::{PlanFormat, print_changes, wait_until_running},
    },
};

/// Install an application as a new stack.
#[derive(Debug, Args)]
pub struct Install {
    /// Application: NAME or SOURCE/NAME
    app: String,
    /// Stack name (default: the application's)
    #[arg(long, value_name = "STACK")]
    name: Option<String>,
    /// Host name of the application (default: STACK.local)
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    #[command(flatten)]
    choices: AppChoices,
    /// Disk, share or node for the shared folders that it needs and that have no location yet
    #[arg(long, value_name = "PLACE")]
    shared_on: Option<String>,
    /// Back up and replicate its data, as `stack protect` does
    #[arg(long)]
    protect: bool,
    /// Show the plan without applying it
    #[arg(long)]
    dry_run: bool,
    /// Use the defaults instead of prompting; this grants no privileges
    #[arg(short, long)]
    yes: bool,
    /// Exit without waiting for the application to run
    #[arg(short, long)]
    detach: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl Install {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let details = entry::find(client, &self.app, self.name.as_deref()).await?;
        let (stack, body) = (&details.stack, json_body(&self.request(client, &details).await?)?);
        let path = format!("{}/install", entry::path(&details.app));
        let query = Query::new().with_flag("dry-run", self.dry_run);
        let result: Installation = client.call(Method::POST, &path, &query, body).await?;
        for (label, lines) in [("note", &result.notes), ("warning", &result.plan.warnings)] {
            lines.iter().for_each(|line| eprintln!("{label}: {}", printable(line)));
        }
        if !self.dry_run && !self.detach {
            wait_until_running(client, stack, self.json).await.with_context(|| {
                format!("stack {stack} is installed but does not run (see `bramble why {stack}`)")
            })?;
        }
        if self.json {
            print(&(pretty(&serde_json::to_value(&result)?)? + "\n"))?;
        } else if self.dry_run {
            print_changes(&result.plan.changes, &PlanFormat::default())?;
        } else {
            print(&summary(&details, &result))?;
        }
        if let Some(error) = result.protection_error {
            bail!("installed without protection: {error}; run `bramble stack protect {stack}`");
        }
        Ok(())
    }

    async fn request(&self, client: &Client, details: &AppDetails) -> Result<InstallRequest> {
        let AppDetails { app, stack, questions, digest, .. } = details;
        let title = printable(&format!("{} {}", app.title, app.version));
        eprintln!("{title} from {}", entry::credit(&details.credit));
        if details.reuses_data {
            eprintln!(
                "An earlier stack {stack} has left data. To start empty, use another --name."
            );
        }
        let prompts = !self.yes && !self.dry_run && io::stdin().is_terminal();
        let mut answers = self.choices.answer(questions, digest, prompts)?;
        answers.host.clone_from(&self.hostname);
        let shared_place = match &self.shared_on {
            None if prompts => ask_shared_place(client, questions, &answers).await?,
            chosen => chosen.clone(),
        };
        let protect = self.protect
            || (prompts
                && is_confirmed("Protect it with backups and a second copy?", "--protect")?);
        ensure!(
            !prompts || is_confirmed(&format!("Install it as stack {stack}?"), "--yes")?,
            "cancelled: nothing was changed"
        );
        Ok(InstallRequest { stack: Some(stack.clone()), protect, shared_place, answers })
    }
}

/// Asks where the shared folders are stored that the application is the first to need.
async fn ask_shared_place(
    client: &Client,
    questions: &Questions,
    answers: &Answers,
) -> Result<Option<String>> {
    let open = questions.locations.iter().filter(|location| {
        location.default == location.private && !answers.locations.contains_key(&location.id)
    });
    let mut needed = BTreeSet::from_iter(open.flat_map(|location| location.shared_folders.clone()));
    if needed.is_empty() {
        return Ok(None);
    }
    let list = shared_folders::list(client).await?;
    needed.retain(|name| {
        list.shared_folders.iter().any(|shared| shared.name == *name && shared.path.is_empty())
    });
    let Some(best) = list.places.first() else { return Ok(None) };
    let places = Vec::from_iter(list.places.iter().map(shared_folders::describe_place));
    eprintln!(
        "Applications share {}. The choices are {}.",
        Vec::from_iter(needed).join(" and "),
        places.join(", ")
    );
    let answer = typed(&format!("Where should they be stored? [{}]:", best.name), "--shared-on")?;
    Ok(Some(if answer.is_empty() { best.name.clone() } else { answer }))
}

/// Standard output may be a script's log, so it gets passwords only if it is a terminal.
fn summary(AppDetails { app, stack, questions, .. }: &AppDetails, result: &Installation) -> String {
    let mut lines = Vec::new();
    let shows_passwords = io::stdout().is_terminal();
    let tips = match shows_passwords && !result.tips_with_passwords.is_empty() {
        true => &result.tips_with_passwords,
        false => &result.tips,
    };
    if !tips.is_empty() {
        lines.push(format!("From the store:\n{}\n", tips.trim()));
    }
    if let Some(recommendation) = &app.recommendation {
        let steps = recommendation.first_steps.iter().map(|step| format!("- {step}\n"));
        lines.push(format!("First steps:\n{}", String::from_iter(steps)));
    }
    lines.push(match &result.url {
        Some(url) => format!("Installed {stack}: {url}"),
        None => format!("Installed {stack}"),
    });
    for login in &result.logins {
        lines.extend(login.user.as_ref().map(|user| format!("User name for {}: {user}", login.id)));
    }
    if shows_passwords {
        for password in questions.passwords.iter().filter(|password| !password.is_internal) {
            let value = result.passwords.get(&password.id);
            lines.extend(value.map(|value| format!("{}={value}", password.id)));
        }
    }
    if !result.passwords.is_empty() {
        lines.push(format!("Show its passwords with `bramble app passwords {stack}`"));
    }
    printable_lines(&lines.join("\n"))
}
