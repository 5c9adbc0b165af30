//! Temporary pages for whole collections that one transaction uses many times.
//!
//! Each command on a whole collection passes all its members, so a bulk load in one transaction would take quadratic
//! time. Such a key has pages while the transaction runs, and is stored as one value again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Members, members::build, whole::Whole};
use crate::{Command, Failure, Program, Value, View, view::WHOLE_BYTES_MAX};

/// Number of commands on a key from which both conversions cost less than they save.
const USES_MIN: usize = 100;

#[derive(Default)]
pub(crate) struct ScratchPages<'p> {
    /// Number of the remaining commands on each key.
    uses: BTreeMap<&'p Bytes, usize>,
    /// The collections with temporary pages.
    collections: BTreeSet<u64>,
}

impl<'p> ScratchPages<'p> {
    /// Counts the uses of keys. A pipeline is split instead, and the pages of a copy would be permanent.
    pub fn plan(program: &'p Program) -> ScratchPages<'p> {
        let mut scratch = ScratchPages::default();
        let copies = || program.known_commands().any(|(command, _)| command.name == "copy");
        if program.is_atomic && program.commands.len() >= USES_MIN && !copies() {
            for key in
                program.known_commands().filter_map(|(command, arguments)| used_key(command, arguments))
            {
                *scratch.uses.entry(key).or_default() += 1;
            }
        }
        scratch
    }

    /// Gives pages to the key of the next command, if enough commands on that key follow.
    pub fn prepare(
        &mut self,
        view: &mut View<'_>,
        command: &Command,
        arguments: &[Bytes],
    ) -> Result<(), Failure> {
        let Some(key) = used_key(command, arguments) else { return Ok(()) };
        let Some(uses) = self.uses.get_mut(key).filter(|uses| **uses >= USES_MIN) else { return Ok(()) };
        *uses -= 1;
        if let Some(Value::Whole(kind, encoded)) = view.value(key)?
            && encoded.len() > WHOLE_BYTES_MAX
        {
            let members = Members::open(view, key, kind)?.unordered(view)?;
            let head = build(view, kind, members)?.head();
            self.collections.insert(head.collection);
            view.change_form(key, Value::Paged(head));
        }
        Ok(())
    }

    /// Makes the keys whole again, except those that their changes would have given pages.
    pub fn finish(&self, view: &mut View<'_>) -> Result<(), Failure> {
        for (key, kind, is_changed) in view.owners(&self.collections) {
            let members = Members::open(view, &key, kind)?.all(view)?;
            let encoded = Whole::of(kind, members).encode();
            if !(is_changed && view.should_page(encoded.len())) {
                view.change_form(&key, Value::Whole(kind, encoded));
            }
        }
        Ok(())
    }
}

/// The first key of a command on the members of a hash, set or sorted set.
fn used_key<'a>(command: &Command, arguments: &'a [Bytes]) -> Option<&'a Bytes> {
    let uses_members =
        matches!(command.group, "hash" | "set" | "sorted-set") && command.destination.is_none();
    command.keys_of(arguments).next().filter(|_| uses_members)
}
