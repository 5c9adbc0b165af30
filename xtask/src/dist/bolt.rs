//! Rearranges the code of a linked binary with LLVM's BOLT.
//!
//! A request runs through much code, and runs each part only once. BOLT puts the hot blocks of all crates next to each
//! other, so that they need fewer cache lines and pages.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{failed, output};

/// BOLT needs the linker's relocations to move functions.
pub(super) const RUSTFLAG: &str = "-Clink-arg=-Wl,--emit-relocs";
/// BOLT changes only Rust's functions and the allocator. The cryptographic assembly of `ring` stays as it is: it has
/// data between its instructions, and must keep its constant running time.
const FUNCTIONS: [&str; 2] = ["--lite", "--funcs=_ZN.*,_R.*,_?mi_.*"];
const LAYOUT: [&str; 6] = [
    "--reorder-blocks=ext-tsp",
    "--reorder-functions=cdsort",
    "--split-functions",
    "--split-all-cold",
    "--split-eh",
    "--plt=hot",
];

/// BOLT's programs, and the folder for their files.
pub(super) struct Bolt {
    bolt: String,
    merge: String,
    folder: PathBuf,
}

impl Bolt {
    /// Finds the programs. Debian appends the major version of LLVM to their names.
    pub fn find(llvm: &str, folder: PathBuf) -> Result<Bolt, String> {
        let find = |name: &str| {
            let runs = |program: &String| output(Command::new(program).arg("--version")).is_ok();
            [format!("{name}-{llvm}"), name.to_owned()].into_iter().find(runs).ok_or_else(|| {
                format!("{name} is missing; on Debian, run `apt-get install bolt-{llvm}`, or add it to PATH")
            })
        };
        Ok(Bolt { bolt: find("llvm-bolt")?, merge: find("merge-fdata")?, folder })
    }

    /// Returns a copy of the binary that counts its branches. Each process writes its counts when it exits.
    pub fn instrument(&self, binary: &Path) -> Result<PathBuf, String> {
        let (counts, counting) = (self.counts(), self.folder.join("counting"));
        fs::create_dir_all(&counts).map_err(|error| failed(&counts, &error))?;
        let mut file = OsString::from("--instrumentation-file=");
        file.push(counts.join("process"));
        let options = ["--instrument", "--instrumentation-file-append-pid"];
        output(self.rewrite(binary, &counting).args(options).arg(file))?;
        Ok(counting)
    }

    /// Returns a copy of the binary whose code is arranged by the counts.
    pub fn arrange(&self, binary: &Path) -> Result<PathBuf, String> {
        let counts = self.counts();
        let files: Result<Vec<_>, _> =
            fs::read_dir(&counts).and_then(|files| files.map(|file| Ok(file?.path())).collect());
        let files = files.map_err(|error| failed(&counts, &error))?;
        let (profile, arranged) = (self.folder.join("profile"), self.folder.join("quorate"));
        output(Command::new(&self.merge).args(files).arg("-o").arg(&profile))?;
        output(self.rewrite(binary, &arranged).args(LAYOUT).arg("--data").arg(profile))?;
        Ok(arranged)
    }

    fn counts(&self) -> PathBuf {
        self.folder.join("counts")
    }

    fn rewrite(&self, from: &Path, to: &Path) -> Command {
        let mut bolt = Command::new(&self.bolt);
        bolt.arg(from).arg("-o").arg(to).args(FUNCTIONS);
        bolt
    }
}
