//! Each check reports a broken rule, and nothing if the rule is kept.

use serde_json::json;

use super::{SourceFile, builds, defaults, docs, guarantees, layout, lists, marks, metrics, rules};

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.into(), text: text.into() }
}

#[test]
fn the_core_may_not_read_a_clock_a_file_or_entropy() {
    let broken = [
        "let now = std::time::Instant::now();",
        "std::fs::read(path)",
        "std::thread::spawn(f)",
        "let m: HashMap<u8, u8> = x;",
        "rand::thread_rng()",
        "std::net::TcpStream::connect(a)",
    ];
    for line in broken {
        let findings = rules::check_sources(&[file("core/node/src/node.rs", &format!("//! X.\n{line}\n"))]);
        assert_eq!(findings.len(), 1, "{line}: {findings:?}");
        assert!(findings[0].starts_with("core/node/src/node.rs:2: "), "{findings:?}");
        assert!(rules::check_sources(&[file("shell/server/src/run.rs", line)]).is_empty(), "the shell may");
    }
    assert!(rules::check_sources(&[file("core/node/src/node.rs", "// not std::fs")]).is_empty());
}

fn metadata(kind: serde_json::Value) -> serde_json::Value {
    json!({
        "workspace_root": "/r",
        "packages": [
            {"id": "n", "name": "node", "source": null, "manifest_path": "/r/core/node/Cargo.toml"},
            {"id": "m", "name": "middle", "source": "registry", "manifest_path": "/c/middle/Cargo.toml"},
            {"id": "t", "name": "tokio", "source": "registry", "manifest_path": "/c/tokio/Cargo.toml"},
        ],
        "resolve": {"nodes": [
            {"id": "n", "deps": [{"pkg": "m", "dep_kinds": [{"kind": kind}]}]},
            {"id": "m", "deps": [{"pkg": "t", "dep_kinds": [{"kind": null}]}]},
            {"id": "t", "deps": []},
        ]},
    })
}

#[test]
fn the_core_may_not_reach_a_runtime_however_far_down() {
    let findings = rules::check_dependencies(&metadata(json!(null)));
    assert_eq!(findings, ["core crate reaches tokio: node -> middle -> tokio"]);
    assert!(rules::check_dependencies(&metadata(json!("dev"))).is_empty(), "tests may");
}

#[test]
fn leftovers_long_files_and_empty_names_are_found() {
    let long = format!("//! X.\n{}", "let x = 1;\n".repeat(600));
    assert_eq!(layout::check(&[file("core/a/src/a.rs", &long)]).len(), 1);
    assert_eq!(layout::check(&[file("core/a/src/a.rs", "fn a() {}")]).len(), 1);
    assert_eq!(layout::check(&[file("core/a/src/utils.rs", "//! X.")]).len(), 1);
    assert_eq!(layout::check(&[file("core/a/src/a.rs", "//! X.\n// TODO: more")]).len(), 1);
    assert!(layout::check(&[file("core/a/src/a.rs", "//! X.\nfn a() {}")]).is_empty());
}

#[test]
fn pages_reasons_and_links_must_be_there() {
    let kept = vec![
        file("core/types/src/error.rs", "            ErrorCode::NoQuorum => \"NO_QUORUM\","),
        file("docs/reference/errors/NO_QUORUM.md", "# NO_QUORUM\n[up](../../x.md#a-page-of-x)"),
        file(
            "docs/x.md",
            "# A page: of `x`\n<a id=\"old\"></a>\n[a page](reference/errors/NO_QUORUM.md#no_quorum) [here](#old) \
             [out](https://example.org#top)",
        ),
        file("Cargo.toml", "[workspace.dependencies]\nbytes = \"1\"\ntypes = { path = \"core/types\" }\n"),
        file("DEPENDENCIES.md", "`bytes`: shared buffers."),
    ];
    assert!(docs::check(&kept).is_empty(), "{:?}", docs::check(&kept));
    for missing in ["docs/reference/errors/NO_QUORUM.md", "DEPENDENCIES.md", "docs/x.md"] {
        let broken: Vec<SourceFile> = kept.iter().filter(|file| file.path != missing).cloned().collect();
        assert!(!docs::check(&broken).is_empty(), "{missing} is gone and nobody noticed");
    }
    let mut renamed = kept;
    renamed[2].text = renamed[2].text.replace("# A page: of", "# The page: of");
    let findings = docs::check(&renamed);
    assert_eq!(findings, ["docs/reference/errors/NO_QUORUM.md: docs/x.md has no heading #a-page-of-x"]);
}

