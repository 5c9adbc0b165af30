//! The table of features, and the tables that the page of cluster versions makes of it.

use std::fs;

use types::{
    Feature,
    versions::{NEWEST, RELEASES},
};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/releases/cluster-versions.md");
const MARKER: &str = "<!-- `UPDATE=1 cargo test -p types upgrade_page` writes the next two tables. -->\n";

#[test]
fn features_are_ordered_by_version() {
    assert!(Feature::ALL.is_sorted_by_key(|feature| feature.since()), "the last feature decides `NEWEST`");
    assert!(RELEASES.iter().map(|release| release.version).chain([NEWEST]).is_sorted());
}

#[test]
fn the_upgrade_page_has_all_releases_and_features() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (prose, _) = page.split_once(MARKER).expect("the page has the marker");
    let mut text =
        format!("{prose}{MARKER}\n| release | commit | newest cluster version |\n|---|---|---:|\n");
    text += &format!("| {} | this release | {NEWEST} |\n", env!("CARGO_PKG_VERSION"));
    for release in RELEASES.iter().rev() {
        text += &format!("| {} | {} | {} |\n", release.name, release.commit, release.version);
    }
    text += "\n| version | adds | below that version |\n|---:|---|---|\n";
    for feature in Feature::ALL.chunk_by(|one, next| one.since() == next.since()).rev().flatten() {
        let (adds, before) = feature.description();
        text += &format!("| {} | {adds} | {before} |\n", feature.since());
    }
    if std::env::var_os("UPDATE").is_some() {
        fs::write(PAGE, text).unwrap();
    } else {
        assert_eq!(page, text, "UPDATE=1 rewrites the page");
    }
}
