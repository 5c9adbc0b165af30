//! Blocking commands that found nothing. A wait has no effect: its client sends the command again when it is woken.

use bytes::Bytes;
use storage::StoreError;

use super::{Context, command_of};
use crate::{
    Command, Failure, Reply, View,
    arguments::is,
    lists,
    number::whole,
    sorted_sets, streams,
    view::{Caller, Fault},
};

/// Most keys of a command that may wait. The leader checks them again whenever the wait is renewed.
pub(super) const WAIT_KEYS_MAX: usize = 1_024;

/// A blocking command that waits for elements.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Wait {
    /// The command to send again. The ID `$` of `XREAD` is resolved.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub arguments: Vec<Bytes>,
    /// The command's timeout; `None` waits forever.
    #[prost(uint64, optional, tag = "2")]
    pub timeout_ms: Option<u64>,
}

impl Wait {
    /// The keys whose elements end the wait.
    pub fn keys(&self) -> &[Bytes] {
        let arguments = &self.arguments[..];
        let Some(command) = command_of(arguments).filter(|command| command.blocks) else { return &[] };
        match command.keys {
            (0, ..) => command.movable_keys(arguments),
            (_, ..0, _) => &arguments[1..arguments.len() - 1],
            // A move waits only for its source.
            _ => &arguments[1..2],
        }
    }

    /// Whether the command takes elements away from other waiters.
    pub fn consumes(&self) -> bool {
        command_of(&self.arguments).is_some_and(|command| command.writes)
    }

    /// A name that the waiters of a key share if they compete for the same elements; `None` for `XREAD`.
    pub fn rivals(&self) -> Option<Bytes> {
        match command_of(&self.arguments).filter(|_| self.consumes())?.group {
            "stream" => Some([b"group ", &read_option(&self.arguments, "group")?[..]].concat().into()),
            group => Some(group.into()),
        }
    }

    /// The number of such waiters that a key can serve now.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn servable(&self, context: Context<'_>, key: &Bytes) -> Result<u64, StoreError> {
        let mut view = View::of(context);
        let command = command_of(&self.arguments);
        // One `BLMPOP` or `BZMPOP` may take all elements, so these waiters are woken one after the other.
        let most = if command.is_some_and(|command| command.counted_at > 0) { 1 } else { u64::MAX };
        let length = |reply| if let Reply::Int(length) = reply { most.min(length as u64) } else { 0 };
        let count = match command.map(|command| command.group) {
            Some("stream") => streams::servable(&mut view, &self.arguments, key),
            Some("list") => lists::llen(&mut view, &["llen".into(), key.clone()]).map(length),
            _ => sorted_sets::zcard(&mut view, &["zcard".into(), key.clone()]).map(length),
        };
        if let Err(Fault::Store(error)) = view.take_fault() {
            return Err(error);
        }
        // A key of another type keeps its waiters. After any other error they run, and get that error.
        Ok(count.unwrap_or_else(|failure| if failure == Failure::WRONG_TYPE { 0 } else { u64::MAX }))
    }

    /// The wait of a consuming command if its keys were empty; `None` if the command would not wait.
    pub(super) fn before_running(arguments: &[Bytes]) -> Option<Wait> {
        let command = command_of(arguments).filter(|command| command.writes)?;
        if command.keys_of(arguments).count() > WAIT_KEYS_MAX {
            return None;
        }
        let mut view = View::new(0, 0);
        view.caller = Caller::Lone;
        let Err(failure) = command.in_program()?(&mut view, arguments) else { return view.wait };
        // `XREADGROUP` has accepted its options when it misses the group. It waits only for new entries.
        let mut ids = arguments.iter().rev().take(command.movable_keys(arguments).len());
        let waits = failure.0.starts_with("NOGROUP") && ids.all(|id| id == ">");
        let timeout_ms = u64::try_from(whole(read_option(arguments, "block")?).ok()?).ok()?;
        waits.then(|| Wait {
            arguments: arguments.to_vec(),
            timeout_ms: (timeout_ms > 0).then_some(timeout_ms),
        })
    }
}

impl Command {
    /// Whether the command waits if it finds nothing, given these arguments.
    pub fn may_block(&self, arguments: &[Bytes]) -> bool {
        self.blocks && (self.group != "stream" || read_option(arguments, "block").is_some())
    }
}

/// The argument after the last occurrence of an option of `XREAD` or `XREADGROUP`.
fn read_option<'a>(arguments: &'a [Bytes], name: &str) -> Option<&'a Bytes> {
    let (mut at, mut found) = (1, None);
    while let Some(option) = arguments.get(at).filter(|option| !is(option, "streams")) {
        if is(option, name) {
            found = arguments.get(at + 1);
        }
        at += 2 + usize::from(is(option, "group")) - usize::from(is(option, "noack"));
    }
    found
}
