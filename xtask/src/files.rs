//! Writes files and runs programs, with errors that name the file or the program.

use std::{fs, io, path::Path, process::Command};

/// Creates a folder, or deletes its content.
pub fn empty_folder(path: &Path) -> Result<(), String> {
    if path.exists() {
        fs::remove_dir_all(path).map_err(|error| failed(path, &error))?;
    }
    fs::create_dir_all(path).map_err(|error| failed(path, &error))
}

pub fn install(from: &Path, to: &Path, mode: u32) -> Result<(), String> {
    make_parent(to)?;
    fs::copy(from, to).map_err(|error| failed(from, &error))?;
    set_mode(to, mode)
}

pub fn write(to: &Path, text: &str, mode: u32) -> Result<(), String> {
    make_parent(to)?;
    fs::write(to, text).map_err(|error| failed(to, &error))?;
    set_mode(to, mode)
}

fn make_parent(path: &Path) -> Result<(), String> {
    let parent = path.parent().expect("every file is in a folder");
    fs::create_dir_all(parent).map_err(|error| failed(parent, &error))
}

#[cfg(unix)]
fn set_mode(path: &Path, mode: u32) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(|error| failed(path, &error))
}

#[cfg(not(unix))]
fn set_mode(_: &Path, _: u32) -> Result<(), String> {
    Ok(())
}

/// Returns the output of a program, without the final newline.
pub fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let ran = command.output().map_err(|error| format!("{program} cannot be started: {error}"))?;
    if !ran.status.success() {
        return Err(format!("{program} failed: {}", String::from_utf8_lossy(&ran.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).trim_end().to_owned())
}

pub fn failed(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}
