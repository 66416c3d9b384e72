//! The options and prompts that answer a catalogue entry's questions.

use std::env;

use anyhow::{Context, Result, ensure};
use bramble_api_types::apps::{Answers, Questions};
use clap::Args;

use super::{
    printable::printable,
    prompt::{is_confirmed, typed},
};

/// The choices for an application from a store.
#[derive(Debug, Args)]
pub(super) struct AppChoices {
    /// Password or setting of the store's entry; without a value, read from the environment
    #[arg(long = "set", value_name = "ID[=VALUE]")]
    values: Vec<String>,
    /// Directory for one of the entry's media paths (default: its shared folder if that has a
    /// location, or else a managed directory)
    #[arg(long = "location", value_name = "ID=PATH")]
    locations: Vec<String>,
    /// Grant a privilege that the entry requests, such as api-socket
    #[arg(long = "allow", value_name = "PRIVILEGE")]
    consents: Vec<String>,
}

impl AppChoices {
    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty() && self.locations.is_empty() && self.consents.is_empty()
    }

    /// Answers from the options and, if `prompts`, asks for the rest.
    pub(super) fn answer(
        &self,
        questions: &Questions,
        digest: &str,
        prompts: bool,
    ) -> Result<Answers> {
        let mut answers = Answers { digest: Some(digest.to_owned()), ..Answers::default() };
        answers.consents.extend(self.consents.iter().cloned());
        for word in &self.values {
            let given = word.split_once('=').map(|(id, value)| (id.to_owned(), value.to_owned()));
            let (id, value) = given
                .or_else(|| Some((word.clone(), env::var(word).ok()?)))
                .context("invalid --set: expected ID=VALUE, or an environment variable's name")?;
            answers.values.insert(id, value);
        }
        for word in &self.locations {
            let (id, path) = word.split_once('=').with_context(|| {
                format!(
                    "invalid --location `{word}`: expected ID=PATH, such as /DATA/Media=/mnt/media"
                )
            })?;
            answers.locations.insert(id.to_owned(), path.to_owned());
        }
        require_consents(questions, &mut answers, prompts)?;
        if prompts {
            ask_values(questions, &mut answers)?;
        }
        Ok(answers)
    }
}

fn require_consents(questions: &Questions, answers: &mut Answers, prompts: bool) -> Result<()> {
    let mut missing = Vec::new();
    for consent in &questions.consents {
        if answers.consents.contains(&consent.id) || answers.consents.contains(&consent.kind) {
            continue;
        }
        let (id, services) = (&consent.id, consent.services.join(", "));
        let request = printable(&format!("{id} ({services}): {}", consent.description));
        if prompts && is_confirmed(&format!("{request}\nAllow it?"), "--allow")? {
            answers.consents.insert(id.clone());
        } else if !consent.is_optional {
            missing.push(format!("\n  --allow {request}"));
        }
    }
    ensure!(missing.is_empty(), "the application needs your consent:{}", missing.concat());
    Ok(())
}

fn ask_values(questions: &Questions, answers: &mut Answers) -> Result<()> {
    let passwords = questions.passwords.iter().filter(|password| !password.is_internal);
    let passwords = passwords
        .map(|it| (&it.id, if it.is_generated { "generate" } else { "the store's" }, true));
    let settings = questions.settings.iter().filter(|setting| setting.is_required);
    for (id, default, is_secret) in
        passwords.chain(settings.map(|it| (&it.id, "required", it.is_secret)))
    {
        if !answers.values.contains_key(id) {
            answers.values.extend(ask(id, default, is_secret)?.map(|value| (id.clone(), value)));
        }
    }
    for location in questions.locations.iter().filter(|location| location.shared_folders.is_empty())
    {
        if !answers.locations.contains_key(&location.id) {
            let path = ask(&format!("Directory for {}", location.id), &location.default, false)?;
            answers.locations.extend(path.map(|path| (location.id.clone(), path)));
        }
    }
    Ok(())
}

/// Returns `None` for the default.
fn ask(subject: &str, default: &str, is_secret: bool) -> Result<Option<String>> {
    let prompt = printable(&format!("{subject} [{default}]:"));
    let answer = match is_secret {
        true => rpassword::prompt_password(prompt + " ").context("cannot read the password")?,
        false => typed(&prompt, "--yes")?,
    };
    Ok(Some(answer).filter(|answer| !answer.is_empty()))
}
