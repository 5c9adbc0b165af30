//! `cargo xtask dist`: a tarball for any Linux, and a Debian package with systemd units. Needs `tar` and `dpkg-deb`.

mod bolt;
pub mod build;

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// File of the package, and its place in the file tree of the machine.
const FILES: [(&str, &str, u32); 9] = [
    ("packaging/quorate.service", "usr/lib/systemd/system/quorate.service", 0o644),
    ("packaging/quorate-backup.service", "usr/lib/systemd/system/quorate-backup.service", 0o644),
    ("packaging/quorate-backup.timer", "usr/lib/systemd/system/quorate-backup.timer", 0o644),
    ("packaging/backup.env", "usr/share/quorate/backup.env", 0o644),
    ("packaging/monitoring/alerts.yml", "usr/share/quorate/monitoring/alerts.yml", 0o644),
    ("packaging/monitoring/dashboard.json", "usr/share/quorate/monitoring/dashboard.json", 0o644),
    ("packaging/sysusers.conf", "usr/lib/sysusers.d/quorate.conf", 0o644),
    ("README.md", "usr/share/doc/quorate/README.md", 0o644),
    ("LICENSE", "usr/share/doc/quorate/copyright", 0o644),
];

/// Shell, and the place of its completion script.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/quorate"),
    ("zsh", "usr/share/zsh/vendor-completions/_quorate"),
    ("fish", "usr/share/fish/vendor_completions.d/quorate.fish"),
];

const BINARY: &str = "usr/bin/quorate";

/// Builds both packages from `binary`. Returns their paths.
///
/// # Errors
/// If a file cannot be written, or a program fails or is missing; the error names it.
pub fn run(root: &Path, binary: &Path) -> Result<Vec<PathBuf>, String> {
    let version = env!("CARGO_PKG_VERSION");
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let name = format!("quorate_{version}_{architecture}");
    let out = root.join("target/dist");
    let tree = out.join(&name);
    if tree.exists() {
        fs::remove_dir_all(&tree).map_err(|error| failed(&tree, &error))?;
    }
    install(binary, &tree.join(BINARY), 0o755)?;
    for (from, to, mode) in FILES {
        install(&root.join(from), &tree.join(to), mode)?;
    }
    for (shell, to) in COMPLETIONS {
        let script = output(Command::new(binary).args(["completions", shell]))?;
        write(&tree.join(to), &(script + "\n"), 0o644)?;
    }
    let tarball = out.join(format!("{name}.tar.gz"));
    let owned = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"];
    output(Command::new("tar").args(owned).arg("-czf").arg(&tarball).arg("-C").arg(&out).arg(&name))?;
    let bytes = fs::read(binary).map_err(|error| failed(binary, &error))?;
    write(&tree.join("DEBIAN/control"), &control(version, &architecture, newest_libc(&bytes)), 0o644)?;
    install(&root.join("packaging/postinst"), &tree.join("DEBIAN/postinst"), 0o755)?;
    let package = out.join(format!("{name}.deb"));
    output(Command::new("dpkg-deb").args(["--root-owner-group", "-z3", "--build"]).arg(&tree).arg(&package))?;
    Ok(vec![tarball, package])
}

fn control(version: &str, architecture: &str, libc: (u32, u32)) -> String {
    let (major, minor) = libc;
    format!(
        "Package: quorate\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The Quorate maintainers\n\
         Section: database\nPriority: optional\nDepends: libc6 (>= {major}.{minor})\nRecommends: libfaketime\n\
         Description: replicated data store that states every guarantee it gives\n \
         Serves the clients of etcd and Redis, and an HTTP API. Write /etc/quorate/quorate.toml,\n \
         then start quorate.service.\n"
    )
}

/// The newest version of the C library that a binary names.
fn newest_libc(binary: &[u8]) -> (u32, u32) {
    const MARK: &[u8] = b"GLIBC_";
    let versions = binary.windows(MARK.len() + 8).filter_map(|bytes| {
        let text = bytes.strip_prefix(MARK)?;
        let end = text.iter().position(|byte| *byte != b'.' && !byte.is_ascii_digit()).unwrap_or(text.len());
        let mut parts = std::str::from_utf8(&text[..end]).ok()?.split('.').map(str::parse);
        Some((parts.next()?.ok()?, parts.next()?.ok()?))
    });
    versions.max().unwrap_or((2, 17))
}

fn install(from: &Path, to: &Path, mode: u32) -> Result<(), String> {
    make_parent(to)?;
    fs::copy(from, to).map_err(|error| failed(from, &error))?;
    set_mode(to, mode)
}

fn write(to: &Path, text: &str, mode: u32) -> Result<(), String> {
    make_parent(to)?;
    fs::write(to, text).map_err(|error| failed(to, &error))?;
    set_mode(to, mode)
}

fn make_parent(path: &Path) -> Result<(), String> {
    let parent = path.parent().expect("every file of the package is in a folder");
    fs::create_dir_all(parent).map_err(|error| failed(parent, &error))
}

#[cfg(unix)]
fn set_mode(path: &Path, mode: u32) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(|error| failed(path, &error))
}

#[cfg(not(unix))]
fn set_mode(_: &Path, _: u32) -> Result<(), String> {
    Err("packages can be made on Linux only".to_owned())
}

/// Returns the output of a program, without the final newline.
fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let ran = command.output().map_err(|error| format!("{program} cannot be started: {error}"))?;
    if !ran.status.success() {
        return Err(format!("{program} failed: {}", String::from_utf8_lossy(&ran.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&ran.stdout).trim_end().to_owned())
}

fn failed(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_of_the_c_library_is_required() {
        assert_eq!(newest_libc(b"..GLIBC_2.9\0GLIBC_2.34\0GLIBC_PRIVATE\0GLIBC_2.2.5\0......."), (2, 34));
        assert_eq!(newest_libc(b""), (2, 17));
    }
}
