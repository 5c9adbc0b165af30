//! Connection options before the command: `quorate --endpoints URL get KEY`.
//!
//! They belong to each command that connects to a cluster, and their help makes sense only there. So options in
//! front of the command are moved behind it.

use std::ffi::OsString;

use clap::{Arg, Args, Command};

use super::Connection;

/// The command line with leading connection options moved behind the command that has them. Options that no command
/// has stay in place, where they cause an error.
pub fn behind_command(root: &Command, line: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut line = line.into_iter();
    let mut moved: Vec<OsString> = Vec::new();
    let mut found: Vec<OsString> = line.next().into_iter().collect();
    let mut command = root;
    while let Some(word) = line.next() {
        if !has_endpoints(command)
            && let Some((option, has_value)) = connection_option(&word)
        {
            moved.push(option);
            if !has_value {
                moved.extend(line.next());
            }
            continue;
        }
        let next = command.find_subcommand(&word);
        let continues = next.is_some() || word.as_encoded_bytes().starts_with(b"--");
        found.push(word);
        if let Some(next) = next {
            command = next;
            if has_endpoints(command) {
                found.append(&mut moved);
            }
        }
        if !continues || !command.has_subcommands() {
            break;
        }
    }
    found.append(&mut moved);
    found.extend(line);
    found
}

/// A connection option under its own name, since the command may use its alias for another purpose. Also returns
/// whether the word contains the option's value.
fn connection_option(word: &OsString) -> Option<(OsString, bool)> {
    let word = word.to_str()?.strip_prefix("--")?;
    let (name, value) = word.split_at(word.find('=').unwrap_or(word.len()));
    let options = Connection::augment_args(Command::new("connection"));
    let mut names = options.get_arguments().filter_map(Arg::get_long_and_visible_aliases);
    let long = names.find(|names| names.contains(&name))?[0];
    Some((format!("--{long}{value}").into(), !value.is_empty()))
}

fn has_endpoints(command: &Command) -> bool {
    command.get_arguments().any(|option| option.get_long() == Some("endpoints"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    fn moved(line: &str) -> String {
        let words = line.split_whitespace().map(OsString::from);
        let words = behind_command(&Cli::command(), words);
        words.iter().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn connection_options_go_to_the_command_that_has_them() {
        assert_eq!(moved("quorate --endpoints a:1 put k v"), "quorate put --endpoints a:1 k v");
        assert_eq!(
            moved("quorate --json --keyspace=x lease --timeout-ms 9 list"),
            "quorate --json lease list --keyspace=x --timeout-ms 9"
        );
        assert_eq!(moved("quorate --endpoints a:1 bench --keys 5"), "quorate bench --endpoints a:1 --keys 5");
        assert_eq!(
            moved("quorate --user=a --password-file f user add b --password-file g"),
            "quorate user add --login=a --login-password-file f b --password-file g"
        );
        for same in
            ["quorate put k --endpoints a:1", "quorate get -- --endpoints", "quorate", "quorate --endpoints"]
        {
            assert_eq!(moved(same), same);
        }
        assert_eq!(
            moved("quorate --endpoints a:1 version"),
            "quorate version --endpoints a:1",
            "it is refused there"
        );
    }
}
