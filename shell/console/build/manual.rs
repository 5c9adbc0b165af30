//! Renders the manual's Markdown, so that a node serves the manual of its own release without a network. The pages keep
//! their places in the repository, so relative links stay valid. `ui/manual.js` adds the sidebar and the search.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
};

use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd, html};

const CONTENTS: &str = "docs/SUMMARY.md";
/// The contents end here. The contributors' pages name the planted bugs, which no release may contain.
const CONTRIBUTORS: &str = "\n# Contributing";

/// Returns the pages of the contents and their pictures, by their paths in the repository.
pub fn files() -> io::Result<BTreeMap<String, Vec<u8>>> {
    let contents = String::from_utf8_lossy(&read(CONTENTS)?).into_owned();
    let contents = contents.split(CONTRIBUTORS).next().unwrap_or_default();
    let mut pages = BTreeMap::from([(CONTENTS.to_owned(), contents.to_owned())]);
    for event in Parser::new(contents) {
        if let Event::Start(Tag::Link { dest_url, .. }) = event {
            let path = resolve(CONTENTS, &dest_url);
            // A broken link fails `cargo xtask tidy`, and not the build.
            if let Ok(text) = read(&path) {
                pages.insert(path, String::from_utf8_lossy(&text).into_owned());
            }
        }
    }
    let (mut files, mut pictures) = (BTreeMap::new(), BTreeSet::new());
    for path in pages.keys() {
        files.insert(path.replace(".md", ".html"), render(path, &pages, &mut pictures).into_bytes());
    }
    for path in pictures {
        if let Ok(content) = read(&path) {
            files.insert(path, content);
        }
    }
    Ok(files)
}

fn read(path: &str) -> io::Result<Vec<u8>> {
    println!("cargo::rerun-if-changed=../../{path}");
    fs::read(format!("../../{path}"))
}

/// The path in the repository to which a page's relative link leads.
fn resolve(page: &str, link: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('#').next().unwrap_or_default().split('/') {
        if part == ".." {
            parts.pop();
        } else if part != "." {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Returns the HTML of a page, and notes the pictures that it shows.
fn render(path: &str, pages: &BTreeMap<String, String>, pictures: &mut BTreeSet<String>) -> String {
    let mut events: Vec<Event<'_>> = Parser::new_ext(&pages[path], Options::ENABLE_TABLES).collect();
    let mut title = String::new();
    html::push_html(&mut title, [Event::Text(heading(&events).into())].into_iter());
    // A link to a file that is not served only names the file.
    let mut is_outside = false;
    let mut rest = events.as_mut_slice();
    while let [event, later @ ..] = rest {
        match event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&heading(later)).into()),
            // Alignment needs inline styles, which the console's policy forbids.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            Event::Start(Tag::Image { dest_url, .. }) => {
                pictures.insert(resolve(path, dest_url));
            }
            Event::Start(Tag::Link { dest_url, .. }) => {
                let is_file = !dest_url.contains("://") && !dest_url.starts_with('#');
                let target = resolve(path, dest_url);
                is_outside = is_file && !pages.contains_key(&target);
                if is_outside {
                    *event = Event::InlineHtml(format!("<abbr title=\"{target} in the repository\">").into());
                } else if is_file {
                    *dest_url = dest_url.replace(".md", ".html").into();
                }
            }
            Event::End(TagEnd::Link) if is_outside => *event = Event::InlineHtml("</abbr>".into()),
            _ => {}
        }
        rest = later;
    }
    let mut body = String::new();
    html::push_html(&mut body, events.into_iter());
    let body = body
        .replace("<table>", "<div class=\"table\" tabindex=\"0\"><table>")
        .replace("</table>", "</table></div>");
    format!(include_str!("manual.html"), title = title, body = body)
}

/// The text up to the next end of a heading.
fn heading(events: &[Event<'_>]) -> String {
    let inside = events.iter().take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_))));
    inside.map(|event| if let Event::Text(text) | Event::Code(text) = event { &**text } else { "" }).collect()
}

/// GitHub's name for a heading, which the pages' links use.
fn anchor(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}
