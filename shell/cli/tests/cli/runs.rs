//! `quorate runs`, beside a worker of the Rust client.

use std::{
    ffi::OsStr,
    fs,
    future::{pending, ready},
    os::unix::ffi::OsStrExt,
};

use quorate::{
    Client,
    runs::{Run, RunError},
};
use serde_json::json;
use types::limits::RUN_KEY_PREFIX;

use crate::cluster::Cluster;

async fn order(run: Run, item: String) -> Result<String, RunError> {
    let packed = if item == "tea" { Ok(item) } else { Err(RunError::Rejected("sold out\x1b[2J".to_owned())) };
    let parcel = run.step("pack", |_| ready(packed)).await?;
    let address: String = run.wait("address", None).await?;
    Ok(format!("{parcel} to {address}"))
}

#[tokio::test]
async fn runs_are_started_followed_and_mended() {
    let (cluster, _) = Cluster::single(1);
    assert_eq!(cluster.run(0, "runs list").await, "no functions that you may read\n");
    let orders = Client::new(&cluster.endpoints).unwrap().keyspace("default").function("order");
    let work =
        async || orders.worker().until_idle().run(orders.handler(order), pending::<()>()).await.unwrap();

    assert!(cluster.run(2, "runs start order 17 --input tea").await.contains("--input is not JSON"));
    let start = r#"runs start order 17 --input "tea" --key ann"#;
    assert_eq!(cluster.run(0, start).await, "started run 17 of order\n");
    assert_eq!(cluster.run(0, start).await, "run 17 of order exists already, and is queued\n");
    cluster.run(0, r#"runs start order 18 --input "pen""#).await;
    let unnamed = cluster.json(0, "runs start order").await;
    let id = unnamed["run"]["id"].as_str().unwrap();
    assert_eq!(
        cluster.run(0, &format!("runs cancel order {id}")).await,
        format!("cancelled run {id} of order\n")
    );
    assert!(cluster.run(1, &format!("runs result order {id}")).await.contains("was cancelled"));
    work().await;

    let counts = cluster.json(0, "runs list").await["functions"][0].take();
    assert_eq!(json!([counts["waiting"], counts["failed"], counts["cancelled"]]), json!([1, 1, 1]));
    let listed = cluster.json(0, "runs list order --key ann").await;
    assert_eq!(json!([listed["runs"][0]["waits_for"], listed["runs"][1]]), json!(["address", null]));
    assert!(cluster.run(0, "runs list order --limit 1").await.contains("more runs may follow"));
    for (code, line) in [(0, "list order --state failed"), (0, "show order 18"), (1, "result order 18")] {
        let text = cluster.run(code, &format!("runs {line}")).await;
        assert!(text.contains("sold out\\x1b[2J") && !text.contains('\x1b'), "{text}");
    }
    cluster.run(4, "runs cancel order 18").await;
    assert_eq!(cluster.run(0, "runs resume order 18").await, "resumed run 18 of order\n");

    cluster.run(5, "runs result order 17 --wait-ms 0").await;
    cluster.run(4, "runs delete order 17").await;
    assert!(cluster.run(0, "runs signal order 17 street 1").await.contains("waits for something else"));
    let signal = r#"runs signal order 17 address "Oslo""#;
    assert_eq!(cluster.run(0, signal).await, "sent signal address to run 17 of order\n");
    assert_eq!(cluster.json(0, signal).await["changed"], false);
    work().await;
    assert_eq!(cluster.run(0, "runs result order 17").await, "\"tea to Oslo\"\n");
    let shown = cluster.run(0, "runs show order 17").await;
    assert!(shown.starts_with("run 17 of order is completed\n"), "{shown}");
    let timeline: Vec<&str> = shown.lines().filter(|line| line.trim_start().starts_with('+')).collect();
    assert!(timeline[0].contains("pack") && timeline[1].ends_with("\"Oslo\""), "{shown}");

    assert_eq!(cluster.run(0, "runs delete order 17").await, "deleted run 17 of order\n");
    for verb in ["show", "result", "cancel", "resume", "delete"] {
        cluster.run(3, &format!("runs {verb} order 17")).await;
    }
}

#[tokio::test]
async fn exports_imports_lists_and_deletions_neither_show_nor_change_a_run() {
    let (cluster, etcd) = Cluster::single(1);
    cluster.run(0, "put price public").await;
    cluster.run(0, r#"runs start order 17 --input "concealed""#).await;
    let before = cluster.json(0, "runs show order 17").await;
    assert!(before["input"].to_string().contains("concealed"), "{before}");

    cluster.run(0, "export tree").await;
    let files = fs::read_dir(cluster.path("tree")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(Vec::from_iter(files), ["price"]);
    cluster.run(0, &format!("export --etcd-snapshot s.db --etcd-endpoints {etcd}")).await;
    let snapshot = String::from_utf8_lossy(&fs::read(cluster.path("s.db")).unwrap()).into_owned();
    assert!(snapshot.contains("public") && !snapshot.contains("concealed"));

    cluster.run(0, "import tree").await;
    cluster.run(0, "import tree --prefix _runs/").await;
    let among_runs = cluster.path("other").join(OsStr::from_bytes(&RUN_KEY_PREFIX));
    fs::create_dir(cluster.path("other")).unwrap();
    fs::write(among_runs, "value").unwrap();
    assert_ne!(cluster.output("import other").await.0, Some(0));
    assert_eq!(cluster.run(0, "list").await, "_runs/price\nprice\n");

    assert_eq!(cluster.json(0, "delete --prefix _runs --yes").await["deleted"], 1);
    assert_eq!(cluster.json(0, "delete --prefix --percent %FF --yes").await["deleted"], 0);
    let after = cluster.json(0, "runs show order 17").await;
    assert_eq!((&after["run"], &after["input"]), (&before["run"], &before["input"]));
    assert_eq!(cluster.json(0, "runs list order").await["runs"][0]["id"], "17");
}
