//! The rules of a prune, and the markers of dead processes.

use super::{memory::Memory, *};
use crate::{
    ErrorKind, PruneOptions, PruneReport,
    markers::{Activity, Marker},
    store::Folder,
};

async fn prune(memory: &Memory, options: PruneOptions) -> Result<PruneReport, Error> {
    memory.repository().prune(&options, 10 * DAY_MS, &mut |_| {}).await
}

fn keeping(keep_last: Option<u64>, days: Option<u64>) -> PruneOptions {
    PruneOptions { keep_last, keep_within_ms: days.map(|days| days * DAY_MS), ..PruneOptions::default() }
}

async fn add(memory: &Memory, day: u64, summary: Summary) -> BackupId {
    let stored = back_up_with(&memory.repository(), day, &[day as u8], &Recipients::default(), summary).await;
    stored.expect("stored").id
}

#[tokio::test]
async fn any_rule_keeps_a_backup_and_a_dry_run_predicts_the_result() {
    for (last, days, kept) in
        [(None, None, 4), (Some(2), None, 2), (None, Some(8), 3), (Some(1), Some(7), 2), (None, Some(1), 1)]
    {
        let (memory, mut ids) = (Memory::default(), Vec::new());
        for day in 1..=4 {
            ids.push(add(&memory, day, Summary::default()).await);
        }
        let before = memory.contents().objects.clone();
        let predicted = prune(&memory, PruneOptions { is_dry_run: true, ..keeping(last, days) }).await;
        assert_eq!(memory.contents().objects, before);
        let (predicted, done) =
            (predicted.expect("run"), prune(&memory, keeping(last, days)).await.expect("run"));
        assert_eq!(done.kept, ids[4 - kept..]);
        assert_eq!((predicted.removed, predicted.bytes), (done.removed, done.bytes));
        assert_eq!(memory.count(Folder::Backups), kept);
    }
}

#[tokio::test]
async fn a_lesser_backup_does_not_replace_the_last_complete_backup() {
    let memory = Memory::default();
    let old = add(&memory, 1, Summary::default()).await;
    add(&memory, 2, Summary::default()).await;
    add(&memory, 3, Summary { may_lack_writes: true, ..Summary::default() }).await;
    let damaged = add(&memory, 4, Summary::default()).await;
    add(&memory, 5, Summary { keyspace: Some("orders".to_owned()), ..Summary::default() }).await;
    memory.contents().objects.remove(&(Folder::Pieces, format!("{damaged}-0"))).expect("a piece");
    assert_eq!(prune(&memory, keeping(Some(1), None)).await.expect("pruned").removed, [old]);
}

#[tokio::test]
async fn the_last_backup_is_removed_only_on_request() {
    let memory = Memory::default();
    let remove = vec![add(&memory, 1, Summary::default()).await];
    let options = PruneOptions { remove, ..PruneOptions::default() };
    assert_eq!(prune(&memory, options.clone()).await.expect_err("refused").kind, ErrorKind::Usage);
    assert_eq!(memory.count(Folder::Backups), 1);
    prune(&memory, PruneOptions { allow_empty: true, ..options }).await.expect("pruned");
    assert!(memory.contents().objects.is_empty());
}

#[tokio::test]
async fn an_unreadable_manifest_stops_a_prune_until_it_is_named() {
    let memory = Memory::default();
    let unreadable = add(&memory, 1, Summary::default()).await;
    let whole = add(&memory, 2, Summary::default()).await;
    memory.contents().objects.insert((Folder::Backups, format!("{unreadable}.json")), ("{}".into(), 0));
    let before = memory.contents().objects.clone();
    assert_eq!(prune(&memory, keeping(Some(1), None)).await.expect_err("refused").kind, ErrorKind::Damaged);
    assert_eq!(memory.contents().objects, before);
    let options = PruneOptions { remove: vec![unreadable], ..PruneOptions::default() };
    assert!(prune(&memory, options).await.expect("pruned").pieces > 0);
    assert_whole(&memory.repository(), &whole, &[2]).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_marker_of_an_ended_process_is_ignored_only_on_its_machine() {
    let memory = Memory::default();
    // Linux assigns no such process ID.
    let local = Marker { pid: i32::MAX, ..Marker::new(Activity::Prune, BackupId::new(0)) };
    let remote = Marker { machine: "other".to_owned(), ..local.clone() };
    memory.repository().announce(&local).await.expect("written");
    prune(&memory, PruneOptions::default()).await.expect("pruned");
    assert_eq!(memory.count(Folder::Running), 0);
    memory.repository().announce(&remote).await.expect("written");
    assert_eq!(prune(&memory, PruneOptions::default()).await.expect_err("refused").kind, ErrorKind::Conflict);
}
