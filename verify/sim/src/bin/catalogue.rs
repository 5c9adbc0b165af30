//! Measures the number of seeds in which each planted bug is caught, and the checker that catches it.
//!
//! `cargo run --profile sim -p sim --features planted --bin catalogue -- --into verify/planted/bugs.tsv`

use std::{collections::BTreeMap, fs, io, path::PathBuf, process::ExitCode};

use clap::Parser;
use sim::catalogue::measure;
use types::Planted;

/// The measured columns. The file has each bug's source after them.
const HEAD: &str = "bug\tscenario\tcaught by\tseeds\tfamilies";

/// Searches for every planted bug from several seeds, and prints a table row for each bug.
#[derive(Debug, Parser)]
struct Arguments {
    /// Search for these bugs only.
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    bug: Vec<Planted>,
    /// Print one JSON object a line instead of a table.
    #[arg(long)]
    json: bool,
    /// Write the table into this file. The sources stay, as do the rows of bugs that this run does not measure.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    into: Option<PathBuf>,
}

fn parse_bug(text: &str) -> Result<Planted, String> {
    let known = || Planted::ALL.iter().map(|bug| bug.name()).collect::<Vec<_>>().join(", ");
    Planted::named(text).ok_or_else(|| format!("there is no such bug; there are {}", known()))
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let bugs = if arguments.bug.is_empty() { Planted::ALL.to_vec() } else { arguments.bug.clone() };
    match run(&arguments, &bugs) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!("catalogue: a bug was not caught");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("catalogue: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Measures the bugs and prints the rows. Returns whether every bug was caught.
fn run(arguments: &Arguments, bugs: &[Planted]) -> io::Result<bool> {
    let (mut rows, mut caught) = (BTreeMap::new(), true);
    if !arguments.json {
        println!("{HEAD}");
    }
    for bug in bugs {
        let row = measure(*bug).map_err(io::Error::other)?;
        caught &= row.seeds.iter().all(Option::is_some);
        match arguments.json {
            true => println!("{}", serde_json::to_string(&row)?),
            false => println!("{}", row.line()),
        }
        rows.insert(*bug, row.line());
    }
    if let Some(path) = &arguments.into {
        fs::write(path, table(&fs::read_to_string(path)?, &rows))?;
    }
    Ok(caught)
}

/// Returns the table with the new rows, and the old rows of bugs that were not measured.
fn table(old: &str, new: &BTreeMap<Planted, String>) -> String {
    let mut table = format!("{HEAD}\tsource\n");
    for bug in Planted::ALL {
        let begin = format!("{}\t", bug.name());
        let old_row = old.lines().find(|row| row.starts_with(&begin));
        let (measured, source) = old_row.and_then(|row| row.rsplit_once('\t')).unzip();
        let measured = new.get(bug).map(String::as_str).or(measured);
        table.extend(measured.map(|measured| format!("{measured}\t{}\n", source.unwrap_or("-"))));
    }
    table
}
