//! Measures the number of seeds in which each planted bug is caught, and the checker that catches it.
//!
//! `cargo run --profile sim -p sim --features planted --bin catalogue -- --into verify/planted/README.md`

use std::{collections::BTreeMap, fs, io, path::PathBuf, process::ExitCode};

use clap::Parser;
use sim::catalogue::measure;
use types::Planted;

/// Marks in the page around the measured table.
const BEGIN: &str = "<!-- measured: begin -->\n";
const END: &str = "<!-- measured: end -->";
const HEAD: &str = "| bug | scenario | caught by | seeds | families |\n|---|---|---|---|---|\n";

/// Searches for every planted bug from several seeds, and prints a table row for each bug.
#[derive(Debug, Parser)]
struct Arguments {
    /// Search for these bugs only.
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    bug: Vec<Planted>,
    /// Print one JSON object a line instead of a table.
    #[arg(long)]
    json: bool,
    /// Write the table into this page, between its marks. Rows of bugs that this run does not measure stay.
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
        print!("{HEAD}");
    }
    for bug in bugs {
        let row = measure(*bug).map_err(io::Error::other)?;
        caught &= row.seeds.iter().all(Option::is_some);
        match arguments.json {
            true => println!("{}", serde_json::to_string(&row)?),
            false => println!("{}", row.markdown()),
        }
        rows.insert(*bug, row.markdown());
    }
    if let Some(path) = &arguments.into {
        let page = fs::read_to_string(path)?;
        let parts = page.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
        let (before, after) = parts.ok_or_else(|| io::Error::other("the page has no marks for the table"))?;
        let old = &page[before.len() + BEGIN.len()..page.len() - after.len() - END.len()];
        fs::write(path, format!("{before}{BEGIN}{}{END}{after}", table(old, &rows)))?;
    }
    Ok(caught)
}

/// Returns the table with the new rows, and the old rows of bugs that were not measured.
fn table(old: &str, new: &BTreeMap<Planted, String>) -> String {
    let mut table = HEAD.to_string();
    for bug in Planted::ALL {
        let begin = format!("| `{}` |", bug.name());
        let row =
            new.get(bug).map(String::as_str).or_else(|| old.lines().find(|row| row.starts_with(&begin)));
        table.extend(row.map(|row| format!("{row}\n")));
    }
    table
}
