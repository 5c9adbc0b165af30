//! The permissions of scripts. A script can compute its keys, so each of its commands is checked when it is called.

use access::{Action, Kind, Need, Range, Span};
use bytes::Bytes;

use crate::{Command, Failure};

/// Most different denials that one program reports, since its result can be part of a log entry.
const DENIALS_MAX: usize = 100;

/// The names that the scripts of a program may use. Each list is sorted, and its ranges neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptRights {
    /// Keys with the permission `read`.
    pub read: Vec<Range>,
    /// Keys with the permission `write`.
    pub write: Vec<Range>,
    /// Channels with the permission `write`.
    pub publish: Vec<Range>,
}

impl ScriptRights {
    /// Checks the permissions that a client would need for the same command, and adds a missing one to `denied`.
    pub(super) fn check(
        &self,
        command: &Command,
        arguments: &[Bytes],
        denied: &mut Vec<String>,
    ) -> Result<(), Failure> {
        let needs = command.needs("", arguments);
        let Some(missing) = needs.iter().find(|need| !self.allows(need)) else { return Ok(()) };
        if denied.len() < DENIALS_MAX {
            let text = missing.to_string();
            if !denied.contains(&text) {
                denied.push(text);
            }
        }
        Err(Failure::new(format!(
            "NOPERM not carried out: the script's user lacks a permission for the keys or the channel of '{}'; \
             ask an administrator for a grant",
            command.name
        )))
    }

    fn allows(&self, need: &Need<'_>) -> bool {
        match need {
            // The empty key cannot exist.
            Need::Named { span: Span::One(key), .. } if key.is_empty() => true,
            Need::Named { action: Action::Read, kind: Kind::Keys, span, .. } => covers(&self.read, span),
            Need::Named { action: Action::Write, kind: Kind::Keys, span, .. } => covers(&self.write, span),
            Need::Channels(Action::Write, span) => covers(&self.publish, span),
            _ => false,
        }
    }
}

fn covers(ranges: &[Range], span: &Span<'_>) -> bool {
    let (Span::One(first) | Span::Prefix(first)) = span else { return false };
    let after = ranges.partition_point(|range| range.start[..] <= first[..]);
    let is_beyond =
        |end: &[u8]| first[..] < *end && (matches!(span, Span::One(_)) || !end.starts_with(first));
    ranges[..after].last().is_some_and(|range| range.end.as_deref().is_none_or(is_beyond))
}
