//! Verifies a backup file, and lists its contents.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use backup::{Contents, LocatedSection, Sections};
use comfy_table::{Table, presets};
use indicatif::HumanBytes;
use serde_json::json;

use super::omissions;
use crate::{failure::Failure, output::say};

/// Size of one read.
const PIECE_BYTES: usize = 1024 * 1024;

/// A backup file that is being read.
pub struct Input {
    name: String,
    file: File,
    sections: Sections,
    piece: Vec<u8>,
}

impl Input {
    /// Opens a file. Standard input is first copied to a temporary file, since a backup is read twice.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn open(path: &Path) -> Result<Input, Failure> {
        let name =
            if path.as_os_str() == "-" { "standard input".to_owned() } else { path.display().to_string() };
        let opened = if path.as_os_str() == "-" {
            tempfile::tempfile().and_then(|mut file| {
                io::copy(&mut io::stdin().lock(), &mut file)?;
                Ok(file)
            })
        } else {
            File::open(path)
        };
        let file = opened.map_err(|error| unreadable(&name, &error))?;
        Input::again(name, file)
    }

    fn again(name: String, mut file: File) -> Result<Input, Failure> {
        io::Seek::rewind(&mut file).map_err(|error| unreadable(&name, &error))?;
        Ok(Input { name, file, sections: Sections::of_file(), piece: vec![0; PIECE_BYTES] })
    }

    /// The same file from the beginning.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn rewound(self) -> Result<Input, Failure> {
        Input::again(self.name, self.file)
    }

    /// The next section; `None` after the last.
    ///
    /// # Errors
    /// If the file cannot be read, or the rest is not a complete backup.
    pub fn take(&mut self) -> Result<Option<LocatedSection>, Failure> {
        loop {
            if let Some(found) = self.sections.take().map_err(|damage| self.refused(&damage))? {
                return Ok(Some(found));
            }
            let bytes = self.file.read(&mut self.piece).map_err(|error| unreadable(&self.name, &error))?;
            if bytes == 0 {
                self.sections.finish().map_err(|damage| self.refused(&damage))?;
                return Ok(None);
            }
            self.sections.push(&self.piece[..bytes]);
        }
    }

    /// Reads and verifies the whole file.
    ///
    /// # Errors
    /// If it is not a complete backup. The error names the position.
    pub fn verify(&mut self) -> Result<Contents, Failure> {
        let mut contents = Contents::default();
        while let Some(found) = self.take()? {
            contents.take(&found).map_err(|damage| self.refused(&damage))?;
        }
        Ok(contents)
    }

    fn refused(&self, damage: &backup::Damage) -> Failure {
        Failure::error(format!("{} cannot be restored: {damage}", self.name))
            .next("nothing was changed; use another backup, or copy this one again")
    }
}

fn unreadable(name: &str, error: &io::Error) -> Failure {
    Failure::error(format!("cannot read {name}: {error}")).next("name a file that `quorate backup` wrote")
}

/// Verifies a file, and lists its contents.
///
/// # Errors
/// If it is not a complete backup.
pub fn run(path: &Path, json: bool) -> Result<(), Failure> {
    let mut input = Input::open(path)?;
    let contents = input.verify()?;
    print(&input, &contents, json);
    Ok(())
}

/// Lists the contents of a verified file.
pub fn print(input: &Input, contents: &Contents, json: bool) {
    let start = contents.start.clone().unwrap_or_default();
    if json {
        let keyspaces = contents.keyspaces.iter().map(|keyspace| {
            let shards = keyspace.shards.iter().map(|shard| {
                json!({
                    "shard": shard.shard, "revision": shard.revision, "keys": shard.keys, "bytes": shard.bytes,
                    "leases": shard.leases, "idempotency_keys": shard.once,
                })
            });
            json!({
                "name": keyspace.name, "contract": keyspace.contract, "nodes": keyspace.nodes, "users": keyspace.users,
                "shards": shards.collect::<Vec<_>>(),
            })
        });
        let keyspaces: Vec<_> = keyspaces.collect();
        let event = json!({
            "event": "verified", "wall_ms": start.wall_ms, "release": start.release, "keyspaces": keyspaces,
            "omitted": omissions::json(&start),
        });
        say!("{event}");
        return;
    }
    let mut table = Table::new();
    table.load_preset(presets::NOTHING);
    table.set_header([
        "KEYSPACE",
        "REPLICATION",
        "SHARD",
        "REVISION",
        "KEYS",
        "SIZE",
        "LEASES",
        "IDEMPOTENCY KEYS",
    ]);
    for keyspace in &contents.keyspaces {
        for shard in &keyspace.shards {
            table.add_row([
                keyspace.name.clone(),
                keyspace.contract.replication.to_string(),
                shard.shard.to_string(),
                if shard.revision == 0 { String::new() } else { shard.revision.to_string() },
                shard.keys.to_string(),
                HumanBytes(shard.bytes).to_string(),
                shard.leases.to_string(),
                shard.once.to_string(),
            ]);
        }
    }
    say!("{table}");
    let (keys, size) = (contents.keys(), HumanBytes(contents.bytes()));
    say!("\n{} is a complete backup, written by release {}: {keys} keys, {size}", input.name, start.release);
    say!("{}", omissions::ALWAYS_OMITTED);
    omissions::print(&start);
}
