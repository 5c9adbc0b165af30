//! Man pages from the binary's own `--help`, one for each command.

use std::{path::Path, process::Command};

use crate::files::{output, write};

/// Writes `quorate.1.gz`, `quorate-node.1.gz`, `quorate-node-add.1.gz` and so on.
pub fn write_pages(binary: &Path, folder: &Path) -> Result<(), String> {
    let mut commands = vec!["quorate".to_owned()];
    while let Some(command) = commands.pop() {
        let mut ask = Command::new(binary);
        // The help shows the values of variables.
        ask.args(command.split(' ').skip(1)).arg("--help").env_clear();
        let (help, name) = (output(&mut ask)?, command.replace(' ', "-"));
        commands.extend(subcommands(&help).map(|subcommand| format!("{command} {subcommand}")));
        write(&folder.join(format!("{name}.1")), &page(&name, &help), 0o644)?;
    }
    output(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(folder)).map(drop)
}

/// Splits a line of a list into its term and its description.
fn entry(line: &str) -> Option<(&str, &str)> {
    let line = line.strip_prefix("  ")?.trim_start();
    Some(line.split_once("  ").map_or((line, ""), |(term, text)| (term, text.trim_start())))
}

/// The lists of commands stand between the usage and the options.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let lists =
        help.lines().skip_while(|line| !line.starts_with("Usage:")).take_while(|line| *line != "Options:");
    let terms = lists.filter(|line| !line.starts_with("   ")).filter_map(entry).map(|(term, _)| term);
    terms.filter(|term| *term != "help" && term.starts_with(|c: char| c.is_ascii_lowercase()))
}

fn page(name: &str, help: &str) -> String {
    // `\&` keeps a leading dot from starting a request.
    let plain =
        |text: &str| format!("\\&{}", text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq"));
    let mut lines = vec![
        format!(".TH {} 1 \"\" \"Quorate {}\"", name.to_uppercase(), env!("CARGO_PKG_VERSION")),
        format!(".ad l\n.nh\n.SH NAME\n{name} \\-"),
    ];
    // Deeply indented lines describe the option above them.
    let is_deep = |line: &str| line.starts_with("        ");
    let mut rest = help.lines().map(str::trim_end).peekable();
    while let Some(line) = rest.next() {
        let heading =
            line.strip_suffix(':').filter(|text| text.starts_with(char::is_uppercase) && text.len() < 50);
        let entry = entry(line).filter(|_| !is_deep(line));
        lines.push(if let Some(usage) = line.strip_prefix("Usage: ") {
            format!(".SH SYNOPSIS\n{}", plain(usage))
        } else if let Some(heading) = heading {
            format!(".SH {}", heading.to_uppercase())
        } else if let Some((term, text)) = entry {
            format!(".TP\n\\fB{}\\fR\n{}", plain(term), plain(text)).trim_end_matches("\n\\&").to_owned()
        } else if line.is_empty() {
            if rest.peek().is_some_and(|next| is_deep(next)) { ".IP" } else { ".PP" }.to_owned()
        } else {
            plain(line.trim_start())
        });
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "Change nodes\n\nUsage: quorate node <COMMAND>\n\nCommands:\n  add   Invite\n  help  Print\n\n\
                        Options:\n      --json  .Print \\n\n\nExamples:\n  quorate node add 3  a node";

    #[test]
    fn commands_are_found_and_text_never_becomes_a_request() {
        assert_eq!(subcommands(HELP).collect::<Vec<_>>(), ["add"]);
        assert!(
            page("quorate-node", HELP).contains(".SH OPTIONS\n.TP\n\\fB\\&\\-\\-json\\fR\n\\&.Print \\en\n")
        );
    }
}
