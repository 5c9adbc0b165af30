//! The rules of a prune, and the markers of dead processes.

use super::{memory::Memory, *};
use crate::{
    ErrorKind, Origins, PruneOptions, PruneReport, Scope,
    manifest::Manifest,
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

fn of(cluster: &str, keyspaces: &[(&str, bool)], is_partial: bool) -> Summary {
    let keyspaces = keyspaces.iter().map(|&(name, is_complete)| (name.to_owned(), is_complete)).collect();
    let scope = Scope { keyspaces, has_users: !is_partial, is_partial };
    Summary { cluster: Some(cluster.to_owned()), scope: Some(scope), ..Summary::default() }
}

async fn chosen(memory: &Memory, selector: Selector, filter: Filter<'_>) -> (BackupId, String) {
    let selection = memory.repository().select(&selector, filter, 10 * DAY_MS).await.expect("found");
    (selection.backup.info().id, selection.notes.concat())
}

#[tokio::test]
async fn every_keyspace_of_every_cluster_keeps_its_newest_complete_backup() {
    let memory = Memory::default();
    let old = add(&memory, 1, of("a", &[("shop", true), ("deleted", true)], false)).await;
    let with_deleted = add(&memory, 2, of("a", &[("shop", true), ("deleted", true)], false)).await;
    let complete = add(&memory, 3, of("a", &[("shop", true)], false)).await;
    let whole = add(&memory, 4, of("a", &[("shop", false)], false)).await;
    let partial = add(&memory, 5, of("a", &[("team", true)], true)).await;
    let foreign = add(&memory, 6, of("b", &[("shop", true)], false)).await;
    let report = prune(&memory, keeping(Some(1), None)).await.expect("pruned");
    assert_eq!(report.removed, [old]);
    assert_eq!(Vec::from_iter(report.sole_copies.iter().map(|copy| &copy.id)), [&with_deleted, &complete]);
    for (cluster, keyspace, id, note) in [
        (None, None, foreign, "several clusters"),
        (Some("a"), None, whole, "lacks"),
        (None, Some("team"), partial, "lacks"),
        (None, Some("deleted"), with_deleted, "lacks"),
    ] {
        let found = chosen(&memory, Selector::Newest, Filter { keyspace, cluster }).await;
        assert!(found.0 == id && found.1.contains(note), "{found:?}");
        let remove = PruneOptions { remove: vec![id], is_dry_run: true, ..PruneOptions::default() };
        assert_eq!(prune(&memory, remove).await.is_ok(), cluster.is_some());
    }
}

#[tokio::test]
async fn backups_keep_their_order_whatever_their_clocks_said() {
    for clocks in 0..81 {
        let (memory, mut ids) = (Memory::default(), Vec::new());
        for place in [1, 3, 9, 27] {
            ids.push(add(&memory, [0, 5, 400][clocks / place % 3], Summary::default()).await);
        }
        assert_eq!(chosen(&memory, Selector::Newest, Filter::default()).await.0, ids[3]);
        for count in [3, 2, 1] {
            assert_eq!(
                prune(&memory, keeping(Some(count as u64), None)).await.expect("pruned").kept,
                ids[4 - count..]
            );
        }
    }
}

#[tokio::test]
async fn a_backup_is_no_older_than_its_predecessors() {
    let (memory, mut ids) = (Memory::default(), Vec::new());
    for day in [400, 2, 8, 0, 9] {
        ids.push(add(&memory, day, Summary::default()).await);
    }
    let (id, note) = chosen(&memory, Selector::At(7 * DAY_MS), Filter::default()).await;
    assert!(id == ids[1] && note.contains("clock"));
    assert_eq!(prune(&memory, keeping(None, Some(3))).await.expect("pruned").removed, ids[1..2]);
}

#[tokio::test]
async fn without_order_and_scope_no_doubtful_backup_replaces_another() {
    let (memory, mut ids) = (Memory::default(), Vec::new());
    for (day, keyspaces) in [(400, 2), (1, 2), (2, 2), (3, 1)] {
        let id = add(&memory, day, Summary { keyspaces, ..Summary::default() }).await;
        let key = (Folder::Backups, Manifest::object_name(&id));
        let manifest = Manifest::decode(&id, &memory.contents().objects[&key].0).expect("valid");
        memory
            .contents()
            .objects
            .insert(key, (Manifest { follows: None, ..manifest }.encode().expect("small"), 0));
        ids.push(id);
    }
    assert!(chosen(&memory, Selector::Newest, Filter::default()).await.1.contains("clock"));
    assert_eq!(prune(&memory, keeping(Some(1), None)).await.expect("pruned").removed, ids[1..2]);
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

#[tokio::test]
async fn an_older_backup_is_chosen_only_if_it_is_known_to_have_more() {
    let unscoped = |keyspaces| Summary { keyspaces, ..Summary::default() };
    for (older, place, origins, has_rival) in [
        (unscoped(1), 1, Origins::Uncertain, false),
        (unscoped(2), 0, Origins::Uncertain, false),
        (of("a", &[("team", true)], false), 0, Origins::One, true),
        (of("b", &[("shop", true)], false), 0, Origins::Several, false),
    ] {
        let (memory, partial) =
            (Memory::default(), Summary { keyspaces: 1, ..of("a", &[("team", true)], true) });
        let ids = [add(&memory, 1, older).await, add(&memory, 2, partial).await];
        let found = memory
            .repository()
            .select(&Selector::Newest, Filter::default(), 10 * DAY_MS)
            .await
            .expect("found");
        assert_eq!(found.backup.info().id, ids[place]);
        assert_eq!((found.origins, found.rival.is_some()), (origins, has_rival));
    }
}
