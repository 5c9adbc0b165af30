//! Runs `testdata/clocks/*.txt`: each command's result follows it on the same line, after ` -> `. `UPDATE=1`
//! rewrites the results. Another test checks that the documentation page about clocks shows the script's numbers.

use std::{fs, path::Path};

use crate::clock_script::Run;

fn folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The script with its current results, and the events that ran.
fn run(script: &str) -> (String, Run) {
    let mut run = Run::default();
    let output = scripts::beside(script, |command| Some(run.step(command)).filter(|result| result != "ok"));
    (output, run)
}

#[test]
fn scripts() {
    scripts::check(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/clocks"), |script| run(script).0);
}

/// Every event of the script is a row of the page's table, and its values are in the drawing.
#[test]
fn the_page_shows_the_script() {
    let (_, run) = run(&fs::read_to_string(folder().join("testdata/clocks/three_nodes.txt")).unwrap());
    let concepts = folder().join("../../docs/concepts");
    let page = fs::read_to_string(concepts.join("clocks.md")).unwrap();
    let drawing = fs::read_to_string(concepts.join("clocks.svg")).unwrap();
    assert_eq!(run.events.len(), 8);
    for (name, event) in &run.events {
        let row = format!(
            "| {name} | {} | {} | {} | {} | {} | {} |",
            event.node,
            event.what,
            event.wall_ms,
            event.lamport,
            event.hlc,
            event.version.past_with_dot()
        );
        assert!(page.contains(&row), "the page has no row\n{row}");
        for value in [event.lamport.to_string(), event.hlc.to_string(), event.version.past_with_dot()] {
            let shown = format!(">{value}<");
            assert!(drawing.contains(&shown), "the drawing does not show {shown} of event {name}");
        }
    }
    for line in &run.relations {
        assert!(page.contains(line), "the page does not say\n{line}");
    }
}
