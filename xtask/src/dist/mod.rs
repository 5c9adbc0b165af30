//! `cargo xtask dist`: the files of a release. They are a tarball, a Debian package with the same files, the clients'
//! packages, and their checksums. Needs `tar`, `gzip`, `dpkg-deb`, `sha256sum`, npm, and Python with pip.

mod bolt;
pub mod build;
mod clients;
mod man;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::files::{empty_folder, failed, install, output, write};

/// File of the package, and its place in the file tree of the machine.
const FILES: [(&str, &str, u32); 10] = [
    ("packaging/quorate.service", "usr/lib/systemd/system/quorate.service", 0o644),
    ("packaging/quorate-backup.service", "usr/lib/systemd/system/quorate-backup.service", 0o644),
    ("packaging/quorate-backup.timer", "usr/lib/systemd/system/quorate-backup.timer", 0o644),
    ("packaging/backup.env", "usr/share/quorate/backup.env", 0o644),
    ("packaging/monitoring/alertmanager.yml", "usr/share/quorate/monitoring/alertmanager.yml", 0o644),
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

/// Builds the files of a release from `binary`. Returns their paths.
///
/// # Errors
/// If a file cannot be written, or a program fails or is missing; the error names it.
pub fn run(root: &Path, binary: &Path) -> Result<Vec<PathBuf>, String> {
    let version = env!("CARGO_PKG_VERSION");
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let name = format!("quorate_{version}_{architecture}");
    let out = root.join("target/dist");
    let tree = out.join(&name);
    empty_folder(&tree)?;
    install(binary, &tree.join(BINARY), 0o755)?;
    for (from, to, mode) in FILES {
        install(&root.join(from), &tree.join(to), mode)?;
    }
    for (shell, to) in COMPLETIONS {
        let script = output(Command::new(binary).args(["completions", shell]))?;
        write(&tree.join(to), &(script + "\n"), 0o644)?;
    }
    man::write_pages(&tree.join(BINARY), &tree.join("usr/share/man/man1"))?;
    let tarball = archive(&out, &name, &name)?;
    let bytes = fs::read(binary).map_err(|error| failed(binary, &error))?;
    write(&tree.join("DEBIAN/control"), &control(version, &architecture, newest_libc(&bytes)), 0o644)?;
    install(&root.join("packaging/postinst"), &tree.join("DEBIAN/postinst"), 0o755)?;
    empty_folder(&tree.join("etc/quorate"))?;
    let package = out.join(format!("{name}.deb"));
    output(Command::new("dpkg-deb").args(["--root-owner-group", "-z3", "--build"]).arg(&tree).arg(&package))?;
    let mut files = vec![tarball, package];
    files.extend(clients::packages(root, &out, version)?);
    let names = files.iter().filter_map(|file| file.file_name());
    let sums = output(Command::new("sha256sum").args(names).current_dir(&out))?;
    let checksums = out.join("SHA256SUMS");
    write(&checksums, &(sums + "\n"), 0o644)?;
    files.push(checksums);
    Ok(files)
}

/// Packs a folder of `out` as `NAME.tar.gz`.
fn archive(out: &Path, folder: &str, name: &str) -> Result<PathBuf, String> {
    let tarball = out.join(format!("{name}.tar.gz"));
    let owned = ["--owner=0", "--group=0", "--numeric-owner", "--sort=name"];
    output(Command::new("tar").args(owned).arg("-czf").arg(&tarball).arg("-C").arg(out).arg(folder))?;
    Ok(tarball)
}

fn control(version: &str, architecture: &str, libc: (u32, u32)) -> String {
    let (major, minor) = libc;
    format!(
        "Package: quorate\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: The Quorate maintainers\n\
         Section: database\nPriority: optional\nDepends: libc6 (>= {major}.{minor}), ca-certificates\n\
         Recommends: libfaketime\n\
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_of_the_c_library_is_required() {
        assert_eq!(newest_libc(b"..GLIBC_2.9\0GLIBC_2.34\0GLIBC_PRIVATE\0GLIBC_2.2.5\0......."), (2, 34));
        assert_eq!(newest_libc(b""), (2, 17));
    }
}
