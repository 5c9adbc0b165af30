//! The packages of the clients for Python, TypeScript and Go.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::archive;
use crate::files::{empty_folder, output};

/// Builds the packages in `out`, and returns their paths.
pub fn packages(root: &Path, out: &Path, version: &str) -> Result<[PathBuf; 3], String> {
    Ok([wheel(root, out, version)?, npm_package(root, out, version)?, go_module(root, out, version)?])
}

fn wheel(root: &Path, out: &Path, version: &str) -> Result<PathBuf, String> {
    let pip = ["-m", "pip", "wheel", "--no-deps", "--wheel-dir"];
    output(Command::new("python3").args(pip).arg(out).arg(root.join("clients/python")))?;
    built(out.join(format!("quorate-{version}-py3-none-any.whl")), "clients/python/pyproject.toml")
}

fn npm_package(root: &Path, out: &Path, version: &str) -> Result<PathBuf, String> {
    // A copy has no output of earlier builds.
    let copy = out.join("quorate-typescript");
    let sources = ["LICENSE", "README.md", "package.json", "tsconfig.json", "tsconfig.commonjs.json", "src"];
    copy_files(&root.join("clients/typescript"), &sources, &copy)?;
    output(Command::new("npm").args(["install", "--no-audit", "--no-fund"]).current_dir(&copy))?;
    output(Command::new("npm").args(["pack", "--pack-destination", ".."]).current_dir(&copy))?;
    built(out.join(format!("quorate-{version}.tgz")), "clients/typescript/package.json")
}

fn go_module(root: &Path, out: &Path, version: &str) -> Result<PathBuf, String> {
    copy_files(&root.join("clients/go"), &["."], &out.join("quorate-go"))?;
    archive(out, "quorate-go", &format!("quorate-go-{version}"))
}

fn copy_files(from: &Path, names: &[&str], to: &Path) -> Result<(), String> {
    empty_folder(to)?;
    output(Command::new("cp").arg("-R").args(names.iter().map(|name| from.join(name))).arg(to)).map(drop)
}

fn built(package: PathBuf, manifest: &str) -> Result<PathBuf, String> {
    if !package.exists() {
        return Err(format!("{} was not built; set that version in {manifest}", package.display()));
    }
    Ok(package)
}
