//! Repository tasks: `cargo xtask tidy` checks the layout and the two rules of the architecture, and
//! `cargo xtask dist` makes packages.

use std::{path::PathBuf, process::ExitCode};

mod dist;
mod tidy;

const USAGE: &str = "usage: cargo xtask tidy | cargo xtask dist [BINARY | --guided [--bolt]]

  dist   make a tarball and a Debian package in target/dist, from BINARY or an optimized build;
         --guided builds twice, and optimizes the second build for the workloads in benches/train.py;
         --bolt then rearranges its code with llvm-bolt
  tidy   check the layout, the documentation and the rules that the compiler cannot check;
         print one line per finding, and exit with status 1 if there are any";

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
    match binary.and_then(|binary| dist::run(&root(), &binary)) {
        Ok(packages) => {
            packages.iter().for_each(|package| println!("{}", package.display()));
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
