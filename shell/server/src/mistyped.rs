//! Keeps a single node from founding an empty cluster beside its data, after a typo in `data_dir`.
//!
//! A node with peers needs no such guard, since these refuse its empty disk. A single node has only its directory, so a
//! path without a trace of the data nearby looks like a first start.

use std::{
    fs,
    path::{self, Path, PathBuf},
};

use storage::{Identity, identity::IDENTITY_FILE};

use crate::config::{ConfigError, ServerConfig};

/// Refuses to create a single node's directory if another name in the path leads to a directory of this node.
pub(crate) fn check_data_dir(config: &ServerConfig) -> Result<(), ConfigError> {
    if config.has_peers() {
        return Ok(());
    }
    let identity = Identity { cluster: config.cluster_id()?, node: config.node_id() };
    let Some(found) = directory_beside(&config.data_dir, identity) else { return Ok(()) };
    let reason = format!(
        "{} does not exist, but {} has the data of {identity}; nothing was changed; correct the path, or create the \
         directory yourself to begin without data",
        config.data_dir.display(),
        found.display()
    );
    Err(ConfigError::Value { key: "data_dir", reason })
}

/// A directory with this identity, whose path differs only in the first name of `wanted` that does not exist.
fn directory_beside(wanted: &Path, identity: Identity) -> Option<PathBuf> {
    let wanted = path::absolute(wanted).ok()?;
    let missing = wanted.ancestors().take_while(|ancestor| !ancestor.exists()).last()?;
    let rest = wanted.strip_prefix(missing).ok()?;
    let siblings = fs::read_dir(missing.parent()?).ok()?.flatten();
    let mut candidates =
        siblings.map(|sibling| rest.iter().fold(sibling.path(), |path, name| path.join(name)));
    candidates.find(|candidate| {
        let file = candidate.join(IDENTITY_FILE);
        file.is_file()
            && fs::read_to_string(file).is_ok_and(|text| Identity::from_text(&text) == Ok(identity))
    })
}
