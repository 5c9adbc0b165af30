//! Counts the work of each kind of operation on three nodes. See `verify/cost/README.md`.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("feature `planted` contains deliberate bugs: it needs debug assertions");

mod cluster;
mod counts;
mod disk;
mod instructions;
mod loads;
mod table;

use std::{env, fs, path::Path, process::ExitCode};

use clap::{Parser, ValueEnum};

use crate::{counts::ALLOCATION_COLUMNS, loads::Load, table::Table};

/// Prints the work of one operation, summed over three nodes. Rows and lookups are counted only with debug assertions.
#[derive(Debug, Parser)]
struct Args {
    /// The loads to run [default: all]
    loads: Vec<Load>,
    /// Counts instructions under callgrind instead. Use it with `--profile fast`
    #[arg(long)]
    instructions: bool,
    /// Fails if a count differs from its table in verify/cost. UPDATE=1 rewrites the table
    #[arg(long)]
    check: bool,
    /// Also checks the allocations, which are those of the build of `.ci/run cost`
    #[arg(long, requires = "check", conflicts_with = "instructions")]
    allocations: bool,
    /// Prints the exact totals as JSON
    #[arg(long)]
    json: bool,
}

fn is_equal(count: u64, committed: u64) -> bool {
    count == committed
}

/// Compares a table with its committed file, or rewrites that file.
fn check(table: &Table, file: &str, fits: fn(u64, u64) -> bool) -> Result<(), String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let failed = |error| format!("{}: {error}", path.display());
    if env::var_os("UPDATE").is_some() {
        if !table.0.iter().map(|(load, _)| load).eq(Load::value_variants()) {
            return Err(format!("{file} was not rewritten, because it needs all loads; name none"));
        }
        return fs::write(&path, table.totals()).map_err(failed);
    }
    match table.differences(&fs::read_to_string(&path).map_err(failed)?, fits).as_slice() {
        [] => Ok(()),
        lines => Err(format!(
            "{}\nIf the change is needed, rewrite {file} as verify/cost/README.md describes, and give the reason in the commit.",
            lines.join("\n")
        )),
    }
}

fn run(args: &Args) -> Result<(), String> {
    if args.check && args.instructions == cfg!(debug_assertions) {
        return Err("check the instructions with --profile fast, and the other counts without it".to_owned());
    }
    let mut table = Table(Vec::new());
    for &load in if args.loads.is_empty() { Load::value_variants() } else { &args.loads } {
        let cells =
            if args.instructions { vec![("instructions", instructions::count(load)?)] } else { load.run() };
        table.0.push((load, cells));
    }
    print!("{}", if args.json { format!("{:#}\n", table.json()) } else { table.per_operation() });
    if !args.check {
        return Ok(());
    }
    if args.instructions {
        return check(&table, "instructions.txt", instructions::is_within_budget);
    }
    check(&table.with_columns(|column| !ALLOCATION_COLUMNS.contains(&column)), "work.txt", is_equal)?;
    if args.allocations {
        check(
            &table.with_columns(|column| ALLOCATION_COLUMNS.contains(&column)),
            "allocations.txt",
            is_equal,
        )?;
    }
    Ok(())
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}
