//! Parses the command line, with grouped help and suggestions for mistyped commands.

mod groups;

use std::env;

use clap::{
    Command, Parser,
    error::{ContextKind, ContextValue},
};

use super::spelling::nearest;

/// Parses the program's arguments, or prints help or an error and exits.
pub fn parse<T: Parser>() -> T {
    T::try_parse().unwrap_or_else(|plain| {
        // Only a line that ends in help or an error pays for rendering the groups.
        let mut root = grouped(T::command(), "bramble");
        let mut error = root.try_get_matches_from_mut(env::args_os()).err().unwrap_or(plain);
        if let Some(ContextValue::String(typo)) = error.get(ContextKind::InvalidSubcommand)
            && error.kind() == clap::error::ErrorKind::InvalidSubcommand
        {
            let before = env::args_os().skip(1).take_while(|word| word != typo.as_str());
            let parent = before.fold(&root, |it, word| it.find_subcommand(word).unwrap_or(it));
            let names = suggestions(parent, typo);
            if !names.is_empty() {
                error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
            }
        }
        if let Some(tip) = tip(&root, &error) {
            error.remove(ContextKind::SuggestedSubcommand);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error.exit()
    })
}

/// Points to the right command where those for volumes and for their files are confused.
fn tip(root: &Command, error: &clap::Error) -> Option<&'static str> {
    let word =
        error.get(ContextKind::InvalidSubcommand).or_else(|| error.get(ContextKind::InvalidArg))?;
    let (mut command, mut path) = (root, Vec::new());
    for argument in env::args_os().skip(1) {
        if let Some(child) = command.find_subcommand(argument) {
            command = child;
            path.push(child.get_name());
        }
    }
    match (&path[..], word.to_string().as_str()) {
        (["volume", "files"], "cp" | "copy" | "upload" | "download" | "put" | "get") => {
            Some("to copy files, use `bramble volume cp`")
        }
        (["volume", "ls"], word) if !word.starts_with('-') => {
            Some("to list the files in a volume, use `bramble volume files ls VOLUME:PATH`")
        }
        _ => None,
    }
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set() && child.get_name() != "help")
}

/// Unlike clap's suggestions, these never name an alias, and find `stack deploy` for `deploy`.
fn suggestions(parent: &Command, typo: &str) -> Vec<String> {
    let similar = |parent: &Command| -> Vec<String> {
        let names = visible(parent).flat_map(|it| it.get_all_aliases().chain([it.get_name()]));
        let found = nearest(typo, names).into_iter().filter_map(|it| parent.find_subcommand(it));
        found.map(|it| it.get_name().to_owned()).collect()
    };
    let exact =
        visible(parent).filter_map(|it| Some(format!("{it} {}", it.find_subcommand(typo)?)));
    let mut names = Vec::from_iter(similar(parent).into_iter().chain(exact));
    if names.is_empty() {
        for child in visible(parent) {
            names.extend(similar(child).iter().map(|name| format!("{child} {name}")));
        }
    }
    names.dedup();
    names
}

/// clap has one heading for all subcommands, so the groups become part of the help template.
fn grouped(command: Command, path: &str) -> Command {
    let groups = groups::of(path);
    if groups.is_empty() {
        return command;
    }
    let width = visible(&command).map(|child| child.get_name().len()).max().unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in groups {
        template +=
            &section(heading, names.iter().filter_map(|it| command.find_subcommand(it)), width);
    }
    let is_grouped = |name| groups.iter().any(|(_, names)| names.contains(&name));
    let others = visible(&command).filter(|child| !is_grouped(child.get_name()));
    template += &section("Other commands", others, width);
    let style = command.get_styles().get_header();
    template += &format!("{style}Options:{style:#}\n{{options}}\n\n");
    template += &format!("Run `{path} COMMAND --help` for more information on a command.");
    command.help_template(template).mut_subcommands(|child| {
        let path = format!("{path} {child}");
        grouped(child, &path)
    })
}

/// Lets clap style and wrap one group. Padding the names aligns it with the other groups.
fn section<'a>(
    heading: &'static str,
    commands: impl Iterator<Item = &'a Command>,
    width: usize,
) -> String {
    let rows = commands.map(|command| {
        // clap needs static names, and the program is about to exit.
        let name: &str = format!("{:width$}", command.get_name()).leak();
        Command::new(name).about(command.get_about().cloned().unwrap_or_default())
    });
    let mut list = Command::new(heading)
        .subcommands(rows)
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .help_template("{all-args}");
    if list.has_subcommands() { format!("{}\n", list.render_help().ansi()) } else { String::new() }
}
