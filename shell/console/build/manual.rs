//! Renders the manual's Markdown, so that a node serves the manual of its own release without a network.

use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd, html};

/// The contributors' pages stay out of the binary. They name the planted bugs, which no release may contain.
pub const OMITTED: &str = "internals/";

/// Returns the HTML of a page that lies `depth` folders below `docs/`.
pub fn page(markdown: &str, depth: usize) -> String {
    let mut events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let mut title = String::new();
    html::push_html(&mut title, [Event::Text(heading(&events).into())].into_iter());
    let outside = "../".repeat(depth + 1);
    // A link to a file that is not served only names the file.
    let mut is_outside = false;
    let mut rest = events.as_mut_slice();
    while let [event, later @ ..] = rest {
        match event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&heading(later)).into()),
            // Alignment needs inline styles, which the console's policy forbids.
            Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
            Event::Start(Tag::Link { dest_url, .. }) => {
                let path = dest_url.trim_start_matches("../");
                is_outside = dest_url.starts_with(&outside) || path.starts_with(OMITTED);
                if is_outside {
                    *event = Event::InlineHtml(format!("<abbr title=\"{path} in the repository\">").into());
                } else if !dest_url.contains("://") {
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
