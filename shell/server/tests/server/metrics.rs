//! Generates the manual's page of metrics from the descriptions in a node's response.

use std::collections::BTreeSet;

use crate::{cluster, three::start_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_lists_every_metric() {
    let directory = tempfile::tempdir().unwrap();
    // Some metrics exist only with peers, or with the etcd API.
    let mut configs = cluster::configs(directory.path());
    for config in &mut configs {
        config.etcd = Some("127.0.0.1:0".to_owned());
    }
    let nodes = start_all(&configs).await;
    let text = reqwest::get(nodes[0].url("/metrics")).await.unwrap().text().await.unwrap();
    for node in nodes {
        node.stop().await;
    }
    let mut entries = BTreeSet::new();
    for (name, help) in text.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' ')) {
        let is = |kind: &str| text.contains(&format!("# TYPE {name} {kind}\n"));
        let suffix = if is("counter") { "_total" } else { "" };
        let mark = if is("histogram") { " (histogram)" } else { "" };
        entries.insert(format!("- `{name}{suffix}`{mark}: {}.\n", help.trim_end_matches('.')));
    }
    scripts::check_page("docs/reference/metrics.md", &String::from_iter(entries));
}
