//! Repository tasks, which [`USAGE`] lists.

use std::{path::PathBuf, process::ExitCode};

mod dist;
mod files;
mod tidy;

const USAGE: &str = "usage: cargo xtask tidy | words | limits | dist [BINARY | --guided [--bolt]]

  dist   make the files of a release in target/dist, from BINARY or an optimized build;
         --guided builds twice, and optimizes the second build for the workloads in benches/train.py;
         --bolt then rearranges its code with llvm-bolt
  limits write the values of the constants into docs/reference/limits.md
  tidy   check the layout, the documentation and the rules that the compiler cannot check;
         print one line per finding, and exit with status 1 if there are any
  words  print the words of each Markdown file, and their sum";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["tidy"] => match tidy::run(&root()) {
            Ok(findings) if findings.is_empty() => {
                println!("tidy: nothing to complain about");
                ExitCode::SUCCESS
            }
            Ok(findings) => {
                findings.iter().for_each(|finding| eprintln!("tidy: {finding}"));
                ExitCode::FAILURE
            }
            Err(error) => {
                eprintln!("tidy could not run: {error}");
                ExitCode::FAILURE
            }
        },
        ["words"] => report(print_words().map(|()| Vec::new())),
        ["limits"] => report(write_limits()),
        ["dist"] => package(dist::build::plain(&root())),
        ["dist", "--guided"] => package(dist::build::guided(&root(), false)),
        ["dist", "--guided", "--bolt"] | ["dist", "--bolt", "--guided"] => {
            package(dist::build::guided(&root(), true))
        }
        ["dist", binary] if !binary.starts_with('-') => package(Ok(binary.into())),
        _ => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
    }
}

fn package(binary: Result<PathBuf, String>) -> ExitCode {
    report(binary.and_then(|binary| dist::run(&root(), &binary)))
}

fn write_limits() -> Result<Vec<PathBuf>, String> {
    let path = root().join(tidy::limits::PAGE);
    files::write(&path, &tidy::limits::page(&tidy::tracked(&root())?)?, 0o644)?;
    Ok(vec![path])
}

fn print_words() -> Result<(), String> {
    let mut total = 0;
    for page in tidy::tracked(&root())?.iter().filter(|file| file.path.ends_with(".md")) {
        let words = page.text.split_whitespace().count();
        println!("{words:>6}  {}", page.path);
        total += words;
    }
    println!("{total:>6}  all");
    Ok(())
}

/// Prints the files that a task has written, or its error.
fn report(written: Result<Vec<PathBuf>, String>) -> ExitCode {
    match written {
        Ok(paths) => {
            paths.iter().for_each(|path| println!("{}", path.display()));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn root() -> PathBuf {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("xtask lies in the workspace").to_path_buf()
}
