//! Generates the manual's pages of routes and error codes.

use axum::Router;
use types::{ErrorCode, Reason};

use crate::problem::{status, title};

const REASONS: &str = include_str!("../../../core/types/src/reason.rs");

#[test]
fn the_manual_lists_every_route() {
    let mut routes = Vec::from_iter(crate::routes(Router::new()));
    routes.sort_by_key(|route| route.path);
    let (mut of_keyspaces, mut others) = (String::new(), String::new());
    for route in routes {
        let path = route.path.replace("{*", "{");
        let (list, path) = match path.strip_prefix("/v1/keyspaces/{keyspace}/") {
            Some(rest) => (&mut of_keyspaces, rest),
            None => (&mut others, path.as_str()),
        };
        list.push_str(&format!("- `{} {path}`: {}\n", route.method, route.summary));
    }
    let text =
        format!("## Below `/v1/keyspaces/{{keyspace}}/`\n\n{of_keyspaces}\n## Other routes\n\n{others}");
    scripts::check_page("docs/reference/routes.md", &text);
}

#[test]
fn the_manual_lists_every_code_and_reason() {
    let mut text = String::from("| code | status | meaning |\n|---|---|---|\n");
    let mut codes = ErrorCode::ALL.to_vec();
    codes.sort_by_key(|code| (status(*code), code.name()));
    for code in codes {
        let name = code.name();
        text += &format!("| [`{name}`](errors/{name}.md) | {} | {} |\n", status(code).as_u16(), title(code));
    }
    text += "\n## Reasons\n\n| reason | cause |\n|---|---|\n";
    for reason in Reason::ALL {
        let (before, _) = REASONS.split_once(&format!("\n    {reason:?},")).expect("the variant has a line");
        let lines = before.lines().rev().map(str::trim).filter(|line| !line.starts_with("#["));
        let mut comment = Vec::from_iter(lines.map_while(|line| line.strip_prefix("/// ")));
        comment.reverse();
        text += &format!("| `{}` | {} |\n", reason.name(), comment.join(" "));
    }
    scripts::check_page("docs/reference/errors.md", &text);
}