#[test]
fn a_listed_mark_is_in_the_code_once() {
    let list =
        "//! X.\npub const MARKS: &[(&str, &str)] = &[\n    (\"torn_tail\", \"A tail was torn\"),\n];\n";
    let kept = vec![
        file("core/types/src/marks.rs", list),
        file("core/storage/src/wal.rs", "//! X.\ntypes::mark!(\"torn_tail\");\n"),
    ];
    assert!(marks::check(&kept).is_empty(), "{:?}", marks::check(&kept));
    assert_eq!(
        marks::check(&kept[..1]),
        ["core/types/src/marks.rs: torn_tail is nowhere in the core's code"]
    );
    let twice = [&kept[..], &kept[1..]].concat();
    assert_eq!(marks::check(&twice).len(), 1);
    assert_eq!(marks::check(&kept[1..]), ["core/types/src/marks.rs is missing"]);
}

/// Returns a source tree with one guarantee that fulfils every requirement.
fn guaranteed() -> Vec<SourceFile> {
    vec![
        file("docs/guarantees.md", "# G\n\n| id | guarantee |\n|---|---|\n| G-ONCE | Once. |\n"),
        file(
            "verify/evidence.toml",
            "[guarantees.G-ONCE]
             code = ['core/a/src/once.rs']
             checkers = ['one_effect', 'effects']
             scenarios = ['verify/sim/scenarios/fast/kill.toml']
             bugs = ['Twice']",
        ),
        file("core/a/src/once.rs", "//! Guarantee G-ONCE: once."),
        file("core/raft/src/planted.rs", "//! X.\ncatalogue! {\n    /// Again.\n    Twice,\n}\n"),
        file("verify/sim/src/oracle.rs", "//! X.\nErr(Broken::safety(\n    \"one_effect\", told))"),
        file(
            "tools/check/src/checkers.rs",
            "//! X.\npub fn name(self) {\nChecker::Effects => \"effects\",\n    }\n=> \"about\"",
        ),
        file("verify/sim/scenarios/fast/kill.toml", "about = \"x\""),
    ]
}

#[test]
fn a_guarantee_without_code_checker_scenario_or_bug_is_found() {
    assert_eq!(guarantees::check(&guaranteed()), Vec::<String>::new());
    // The test empties each file that the row refers to, one after the other.
    for gone in 0..guaranteed().len() {
        let mut files = guaranteed();
        let path = files[gone].path.clone();
        files[gone].text = "//! Nothing.".into();
        if path.ends_with(".toml") {
            files.remove(gone);
        }
        assert!(!guarantees::check(&files).is_empty(), "{path} is empty and nobody noticed");
    }
    for (cell, missing) in
        [("Once.", "stated"), ("'one_effect', 'effects'", "checker"), ("'Twice'", "planted bug")]
    {
        let mut files = guaranteed();
        for page in &mut files[..2] {
            page.text = page.text.replace(cell, "");
        }
        let findings = guarantees::check(&files).join("\n");
        assert!(findings.contains(missing), "{cell}: {findings}");
    }
}

#[test]
fn everything_that_a_promise_names_must_exist() {
    let findings = |fields: &str| {
        let mut files = guaranteed();
        files[1].text += &format!("\n[[promises.etcd]]\ntext = 'Once.'\n{fields}");
        files.push(file("verify/process/access/planted.py", "\"unchecked\": ()"));
        guarantees::check(&files).len()
    };
    let kept = "rests_on = ['G-ONCE']\ntests = ['core/a/src/once.rs']\nbugs = ['unchecked']";
    assert_eq!((findings(kept), findings("")), (0, 1));
    for name in ["ONCE", "once.rs", "unchecked", "rests_on"] {
        assert_eq!(findings(&kept.replace(name, "other")), 1, "{name}");
    }
}

