//! Copies the libraries of functions. The target's own libraries are never replaced.

use std::collections::BTreeSet;

use bytes::Bytes;
use cli_support::failure::Failure;

use super::{
    Migration,
    omissions::optional_list,
    server::{Server, words},
    streams::field,
};

const REPLACEMENT_ADVICE: &str =
    "; Quorate still runs its own code: remove that with FUNCTION DELETE, and repeat with --resume";

impl Migration {
    /// Copies the libraries, unless the run has a prefix. Only those of the URL's server can fail a run.
    pub(super) async fn copy_functions(&mut self, named_has_functions: bool) -> Result<(), Failure> {
        let (mut wanted, mut missing) = (BTreeSet::new(), BTreeSet::new());
        for (server, start) in self.source.servers.iter_mut().zip(&self.source.starts) {
            let count = start.number("number_of_functions");
            if count == Some(0) {
                continue;
            }
            match libraries(server).await? {
                Some(found) if !found.is_empty() || count.is_none() => wanted.extend(found),
                _ => missing.extend(["any functions, since Redis refuses to list them".to_owned()]),
            }
        }
        let present = if wanted.is_empty() { None } else { libraries(&mut self.target).await? };
        for (name, text) in wanted.difference(&present.unwrap_or_default()) {
            let refusal = match self.prefix.is_empty() {
                true => self.target.probe(words!["FUNCTION", "LOAD", text]).await?.err(),
                false => Some("--prefix selects only keys".to_owned()),
            };
            missing.extend(refusal.map(|reason| {
                let advice = if reason.contains("already exists") { REPLACEMENT_ADVICE } else { "" };
                format!("the functions of library {}: {reason}{advice}", name.escape_ascii())
            }));
        }
        for reason in missing {
            if named_has_functions && self.prefix.is_empty() {
                self.leave_out(None, &reason);
            } else {
                self.report.warn(format!("the copy lacks {reason}"));
            }
        }
        Ok(())
    }
}

/// The names and texts of a server's libraries; `None` if it refuses to list them.
async fn libraries(server: &mut Server) -> Result<Option<BTreeSet<(Bytes, Bytes)>>, Failure> {
    let Some(list) = optional_list(server, &["FUNCTION", "LIST", "WITHCODE"]).await? else { return Ok(None) };
    list.iter()
        .map(|library| Ok(Some((field(library, "library_name")?, field(library, "library_code")?))))
        .collect()
}
