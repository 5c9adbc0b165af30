//! `cargo xtask site`: the manual as a site with search. Needs `mdbook`.
//!
//! The pages link to files all over the repository. The book therefore has the repository's layout, and each linked
//! file that is no chapter is copied into it, with a name under which browsers show it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    files::{empty_folder, install, output, write},
    tidy::{
        self,
        docs::{SUMMARY, links, resolve},
    },
};

/// A line `<!-- sim --OPTION -->` of a page stands for the simulator's output.
const SIM_OUTPUT: &str = "<!-- sim ";

/// Builds the site, and returns the path of its first page. Without a `simulator`, Cargo builds one.
pub fn build(root: &Path, simulator: Option<&str>) -> Result<Vec<PathBuf>, String> {
    let (files, book) = (tidy::tracked(root)?, root.join("target/site"));
    let sources = book.join("src");
    empty_folder(&book)?;
    install(&root.join("docs/book.toml"), &book.join("book.toml"), 0o644)?;
    let summary =
        &files.iter().find(|file| file.path == SUMMARY).ok_or(format!("{SUMMARY} is missing"))?.text;
    let chapters: BTreeSet<String> = links(summary).map(|link| resolve("docs", link)).collect();
    let from_root = summary.replace("](", "](docs/").replace("docs/../", "").replace("(docs/)", "()");
    write(&sources.join("SUMMARY.md"), &from_root, 0o644)?;
    for page in files.iter().filter(|file| chapters.contains(&file.path)) {
        let folder = page.path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let mut text = page.text.clone();
        for link in links(&page.text) {
            let target = resolve(folder, link);
            if chapters.contains(&target) {
                continue;
            }
            // mdBook would turn `.md` in a link into `.html`.
            let as_text = |path: &str| format!("{}.txt", path.trim_end_matches('/').trim_end_matches(".md"));
            let renamed = if target == SUMMARY {
                link.replace("SUMMARY.md", "../toc.html")
            } else if [".png", ".svg"].iter().any(|end| target.ends_with(end)) {
                install(&root.join(&target), &sources.join(&target), 0o644)?;
                continue;
            } else {
                write(&sources.join(as_text(&target)), &content(&files, &target), 0o644)?;
                as_text(link)
            };
            for end in [')', '#'] {
                text = text.replace(&format!("]({link}{end}"), &format!("]({renamed}{end}"));
            }
        }
        for line in page.text.lines() {
            if let Some(option) = line.strip_prefix(SIM_OUTPUT).and_then(|rest| rest.strip_suffix(" -->")) {
                text = text.replace(line, &output(sim_command(root, simulator).arg(option))?);
            }
        }
        write(&sources.join(&page.path), &text, 0o644)?;
    }
    output(Command::new("mdbook").arg("build").arg(&book))?;
    Ok(vec![book.join("html/index.html")])
}

fn sim_command(root: &Path, simulator: Option<&str>) -> Command {
    let mut command = Command::new(simulator.unwrap_or("cargo"));
    if simulator.is_none() {
        command.current_dir(root).args(["run", "--package", "sim", "--"]);
    }
    command
}

/// The text of a file, or the list of a folder's files.
fn content(files: &[tidy::SourceFile], path: &str) -> String {
    if let Some(file) = files.iter().find(|file| file.path == path) {
        return file.text.clone();
    }
    let paths = files.iter().map(|file| file.path.as_str());
    paths.filter(|own| Path::new(own).starts_with(path)).collect::<Vec<_>>().join("\n")
}
