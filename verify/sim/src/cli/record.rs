//! The record of a swarm's run: a line of JSON for each finished seed, from which a later run continues.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, BufRead, BufReader, Write},
    path::Path,
};

use scenario::swarm::{Feature, Swarm};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Outcome, Pairs};

#[derive(Deserialize)]
struct Line {
    seed: u64,
    verdict: Value,
    /// The features that the seed was given, beside those that it drew.
    features: BTreeSet<Feature>,
    pairs: Vec<(Feature, Feature)>,
}

/// The last result of each seed in earlier runs. The default is empty, and records nothing.
#[derive(Default)]
pub(super) struct Record {
    file: Option<File>,
    earlier: BTreeMap<u64, Line>,
}

impl Record {
    pub fn open(path: &Path) -> io::Result<Record> {
        let (file, mut earlier) =
            (File::options().read(true).append(true).create(true).open(path)?, BTreeMap::new());
        for text in BufReader::new(&file).lines() {
            let line: Line = serde_json::from_str(&text?)?;
            earlier.insert(line.seed, line);
        }
        Ok(Record { file: Some(file), earlier })
    }

    /// Returns the pairs of a seed that has passed.
    pub fn passed(&self, seed: u64) -> Option<Pairs> {
        let line = self.earlier.get(&seed).filter(|line| line.verdict == "passed")?;
        Some(Pairs(line.pairs.iter().map(|pair| (*pair, 1)).collect()))
    }

    /// Returns the features that a seed was given.
    pub fn features(&self, seed: u64) -> Option<&BTreeSet<Feature>> {
        self.earlier.get(&seed).map(|line| &line.features)
    }

    pub fn add(&self, outcome: &Outcome, swarm: Option<&Swarm>) -> io::Result<()> {
        let Some((mut file, swarm)) = self.file.as_ref().zip(swarm) else { return Ok(()) };
        let features = Vec::from_iter(swarm.features.iter().map(|feature| feature.name()));
        let pairs =
            Vec::from_iter(outcome.counts.pairs.0.keys().map(|(one, other)| [one.name(), other.name()]));
        let (seed, verdict, events) = (outcome.seed, &outcome.verdict, outcome.counts.events);
        let line = json!({ "seed": seed, "verdict": verdict, "events": events, "features": features, "pairs": pairs });
        file.write_all(format!("{line}\n").as_bytes())
    }
}
