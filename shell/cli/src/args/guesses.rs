//! The names that other systems have for our commands. They are no aliases, so each command keeps one name.

use std::ffi::OsString;

use clap::{
    CommandFactory,
    error::{ContextKind, ErrorKind},
};

use super::Cli;

/// Each command with the guesses for it.
const GUESSES: [(&str, &[&str]); 15] = [
    ("put", &["set", "write", "insert"]),
    ("get", &["read", "cat"]),
    ("delete", &["del", "rm", "remove"]),
    ("list", &["ls", "keys", "scan", "range"]),
    ("status", &["health", "info", "cluster"]),
    ("node", &["member"]),
    ("stream", &["topic"]),
    ("jobs", &["queue"]),
    ("runs", &["function", "functions", "workflow"]),
    ("schedule", &["cron"]),
    ("schedule put", &["schedule add", "schedule create", "schedule set"]),
    (
        "stream put",
        &["stream append", "stream add", "stream produce", "stream publish", "stream send", "jobs add"],
    ),
    ("stream read", &["stream consume", "stream get", "stream subscribe", "stream tail"]),
    ("stream show", &["stream describe", "stream info"]),
    ("stream work", &["work", "worker", "jobs work"]),
];

/// The command that a line with an unknown command probably means.
pub fn meant_command(error: &clap::Error, line: &[OsString]) -> Option<&'static str> {
    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
    let unknown = error.get(ContextKind::InvalidSubcommand).filter(|_| is_unknown)?.to_string();
    let (root, mut before) = (Cli::command(), line.iter().skip(1).take_while(|word| **word != *unknown));
    let parent = before.find_map(|word| root.find_subcommand(word));
    let guess = parent.map_or_else(|| unknown.clone(), |parent| format!("{} {unknown}", parent.get_name()));
    GUESSES.iter().find(|(_, guesses)| guesses.contains(&guess.as_str())).map(|(command, _)| *command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_guess_is_no_command_and_names_one() {
        for (command, guesses) in GUESSES {
            let root = Cli::command();
            assert!(
                command.split(' ').try_fold(&root, |parent, name| parent.find_subcommand(name)).is_some()
            );
            for guess in guesses {
                let line = Vec::from_iter(format!("quorate --json {guess} a").split(' ').map(OsString::from));
                let error = Cli::command().try_get_matches_from(&line).expect_err(guess);
                assert_eq!(meant_command(&error, &line), Some(command), "{guess}");
            }
        }
    }
}
