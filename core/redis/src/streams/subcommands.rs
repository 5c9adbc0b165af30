//! Selection of a subcommand of `XGROUP` or `XINFO`, and their `HELP`.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::{Answer, Command, Failure, Reply, Run, View, arguments::is};

/// Most bytes of an unknown name that an error repeats.
const QUOTED_BYTES_MAX: usize = 128;

pub(super) struct Subcommand {
    /// The name, then the arguments.
    pub syntax: &'static str,
    /// Number of arguments, including the names of the command and the subcommand.
    pub arity: RangeInclusive<usize>,
    pub run: Run,
}

impl Command {
    /// Checks the number of arguments, and the subcommand of `XGROUP` and `XINFO`.
    ///
    /// # Errors
    /// If the command must not be queued in a transaction.
    pub fn check_form(&self, arguments: &[Bytes]) -> Result<(), Failure> {
        match self.name {
            _ if !self.takes(arguments.len()) => Err(Failure::wrong_count(self.name)),
            "xgroup" => select(arguments, super::xgroup::SUBCOMMANDS).map(drop),
            "xinfo" => select(arguments, super::xinfo::SUBCOMMANDS).map(drop),
            _ => Ok(()),
        }
    }
}

/// Runs the subcommand that the arguments name.
pub(super) fn dispatch(view: &mut View<'_>, arguments: &[Bytes], all: &[Subcommand]) -> Answer {
    match select(arguments, all)? {
        Some(run) => run(view, arguments),
        None => Ok(Reply::Array(all.iter().map(|each| Reply::Simple(each.syntax)).collect())),
    }
}

/// The subcommand's function; `None` for `HELP`.
fn select(arguments: &[Bytes], all: &[Subcommand]) -> Result<Option<Run>, Failure> {
    let is_named = |name: &str| is(&arguments[1], name);
    match all.iter().find(|each| each.syntax.split(' ').next().is_some_and(is_named)) {
        Some(subcommand) if subcommand.arity.contains(&arguments.len()) => Ok(Some(subcommand.run)),
        None if !is_named("help") => Err(with_hint("unknown subcommand", arguments)),
        None if arguments.len() == 2 => Ok(None),
        _ => Err(Failure::wrong_count(&String::from_utf8_lossy(&arguments[..2].join(&b'|')).to_lowercase())),
    }
}

/// The error for options that a subcommand does not have.
pub(super) fn unknown_options(arguments: &[Bytes]) -> Failure {
    with_hint("unknown subcommand or wrong number of arguments for", arguments)
}

fn with_hint(problem: &str, arguments: &[Bytes]) -> Failure {
    let command = String::from_utf8_lossy(&arguments[0]).to_uppercase();
    let name = String::from_utf8_lossy(&arguments[1][..arguments[1].len().min(QUOTED_BYTES_MAX)]);
    Failure::new(format!("ERR {problem} '{name}'. Try {command} HELP."))
}
