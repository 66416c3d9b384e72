//! Redacts a message without damaging the commands that it recommends.

use super::redactor::Redactor;

const COMMAND: &str = "`bramble ";
/// The most words that name a command, as in `ingress cert ls`.
const DEPTH: usize = 3;

/// Keeps the subcommands and flags of each `bramble` command. They are common words, which an
/// environment variable can equal by chance.
pub(super) fn redact(redactor: &Redactor, text: &str) -> String {
    let (mut redacted, mut done) = (String::new(), 0);
    for (start, _) in text.match_indices(COMMAND) {
        let mut at = start + COMMAND.len();
        let Some((command, _)) = text[at..].split_once('`') else { break };
        for (index, word) in command.split(' ').enumerate() {
            let is_keyword = word.chars().all(|it| it.is_ascii_lowercase() || it == '-');
            if is_keyword && (index < DEPTH || word.starts_with("--")) {
                redacted.extend([&redactor.redact(&text[done..at]), word]);
                done = at + word.len();
            }
            at += word.len() + 1;
        }
    }
    redacted + &redactor.redact(&text[done..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_stay_and_values_do_not() {
        let redactor = Redactor::new(["volume", "latest", "sesame"].map(str::to_owned));
        let text = "sesame: run `bramble volume restore db --latest --key sesame`, `bramble sesame";
        assert_eq!(redact(&redactor, text), text.replace("sesame", "[redacted]"));
    }
}
