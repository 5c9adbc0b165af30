//! Builds the binary for the packages, with or without profile-guided optimization.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    bolt::{self, Bolt},
    failed, output,
};

/// Builds with the profile `dist`, and returns the binary's path.
pub fn plain(root: &Path) -> Result<PathBuf, String> {
    run(&mut cargo(root))?;
    Ok(target(root).join("dist/quorate"))
}

/// Builds a binary that counts its branches, runs it under load, and builds again with these counts. With `with_bolt`,
/// BOLT then profiles and rearranges the second binary. Returns the path of the last binary.
pub fn guided(root: &Path, with_bolt: bool) -> Result<PathBuf, String> {
    let folder = target(root).join("guided");
    let (counts, of_bolt) = (folder.join("counts"), folder.join("bolt"));
    // The tools are checked first, since a build takes minutes.
    let compiler = Compiler::of(root)?;
    let profdata = compiler.profdata()?;
    let bolt = with_bolt.then(|| Bolt::find(&compiler.llvm, of_bolt.clone())).transpose()?;
    run(&mut training(root, "--check"))?;

    for earlier in [&counts, &of_bolt].into_iter().filter(|earlier| earlier.exists()) {
        fs::remove_dir_all(earlier).map_err(|error| failed(earlier, &error))?;
    }
    let build = |flag: &str| {
        // With `--target`, the flag does not apply to build scripts and macros.
        let mut cargo = cargo(root);
        cargo.args(["--target", &compiler.host, "--target-dir"]).arg(&folder);
        let given = env::var("RUSTFLAGS").unwrap_or_default();
        let mut flags: Vec<&str> = given.split_whitespace().collect();
        if with_bolt {
            flags.push(bolt::RUSTFLAG);
            // BOLT finds the functions by their symbols.
            cargo.env("CARGO_PROFILE_DIST_STRIP", "false");
        }
        flags.push(flag);
        run(cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))
            .map(|()| folder.join(&compiler.host).join("dist/quorate"))
    };
    let announce =
        |step: u8, what: &str| eprintln!("step {step} of {}: {what}", if with_bolt { 6 } else { 3 });
    announce(1, "a build that counts its branches");
    let counting = build("-Cprofile-generate")?;
    announce(2, "loads on three local nodes");
    run(training(root, counting).env("LLVM_PROFILE_FILE", counts.join("%m.profraw")))?;
    // Cargo rebuilds the dependencies only if the flag changes, so each profile has its own name.
    let profile = counts.join(format!("{}.profdata", std::process::id()));
    output(Command::new(profdata).arg("merge").arg(&counts).arg("--output").arg(&profile))?;
    announce(3, "the optimized build");
    let optimized = build(&format!("-Cprofile-use={}", profile.display()))?;
    let Some(bolt) = bolt else { return Ok(optimized) };
    announce(4, "a copy that counts its branches for BOLT");
    let counting = bolt.instrument(&optimized)?;
    announce(5, "the same loads");
    run(&mut training(root, counting))?;
    announce(6, "BOLT arranges the code");
    bolt.arrange(&optimized)
}

fn training(root: &Path, argument: impl AsRef<OsStr>) -> Command {
    let mut training = Command::new("python3");
    training.arg("benches/train.py").arg(argument).current_dir(root);
    training
}

/// Facts about the Rust compiler.
struct Compiler {
    /// Target triple of this machine.
    host: String,
    /// Major version of its LLVM.
    llvm: String,
    sysroot: PathBuf,
}

impl Compiler {
    fn of(root: &Path) -> Result<Compiler, String> {
        let rustc = |argument| output(Command::new("rustc").arg(argument).current_dir(root));
        let version = rustc("-vV")?;
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let (host, llvm) =
            host.zip(llvm_major(&version)).ok_or("rustc -vV names no host or no LLVM version")?;
        Ok(Compiler {
            host: host.to_owned(),
            llvm: llvm.to_owned(),
            sysroot: rustc("--print=sysroot")?.into(),
        })
    }

    /// Finds an `llvm-profdata` of the compiler's LLVM version. The format of the counts differs between versions.
    fn profdata(&self) -> Result<PathBuf, String> {
        let Compiler { host, llvm, sysroot } = self;
        let of_rustup = sysroot.join("lib/rustlib").join(host).join("bin/llvm-profdata");
        let matches = |program: &PathBuf| {
            output(Command::new(program).arg("--version")).is_ok_and(|text| llvm_major(&text) == Some(llvm))
        };
        let programs = [of_rustup, format!("llvm-profdata-{llvm}").into(), "llvm-profdata".into()];
        programs.into_iter().find(matches).ok_or_else(|| {
            format!("llvm-profdata of LLVM {llvm} is missing; run `rustup component add llvm-tools`, or add it to PATH")
        })
    }
}

/// The major version of LLVM in a program's description of itself.
fn llvm_major(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("LLVM version")?;
    rest.trim_start_matches([':', ' ']).split('.').next()
}

fn cargo(root: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--locked", "--profile", "dist", "-p", "quorate-cli"]).current_dir(root);
    cargo
}

fn target(root: &Path) -> PathBuf {
    root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Runs a program whose output the user sees.
fn run(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program} failed ({status}), so no package was made")),
        Err(error) => Err(format!("{program} cannot be started: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_llvm_version_is_read_in_both_spellings() {
        assert_eq!(llvm_major("release: 1.95.0\nLLVM version: 22.1.2"), Some("22"));
        assert_eq!(llvm_major("llvm-profdata\nDebian LLVM version 14.0.6\n  Optimized build."), Some("14"));
        assert_eq!(llvm_major("release: 1.95.0"), None);
    }
}
