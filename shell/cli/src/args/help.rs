//! The list of commands in `quorate --help`, grouped by purpose. Each command names its group in its definition.

use std::ffi::OsString;

use clap::{Command, CommandFactory, error::ErrorKind};

use super::{Cli, style::STYLES};

/// The width at which clap wraps the help, unless the terminal is narrower.
pub(super) const COLUMNS_MAX: usize = 100;

/// A group of commands. A command joins it with `#[command(display_order = Purpose::Data)]`.
#[derive(Clone, Copy)]
pub enum Purpose {
    // clap gives lower numbers to the commands without a group.
    Start = 1_000,
    Data,
    Coordination,
    Keyspaces,
    Conflicts,
    Cluster,
    Backups,
    Access,
    Testing,
    Tools,
}

/// The groups in the order of the help.
const HEADINGS: [(Purpose, &str); 10] = [
    (Purpose::Start, "Start here"),
    (Purpose::Data, "Read and write data"),
    (Purpose::Coordination, "Coordinate clients"),
    (Purpose::Keyspaces, "Manage keyspaces"),
    (Purpose::Conflicts, "Review writes after a partition or a failover"),
    (Purpose::Cluster, "Operate a cluster"),
    (Purpose::Backups, "Back up and move data"),
    (Purpose::Access, "Control access"),
    (Purpose::Testing, "Measure and test"),
    (Purpose::Tools, "Other tools"),
];

impl clap::builder::IntoResettable<usize> for Purpose {
    fn into_resettable(self) -> clap::builder::Resettable<usize> {
        clap::builder::Resettable::Value(self as usize)
    }
}

/// Replaces clap's help for this command line with the grouped help. Other errors stay as they are. The groups are
/// built only here, so that no other command waits for them.
pub fn with_grouped_help(error: clap::Error, line: &[OsString]) -> clap::Error {
    if !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        return error;
    }
    let (root, header) = (Cli::command(), *STYLES.get_header());
    let commands = grouped_commands(&root);
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n{commands}\n{header}Options:{header:#}\n\
         {{options}}{{after-help}}"
    );
    root.help_template(template).try_get_matches_from(line).err().unwrap_or(error)
}

/// Lets clap align and wrap all commands as one list, and inserts a heading before the first command of each group.
fn grouped_commands(root: &Command) -> String {
    let mut list =
        Command::new("list").styles(STYLES).max_term_width(COLUMNS_MAX).help_template("{subcommands}");
    let mut headings = Vec::new();
    for (purpose, heading) in HEADINGS {
        let members =
            root.get_subcommands().filter(|command| command.get_display_order() == purpose as usize);
        for (place, command) in members.enumerate() {
            list = list.subcommand(command.clone().display_order(headings.len()));
            headings.push((place == 0).then_some(heading));
        }
    }
    let (mut text, mut headings, header) = (String::new(), headings.into_iter(), *STYLES.get_header());
    for line in list.render_help().ansi().to_string().lines() {
        // The further lines of a description are indented more than a command's name.
        let is_command = !line.is_empty() && !line.starts_with("   ");
        if is_command && let Some(heading) = headings.next().flatten() {
            text += &format!("\n{header}{heading}:{header:#}\n");
        }
        text += line;
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn help(line: &str) -> String {
        let line: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        with_grouped_help(Cli::command().try_get_matches_from(&line).unwrap_err(), &line).render().to_string()
    }

    /// The names that begin the entries of a list.
    fn names(text: &str) -> Vec<&str> {
        text.lines()
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
            .filter(|name| !name.is_empty())
            .collect()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let text = help("quorate --help");
        let (commands, _) = text.split_once("Options:").unwrap();
        let listed = names(commands);
        for name in Cli::command().get_subcommands().map(Command::get_name) {
            let count = listed.iter().filter(|listed| **listed == name).count();
            assert_eq!(count, 1, "give `{name}` a group with `#[command(display_order = Purpose::...)]`");
        }
    }

    /// The lines of a command and its subcommands in the manual.
    fn entries(parent: &str, command: &Command) -> String {
        if command.is_hide_set() || command.get_name() == "help" {
            return String::new();
        }
        let (name, mut text) = (format!("{parent}{}", command.get_name()), String::new());
        if !command.is_subcommand_required_set() {
            let is_own = |argument: &&clap::Arg| {
                !argument.is_hide_set() && argument.get_help_heading() != Some("Cluster")
            };
            let flags = command.get_arguments().filter(is_own).filter_map(clap::Arg::get_long);
            let flags =
                flags.filter(|flag| !["help", "json"].contains(flag)).map(|flag| format!(" `--{flag}`"));
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            text += &format!("- **{name}**: {}.{}\n", about.trim_end_matches('.'), String::from_iter(flags));
        }
        text.extend(command.get_subcommands().map(|inner| entries(&format!("{name} "), inner)));
        text
    }

    #[test]
    fn the_manual_lists_every_command_and_flag() {
        let mut root = Cli::command();
        root.build();
        let group = |(purpose, heading): (Purpose, &str)| {
            let members =
                root.get_subcommands().filter(|command| command.get_display_order() == purpose as usize);
            format!("## {heading}\n\n{}", String::from_iter(members.map(|command| entries("", command))))
        };
        scripts::check_page("docs/reference/commands.md", &HEADINGS.map(group).join("\n"));
    }

    #[test]
    fn the_commands_of_a_newcomer_are_on_top() {
        for line in ["quorate", "quorate -h", "quorate --help", "quorate help"] {
            let text = help(line);
            let (_, groups) = text.split_once("Start here:").unwrap();
            let (first, _) = groups.split_once("Read and write data:").unwrap();
            assert_eq!(names(first), ["dev", "lab", "put", "get", "status"], "{line}");
        }
        assert!(help("quorate keyspace --help").contains("Commands:"));
    }
}