#[test]
fn checks_that_no_guarantee_names_are_found() {
    let more = [
        ("core/b/src/more.rs", "//! Guarantee G-MORE: more.", "the guarantee G-MORE"),
        (
            "verify/sim/src/more.rs",
            "//! X.\nBroken::liveness(\"it_goes_on\", told)",
            "the checker it_goes_on",
        ),
        (
            "verify/sim/scenarios/slow/more.toml",
            "about = \"x\"",
            "the scenario verify/sim/scenarios/slow/more.toml",
        ),
        ("core/b/src/planted.rs", "//! X.\ncatalogue! {\n    Thrice,\n}\n", "the planted bug Thrice"),
    ];
    for (path, text, expected) in more {
        let mut files = guaranteed();
        files.push(file(path, text));
        assert_eq!(guarantees::check(&files), [format!("verify/evidence.toml: no row has {expected}")]);
    }
}

#[test]
fn pages_name_only_metrics_that_exist() {
    let findings = |text: &str| {
        metrics::check(&[file("docs/reference/metrics.md", "- `quorate_raft_term`"), file("docs/a.md", text)])
    };
    assert_eq!(findings("Alert on `quorate_raft_term`."), Vec::<String>::new());
    assert_eq!(findings("Alert on `quorate_raft_terms`.").len(), 1);
}

#[test]
fn defaults_on_pages_are_those_of_the_sources() {
    let page = "shell/client/README.md";
    let source = "    fn default() -> Backoff {\n        Backoff { first: Duration::from_millis(50), max: Duration::from_secs(1) }\n    }\n";
    let findings = |rows: &str| {
        let tree = [file("shell/client/src/policy/backoff.rs", source), file(page, rows)];
        let all = defaults::check(&tree).into_iter();
        all.filter(|finding| finding.contains("`backoff.")).collect::<Vec<String>>()
    };
    let kept = "| `backoff.first` | 50 ms | x |\n| `backoff.max` | 1 s | x |\n";
    assert_eq!(findings(kept), Vec::<String>::new());
    assert_eq!(findings(&kept.replace("50 ms", "20 ms")).len(), 1);
    assert_eq!(findings("").len(), 2);
}

#[test]
fn a_copy_of_a_list_that_lacks_a_name_is_found() {
    let source =
        "pub enum ErrorCode {}\nfn name() {\n    A => \"NO_QUORUM\",\n    B => \"CORRUPT\",\n    }\n";
    let findings = |copy: &str| {
        let files = [file("core/types/src/error.rs", source), file("shell/client/src/error.rs", copy)];
        let all = lists::check(&files).into_iter();
        all.filter(|finding| finding.starts_with("shell/client/src/error.rs")).collect::<Vec<String>>()
    };
    let whole = "//! X.\n\ncodes! {\n    A = \"NO_QUORUM\",\n    B = \"CORRUPT\",\n}\n";
    assert_eq!(findings(whole), Vec::<String>::new());
    let lacking = findings(&whole.replace("    B = \"CORRUPT\",\n", ""));
    assert_eq!(lacking, ["shell/client/src/error.rs: the error code `CORRUPT` is missing"]);
    assert_eq!(findings("").len(), 1);
}

#[test]
fn the_contents_list_every_page_of_the_manual() {
    let findings = |contents: &str| {
        docs::check_contents(&[
            file(docs::SUMMARY, contents),
            file("docs/a.md", ""),
            file("core/README.md", ""),
        ])
    };
    assert_eq!(findings("- [A](a.md)"), Vec::<String>::new());
    assert_eq!(findings(""), ["docs/SUMMARY.md: no line for docs/a.md"]);
}

#[test]
fn the_tests_may_add_crates_but_no_features() {
    assert!(builds::check_features("a [x]\na [x] (*)", "a [x]\nb []").is_empty());
    assert_eq!(builds::check_features("a [x]", "a [x,y]").len(), 1);
}

#[test]
fn a_manifest_turns_off_no_test_that_exists() {
    let findings = |setting: &str, source: &str| {
        let manifest = file("a/Cargo.toml", &format!("[package]\n\n[lib]\n{setting} = false\n"));
        builds::check_unused_tests(&[manifest, file("a/src/lib.rs", source)]).len()
    };
    let sources = ["#[cfg(test)]", "//! ```\n//! f();\n//! ```\n", "//! ```text\n//! a\n//! ```\n"];
    assert_eq!(sources.map(|source| findings("test", source)), [1, 0, 0]);
    assert_eq!(sources.map(|source| findings("doctest", source)), [0, 1, 0]);
}
